//! The provenance of an image, with the parameters that BuildKit records.
//!
//! Sources: SLSA 1.0, "Provenance"; moby/buildkit, `docs/attestations/slsa-definitions.md`.

use std::collections::BTreeMap;

use serde::Serialize;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Provenance<'a> {
    pub(super) build_definition: BuildDefinition<'a>,
    pub(super) run_details: RunDetails<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BuildDefinition<'a> {
    pub(super) build_type: &'a str,
    pub(super) external_parameters: ExternalParameters<'a>,
    pub(super) internal_parameters: InternalParameters,
    pub(super) resolved_dependencies: Vec<Dependency>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ExternalParameters<'a> {
    pub(super) config_source: ConfigSource<'a>,
    pub(super) request: Request<'a>,
}

/// The Dockerfile.
#[derive(Serialize)]
pub(super) struct ConfigSource<'a> {
    pub(super) path: &'a str,
}

#[derive(Serialize)]
pub(super) struct Request<'a> {
    pub(super) frontend: &'a str,
    pub(super) args: BTreeMap<String, String>,
    pub(super) secrets: Vec<Mount<'a>>,
    pub(super) ssh: Vec<Mount<'a>>,
}

/// A secret or an SSH agent.
#[derive(Serialize)]
pub(super) struct Mount<'a> {
    pub(super) id: &'a str,
    pub(super) optional: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InternalParameters {
    pub(super) builder_platform: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) dockerfile: Option<String>,
}

/// An input of the build.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Dependency {
    /// An image or a downloaded file. The digest is `null` if it is unknown.
    Content {
        uri: String,
        digest: Option<DigestSet>,
    },
    Repository {
        uri: String,
    },
}

#[derive(Serialize)]
pub(super) struct DigestSet {
    pub(super) sha256: String,
}

#[derive(Serialize)]
pub(super) struct RunDetails<'a> {
    pub(super) builder: BuilderId<'a>,
    pub(super) metadata: Metadata<'a>,
}

#[derive(Serialize)]
pub(super) struct BuilderId<'a> {
    pub(super) id: &'a str,
}

/// Times in RFC 3339 format.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Metadata<'a> {
    pub(super) started_on: &'a str,
    pub(super) finished_on: &'a str,
}

#[cfg(test)]
mod tests {
    use wharfie_model::sorted_json;

    use super::*;

    #[test]
    fn the_bytes_of_provenance_are_stable() {
        let request = Request {
            frontend: "dockerfile.v0",
            args: BTreeMap::new(),
            secrets: vec![Mount {
                id: "key",
                optional: true,
            }],
            ssh: Vec::new(),
        };
        let digest = Some(DigestSet {
            sha256: "00".into(),
        });
        let provenance = Provenance {
            build_definition: BuildDefinition {
                build_type: "type",
                external_parameters: ExternalParameters {
                    config_source: ConfigSource { path: "Dockerfile" },
                    request,
                },
                internal_parameters: InternalParameters {
                    builder_platform: "linux/amd64".into(),
                    dockerfile: None,
                },
                resolved_dependencies: vec![
                    Dependency::Content {
                        uri: "image".into(),
                        digest,
                    },
                    Dependency::Content {
                        uri: "file".into(),
                        digest: None,
                    },
                    Dependency::Repository { uri: "git".into() },
                ],
            },
            run_details: RunDetails {
                builder: BuilderId { id: "wharfie" },
                metadata: Metadata {
                    started_on: "1",
                    finished_on: "2",
                },
            },
        };
        let expected = concat!(
            r#"{"buildDefinition":{"buildType":"type","#,
            r#""externalParameters":{"configSource":{"path":"Dockerfile"},"request":{"args":{},"#,
            r#""frontend":"dockerfile.v0","secrets":[{"id":"key","optional":true}],"ssh":[]}},"#,
            r#""internalParameters":{"builderPlatform":"linux/amd64"},"#,
            r#""resolvedDependencies":[{"digest":{"sha256":"00"},"uri":"image"},{"digest":null,"uri":"file"},"#,
            r#"{"uri":"git"}]},"runDetails":{"builder":{"id":"wharfie"},"metadata":{"finishedOn":"2","#,
            r#""startedOn":"1"}}}"#,
        );
        assert_eq!(sorted_json::to_value(&provenance).to_string(), expected);
    }
}
