//! The parts of an SPDX document that an SBOM uses.
//!
//! Source: SPDX 2.3, `spdx-schema.json`.

use serde::Serialize;

/// The value of a field that was not determined.
pub(super) const NO_ASSERTION: &str = "NOASSERTION";
/// The ID by which a document refers to itself.
pub(super) const DOCUMENT_ID: &str = "SPDXRef-DOCUMENT";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Document<'a> {
    pub(super) spdx_version: &'a str,
    pub(super) data_license: &'a str,
    #[serde(rename = "SPDXID")]
    pub(super) id: &'a str,
    pub(super) name: &'a str,
    pub(super) document_namespace: String,
    pub(super) creation_info: CreationInfo,
    pub(super) packages: &'a [Package<'a>],
    pub(super) relationships: Vec<Relationship<'a>>,
}

#[derive(Serialize)]
pub(super) struct CreationInfo {
    pub(super) created: String,
    pub(super) creators: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Package<'a> {
    #[serde(rename = "SPDXID")]
    pub(super) id: String,
    pub(super) name: &'a str,
    pub(super) version_info: &'a str,
    pub(super) download_location: &'a str,
    pub(super) files_analyzed: bool,
    pub(super) license_concluded: &'a str,
    pub(super) license_declared: &'a str,
    pub(super) copyright_text: &'a str,
    pub(super) external_refs: Vec<ExternalRef<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ExternalRef<'a> {
    pub(super) reference_category: &'a str,
    pub(super) reference_type: &'a str,
    pub(super) reference_locator: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Relationship<'a> {
    pub(super) spdx_element_id: &'a str,
    pub(super) relationship_type: &'a str,
    pub(super) related_spdx_element: &'a str,
}
