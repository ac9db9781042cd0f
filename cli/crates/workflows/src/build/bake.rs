//! `build --print`: the builds of a project as a Bake file, as Docker Compose prints it.
//!
//! Secrets appear with their ids only. Source: docker/buildx, `docs/bake-reference.md`.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use wharfie_compose::{Dockerfile, ServiceBuild};
use wharfie_model::container::HostAddress;
use wharfie_model::sorted_json;

#[derive(Serialize)]
struct BakeFile<'a> {
    group: BTreeMap<&'a str, Group>,
    target: BTreeMap<String, Target<'a>>,
}

#[derive(Serialize)]
struct Group {
    targets: Vec<String>,
}

/// One build. Settings that have no value are omitted.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Target<'a> {
    context: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    contexts: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dockerfile: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dockerfile_inline: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    args: &'a BTreeMap<String, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    labels: &'a BTreeMap<String, String>,
    tags: Vec<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<&'a str>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    platforms: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    cache_from: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    cache_to: &'a [String],
    #[serde(skip_serializing_if = "Vec::is_empty")]
    secret: Vec<String>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    ssh: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<&'a str>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    extra_hosts: BTreeMap<&'a String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shm_size: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ulimits: Vec<String>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    entitlements: &'a [String],
    #[serde(skip_serializing_if = "Vec::is_empty")]
    attest: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    no_cache: bool,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    no_cache_filter: &'a [String],
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pull: bool,
    output: Vec<&'a str>,
}

pub fn file(builds: &BTreeMap<String, ServiceBuild>, push: bool) -> Value {
    let target: BTreeMap<String, Target> = (builds.iter())
        .map(|(service, build)| (target_name(service), target(build, builds, push)))
        .collect();
    let targets = target.keys().cloned().collect();
    let group = BTreeMap::from([("default", Group { targets })]);
    sorted_json::to_value(&BakeFile { group, target })
}

fn target_name(service: &str) -> String {
    service.replace('.', "_")
}

fn target<'a>(
    build: &'a ServiceBuild,
    all: &BTreeMap<String, ServiceBuild>,
    push: bool,
) -> Target<'a> {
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
    Target {
        context: build
            .remote_context
            .clone()
            .unwrap_or_else(|| build.context.display().to_string()),
        contexts: contexts(build, all),
        dockerfile: file.map(String::from),
        dockerfile_inline: inline,
        args: &build.args,
        labels: &build.labels,
        tags: build.tags.iter().chain([&build.image]).collect(),
        target: build.target.as_deref(),
        platforms: if build.platforms.is_empty() {
            build.platform.as_slice()
        } else {
            &build.platforms
        },
        cache_from: &build.cache_from,
        cache_to: &build.cache_to,
        secret: (build.secrets.keys().chain(build.secret_commands.keys()))
            .map(|id| format!("id={id}"))
            .collect(),
        ssh: &build.ssh,
        network: build.network.as_deref(),
        extra_hosts: hosts.collect(),
        shm_size: build.shm_size.map(|bytes| bytes.to_string()),
        ulimits: ulimits.collect(),
        entitlements: &build.entitlements,
        attest: attestations.into_iter().flatten().collect(),
        no_cache: build.no_cache,
        no_cache_filter: &build.no_cache_filter,
        pull: build.pull,
        output: vec![if push && build.is_named {
            "type=registry"
        } else {
            "type=docker"
        }],
    }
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
