//! Attestations that describe how an image was built and what it contains: `--provenance` and
//! `--sbom`.
//!
//! Sources: SLSA 1.0, "Provenance"; docs.docker.com, "Build attestations".

use std::collections::BTreeMap;

use serde_json::Value;
use wharfie_build_input::ProvenanceMode;
use wharfie_dockerfile::plan::{Operation, ParameterKind};
use wharfie_image::{Attestation, Image, Platform};
use wharfie_model::sorted_json;
use wharfie_runtime::files::with_layers;
use wharfie_syntax::source_url::redact_urls;
use wharfie_sys::clock::wall_time;
use wharfie_sys::time_format;

use super::slsa;
use super::slsa::{Dependency, DigestSet};
use super::solved::Solved;
use super::{BuildError, Builder, PlatformBuild, sbom};

const PROVENANCE: &str = "https://slsa.dev/provenance/v1";
const SBOM: &str = "https://spdx.dev/Document";
/// The build type. The parameters below match BuildKit's.
const BUILD_TYPE: &str =
    "https://github.com/moby/buildkit/blob/master/docs/attestations/slsa-definitions.md";

impl Builder {
    /// Generates the attestations for a built image.
    pub(super) async fn attestations(
        &self,
        build: &PlatformBuild,
        solved: &Solved,
        image: &Image,
    ) -> Result<Vec<Attestation>, BuildError> {
        let options = build.request.attestations;
        let mut attestations = Vec::new();
        let created = image.config.created.clone();
        let created = created.unwrap_or_else(|| time_format::rfc3339(wall_time()));
        if options.sbom {
            let (layers, _guard) = self.images.open_layers(&image.config.diff_ids).await?;
            let found = with_layers(layers, sbom::read).await??;
            let name = build.request.tags.first().cloned().unwrap_or_default();
            attestations.push(Attestation {
                predicate_type: SBOM,
                predicate: found.spdx(&name, &image.id.hex(), &created),
            });
        }
        if let Some(mode) = options.provenance {
            attestations.push(Attestation {
                predicate_type: PROVENANCE,
                predicate: provenance(build, solved, mode, &created),
            });
        }
        Ok(attestations)
    }
}

fn provenance(
    build: &PlatformBuild,
    solved: &Solved,
    mode: ProvenanceMode,
    created: &str,
) -> Value {
    let (request, plan) = (&build.request, &build.plan);
    let of_kind = |kind: ParameterKind| {
        let all = plan
            .parameters
            .iter()
            .filter(|parameter| parameter.kind == kind);
        all.map(|parameter| slsa::Mount {
            id: &parameter.name,
            optional: !parameter.required,
        })
        .collect()
    };
    let mut args: BTreeMap<String, String> = BTreeMap::new();
    args.extend(
        request
            .target
            .iter()
            .map(|target| ("target".to_owned(), target.clone())),
    );
    if mode == ProvenanceMode::Max {
        let given = request.args.iter();
        args.extend(given.map(|(name, value)| (format!("build-arg:{name}"), redact_urls(value))));
    }
    let path = request.dockerfile.file_name().unwrap_or_default();
    let started = solved
        .created
        .values()
        .min()
        .map_or(created, String::as_str);
    sorted_json::to_value(&slsa::Provenance {
        build_definition: slsa::BuildDefinition {
            build_type: BUILD_TYPE,
            external_parameters: slsa::ExternalParameters {
                config_source: slsa::ConfigSource {
                    path: &path.to_string_lossy(),
                },
                request: slsa::Request {
                    frontend: "dockerfile.v0",
                    args,
                    secrets: of_kind(ParameterKind::Secret),
                    ssh: of_kind(ParameterKind::Ssh),
                },
            },
            internal_parameters: slsa::InternalParameters {
                builder_platform: Platform::host().to_string(),
                dockerfile: (mode == ProvenanceMode::Max).then(|| redact_urls(&request.text)),
            },
            resolved_dependencies: dependencies(build),
        },
        run_details: slsa::RunDetails {
            builder: slsa::BuilderId {
                id: concat!("wharfie ", env!("CARGO_PKG_VERSION")),
            },
            metadata: slsa::Metadata {
                started_on: started,
                finished_on: created,
            },
        },
    })
}

/// Returns the images, files and repositories that a build uses. Credentials in URLs are redacted.
fn dependencies(build: &PlatformBuild) -> Vec<Dependency> {
    let images = build
        .layers
        .references
        .iter()
        .map(|(reference, digest)| Dependency::Content {
            uri: format!("pkg:docker/{reference}"),
            digest: Some(DigestSet {
                sha256: digest.hex(),
            }),
        });
    let steps = build.plan.graph.node_weights();
    let remote = steps.filter_map(|step| match &step.operation {
        Operation::Fetch { url, checksum } => {
            let digest = checksum
                .as_ref()
                .and_then(|sum| sum.strip_prefix("sha256:"));
            Some(Dependency::Content {
                uri: url.to_string(),
                digest: digest.map(|digest| DigestSet {
                    sha256: digest.to_owned(),
                }),
            })
        }
        Operation::Git(source) => Some(Dependency::Repository {
            uri: source.url.to_string(),
        }),
        _ => None,
    });
    images.chain(remote).collect()
}
