//! Manifests and indexes as this crate writes them. Their bytes determine their digests, so their keys are sorted.

use std::collections::BTreeMap;

use serde::Serialize;
use wharfie_model::sorted_json;

use super::{Descriptor, OCI_INDEX, OCI_MANIFEST};
use crate::platform::Platform;

const SCHEMA_VERSION: u8 = 2;

/// An OCI image index. Its entries are generic, because entries that other programs wrote keep their unknown fields.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OciIndex<'a, E> {
    schema_version: u8,
    media_type: &'static str,
    manifests: &'a [E],
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
}

impl<'a, E: Serialize> OciIndex<'a, E> {
    pub fn new(manifests: &'a [E]) -> Self {
        Self {
            schema_version: SCHEMA_VERSION,
            media_type: OCI_INDEX,
            manifests,
            annotations: BTreeMap::new(),
        }
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        sorted_json::to_vec(self)
    }
}

/// An OCI image manifest.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OciManifest<'a> {
    schema_version: u8,
    media_type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) artifact_type: Option<&'a str>,
    config: &'a Descriptor,
    layers: &'a [Entry],
}

impl<'a> OciManifest<'a> {
    pub(crate) fn new(config: &'a Descriptor, layers: &'a [Entry]) -> Self {
        Self {
            schema_version: SCHEMA_VERSION,
            media_type: OCI_MANIFEST,
            artifact_type: None,
            config,
            layers,
        }
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        sorted_json::to_vec(self)
    }
}

/// A layer of a manifest, or a manifest of an index.
#[derive(Debug, Serialize)]
pub(crate) struct Entry {
    #[serde(flatten)]
    content: Descriptor,
    #[serde(skip_serializing_if = "Option::is_none")]
    platform: Option<EntryPlatform>,
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Serialize)]
struct EntryPlatform {
    architecture: String,
    os: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    variant: Option<String>,
}

impl Entry {
    pub(crate) fn new(content: Descriptor) -> Self {
        Self {
            content,
            platform: None,
            annotations: None,
        }
    }

    pub(crate) fn with_platform(mut self, platform: Platform) -> Self {
        let Platform {
            os,
            architecture,
            variant,
        } = platform;
        self.platform = Some(EntryPlatform {
            architecture,
            os,
            variant,
        });
        self
    }

    /// Sets the annotations. They are written even if there are none.
    pub(crate) fn with_annotations(
        mut self,
        annotations: impl IntoIterator<Item = (impl ToString, impl ToString)>,
    ) -> Self {
        let pairs = annotations.into_iter();
        let pairs = pairs.map(|(key, value)| (key.to_string(), value.to_string()));
        self.annotations = Some(pairs.collect());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Digest;

    fn blob() -> Descriptor {
        Descriptor {
            media_type: "example/blob".to_owned(),
            digest: Digest::of(b"x"),
            size: 1,
        }
    }

    /// `DIGEST` in the expected text stands for the digest of [`blob`].
    #[track_caller]
    fn check(json: Vec<u8>, expected: &str) {
        let expected = expected.replace("DIGEST", &blob().digest.to_string());
        assert_eq!(String::from_utf8(json).unwrap(), expected);
    }

    #[test]
    fn the_bytes_of_a_manifest_are_stable() {
        let config = blob();
        let layers = [
            Entry::new(blob()),
            Entry::new(blob()).with_annotations(BTreeMap::<String, String>::new()),
        ];
        let mut manifest = OciManifest::new(&config, &layers);
        let expected = concat!(
            r#"{"config":{"digest":"DIGEST","mediaType":"example/blob","size":1},"layers":[{"digest":"DIGEST","#,
            r#""mediaType":"example/blob","size":1},{"annotations":{},"digest":"DIGEST","#,
            r#""mediaType":"example/blob","size":1}],"mediaType":"application/vnd.oci.image.manifest.v1+json","#,
            r#""schemaVersion":2}"#,
        );
        check(manifest.to_json(), expected);
        manifest.artifact_type = Some("example/app");
        let expected = expected.replacen('{', r#"{"artifactType":"example/app","#, 1);
        check(manifest.to_json(), &expected);
    }

    #[test]
    fn the_bytes_of_an_index_are_stable() {
        let entry = |platform: &str| Entry::new(blob()).with_platform(platform.parse().unwrap());
        let entries = [entry("linux/amd64"), entry("linux/arm/v6")];
        let mut index = OciIndex::new(&entries);
        let expected = concat!(
            r#"{"manifests":[{"digest":"DIGEST","mediaType":"example/blob","platform":{"architecture":"amd64","#,
            r#""os":"linux"},"size":1},{"digest":"DIGEST","mediaType":"example/blob","#,
            r#""platform":{"architecture":"arm","os":"linux","variant":"v6"},"size":1}],"#,
            r#""mediaType":"application/vnd.oci.image.index.v1+json","schemaVersion":2}"#,
        );
        check(index.to_json(), expected);
        index.annotations.insert("a".to_owned(), "b".to_owned());
        let expected = expected.replacen('{', r#"{"annotations":{"a":"b"},"#, 1);
        check(index.to_json(), &expected);
    }
}
