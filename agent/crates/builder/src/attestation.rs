//! Attestations that describe how an image was built and what it contains: `--provenance` and
//! `--sbom`.
//!
//! Sources: SLSA 1.0, "Provenance"; docs.docker.com, "Build attestations".

use std::collections::BTreeMap;

use serde_json::{Value, json};
use wharfie_build_input::ProvenanceMode;
use wharfie_dockerfile::plan::{Operation, ParameterKind};
use wharfie_image::{Attestation, Image, Platform};
use wharfie_runtime::files::with_layers;
use wharfie_syntax::source_url::redact_urls;
use wharfie_sys::clock::wall_time;
use wharfie_sys::time_format;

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
            let layers = self.images.layers(image);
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
    let images = build.layers.references.iter().map(|(reference, digest)| {
        json!({ "uri": format!("pkg:docker/{reference}"), "digest": { "sha256": digest.hex() } })
    });
    let remote = plan.graph.node_weights().filter_map(|step| match &step.operation {
        Operation::Fetch { url, checksum } => {
            let digest = checksum.as_ref().and_then(|sum| sum.strip_prefix("sha256:"));
            Some(json!({ "uri": url, "digest": digest.map(|digest| json!({ "sha256": digest })) }))
        }
        Operation::Git(source) => Some(json!({ "uri": source.url })),
        _ => None,
    });
    let dependencies: Vec<Value> = images.chain(remote).collect();
    let of_kind = |kind: ParameterKind| -> Vec<Value> {
        let all = plan
            .parameters
            .iter()
            .filter(|parameter| parameter.kind == kind);
        all.map(|parameter| json!({ "id": parameter.name, "optional": !parameter.required }))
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
    let mut internal = json!({ "builderPlatform": Platform::host().to_string() });
    if mode == ProvenanceMode::Max {
        internal["dockerfile"] = json!(redact_urls(&request.text));
    }
    let started = solved
        .created
        .values()
        .min()
        .map_or(created, String::as_str);
    json!({
        "buildDefinition": {
            "buildType": BUILD_TYPE,
            "externalParameters": {
                "configSource": { "path": path.to_string_lossy() },
                "request": {
                    "frontend": "dockerfile.v0",
                    "args": args,
                    "secrets": of_kind(ParameterKind::Secret),
                    "ssh": of_kind(ParameterKind::Ssh),
                },
            },
            "internalParameters": internal,
            "resolvedDependencies": dependencies,
        },
        "runDetails": {
            "builder": { "id": format!("wharfie {}", env!("CARGO_PKG_VERSION")) },
            "metadata": { "startedOn": started, "finishedOn": created },
        },
    })
}
