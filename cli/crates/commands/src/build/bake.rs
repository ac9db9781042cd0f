//! `build --print`: the builds of a project as a Bake file, as Docker Compose prints it.
//!
//! Secrets appear with their ids only. Source: docker/buildx, `docs/bake-reference.md`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use wharfie_compose::{Dockerfile, ServiceBuild};
use wharfie_model::container::HostAddress;

pub(crate) fn file(builds: &BTreeMap<String, ServiceBuild>, push: bool) -> Value {
    let targets: Map<String, Value> = (builds.iter())
        .map(|(service, build)| (target_name(service), target(build, builds, push)))
        .collect();
    let names: Vec<&String> = targets.keys().collect();
    json!({ "group": { "default": { "targets": names } }, "target": targets })
}

fn target_name(service: &str) -> String {
    service.replace('.', "_")
}

fn target(build: &ServiceBuild, all: &BTreeMap<String, ServiceBuild>, push: bool) -> Value {
    let (file, inline) = match &build.dockerfile {
        Dockerfile::File(path) => (Some(path.to_string_lossy()), None),
        // Escaped, because Bake would interpolate the variables.
        Dockerfile::Inline(text) => (None, Some(text.replace("${", "$${"))),
    };
    let hosts = build
        .extra_hosts
        .iter()
        .map(|(name, address)| match address {
            HostAddress::Gateway => (name, "host-gateway".to_owned()),
            HostAddress::Address(address) => (name, address.to_string()),
        });
    let ulimits = build
        .ulimits
        .iter()
        .map(|(name, limit)| format!("{name}={}:{}", limit.soft, limit.hard));
    let attestations =
        [("provenance", &build.provenance), ("sbom", &build.sbom)].map(|(kind, value)| {
            value.as_deref().map(|value| match value {
                "true" => format!("type={kind}"),
                "false" => format!("type={kind},disabled=true"),
                options => format!("type={kind},{options}"),
            })
        });
    let mut target = json!({
        "context": build.remote_context.clone().unwrap_or_else(|| build.context.display().to_string()),
        "contexts": contexts(build, all),
        "dockerfile": file,
        "dockerfile-inline": inline,
        "args": build.args,
        "labels": build.labels,
        "tags": Vec::from_iter(build.tags.iter().chain([&build.image])),
        "target": build.target,
        "platforms": if build.platforms.is_empty() { build.platform.as_slice() } else { &build.platforms },
        "cache-from": build.cache_from,
        "cache-to": build.cache_to,
        "secret": Vec::from_iter(build.secrets.keys().map(|id| format!("id={id}"))),
        "ssh": build.ssh,
        "network": build.network,
        "extra-hosts": BTreeMap::from_iter(hosts),
        "shm-size": build.shm_size.map(|bytes| bytes.to_string()),
        "ulimits": Vec::from_iter(ulimits),
        "entitlements": build.entitlements,
        "attest": Vec::from_iter(attestations.into_iter().flatten()),
        "no-cache": build.no_cache,
        "no-cache-filter": build.no_cache_filter,
        "pull": build.pull,
        "output": [if push && build.is_named { "type=registry" } else { "type=docker" }],
    });
    if let Value::Object(fields) = &mut target {
        fields
            .retain(|_, value| ![json!(null), json!(false), json!([]), json!({})].contains(value));
    }
    target
}

/// Returns the named contexts, with other services' images replaced by their Bake targets.
fn contexts(
    build: &ServiceBuild,
    all: &BTreeMap<String, ServiceBuild>,
) -> BTreeMap<String, String> {
    let mut contexts = build.contexts.clone();
    for value in contexts.values_mut() {
        let image = value.strip_prefix("docker-image://");
        let base = all.iter().find(|(service, other)| {
            build.depends_on.contains(*service) && image == Some(&other.image)
        });
        if let Some((service, _)) = base {
            *value = format!("target:{}", target_name(service));
        }
    }
    contexts
}
