//! Information about the engine: ping, version, info; login.

use std::collections::BTreeMap;

use http::{HeaderValue, Response, StatusCode, header};
use wharfie_api_types::docker::system::{
    AddressPool, AuthConfig, AuthResponse, Component, FirewallBackend, PlatformName, Plugins,
    RegistryConfig, RegistryIndex, Runtime, SystemInfo, SystemVersion,
};
use wharfie_api_types::x::container::FreezerState;
use wharfie_host::monitoring::TextFormat;
use wharfie_image::{Credentials, ImageError, RegistryError};
use wharfie_runtime::cdi;
use wharfie_sys::body::Body;
use wharfie_sys::clock::wall_time;
use wharfie_sys::host_network;
use wharfie_sys::time_format;

use super::create::OWN_RUNTIME;
use super::phase::Phase;
use super::{API_VERSION, ENGINE_VERSION, MIN_API_VERSION, lookup, swarm_cluster};
use crate::Context;
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::sorted::Sorted;
use crate::version;

/// `GET`, `HEAD /_ping`
pub fn ping(context: &Context, method: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(if method == "HEAD" { "" } else { "OK" }));
    let headers = response.headers_mut();
    let docker_headers = [
        ("content-type", "text/plain; charset=utf-8"),
        ("cache-control", "no-cache, no-store, must-revalidate"),
        ("pragma", "no-cache"),
        // This makes clients that support both protocols use the classic one, which also accepts
        // archives.
        ("builder-version", "1"),
        ("swarm", swarm_cluster::ping_status(context)),
    ];
    for (name, value) in docker_headers {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if method == "HEAD" {
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    response
}

/// Returns the kernel release, from uname(2).
fn kernel_release() -> String {
    nix::sys::utsname::uname()
        .map(|name| name.release().to_string_lossy().into_owned())
        .unwrap_or_default()
}

/// `GET /metrics`, as [`metrics-addr`](wharfie_compose::settings::MetricsSettings) serves it.
pub async fn metrics(context: &Context, request: &ApiRequest) -> Response<Body> {
    let format = TextFormat::accepted(request.header("accept"));
    let mut response = Response::new(Body::from(context.exporter.page(format).await));
    response::set_content_type(&mut response, format.content_type());
    response
}

/// `GET /version`
pub fn version(context: &Context) -> ApiResult {
    let wharfie = env!("CARGO_PKG_VERSION");
    let (arch, kernel) = (&context.description.architecture, kernel_release());
    let details = [
        ("ApiVersion", API_VERSION),
        ("Arch", arch),
        ("BuildTime", ""),
        ("Experimental", "false"),
        ("GitCommit", ""),
        ("GoVersion", ""),
        ("KernelVersion", &kernel),
        ("MinAPIVersion", MIN_API_VERSION),
        ("Os", "linux"),
    ];
    let details = details.map(|(key, value)| (key.to_owned(), value.to_owned()));
    let component = |name: &str, version: &str, details| Component {
        name: name.to_owned(),
        version: version.to_owned(),
        details,
    };
    response::json(&Sorted(SystemVersion {
        platform: PlatformName {
            name: format!("wharfie {wharfie}"),
        },
        components: vec![
            component("Engine", ENGINE_VERSION, BTreeMap::from(details)),
            component("wharfie", wharfie, BTreeMap::new()),
        ],
        version: ENGINE_VERSION.into(),
        api_version: API_VERSION.into(),
        min_api_version: MIN_API_VERSION.into(),
        os: "linux".into(),
        arch: arch.clone(),
        kernel_version: kernel,
        ..SystemVersion::default()
    }))
}

/// `GET /info`
pub async fn info(context: &Context, request: &ApiRequest) -> ApiResult {
    let state = context.state();
    let containers = lookup::containers(&state);
    let running = containers
        .iter()
        .filter(|container| {
            Phase::of(&state, &container.id, FreezerState::Thawed) == Phase::Running
                && !state.is_status_stale(&container.task)
        })
        .count();
    let description = &context.description;
    let machine = nix::sys::utsname::uname()
        .map(|name| name.machine().to_string_lossy().into_owned())
        .unwrap_or_default();
    let release = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
    let cgroup = if std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        "2"
    } else {
        "1"
    };
    let labels = description.engine_labels.iter();
    let pools = description.address_pools.iter();
    let body = SystemInfo {
        id: context.node.to_string(),
        name: description.hostname.clone(),
        labels: labels
            .map(|(key, value)| format!("{key}={value}"))
            .collect(),
        containers: containers.len(),
        containers_running: running,
        containers_stopped: containers.len() - running,
        images: context.images.list().len(),
        docker_root_dir: context.data_root.display().to_string(),
        system_time: time_format::rfc3339(wall_time()),
        logging_driver: context.defaults.logging.driver_name().to_owned(),
        cgroup_version: cgroup.into(),
        kernel_version: kernel_release(),
        operating_system: os_release(&release, "PRETTY_NAME"),
        os_version: os_release(&release, "VERSION_ID"),
        architecture: machine,
        cpus: description.cpu_millis / 1000,
        mem_total: description.memory,
        registry_config: registries(&context.registry_mirrors, &context.insecure_registries),
        security_options: strings(&security_options(context)),
        default_address_pools: pools
            .map(|pool| AddressPool {
                base: pool.base.to_string(),
                size: pool.size,
            })
            .collect(),
        swarm: swarm_cluster::info(context),
        warnings: Some(context.networks.warnings()).filter(|warnings| !warnings.is_empty()),
        ..constants()
    };
    response::json(&request.version.select(version::INFO, body))
}

/// Builds `RegistryConfig` as dockerd returns it.
fn registries(mirrors: &[String], insecure: &[String]) -> RegistryConfig {
    let mirror = |url: &String| format!("{}/", url.trim_end_matches('/'));
    let mirrors: Vec<String> = mirrors.iter().map(mirror).collect();
    let insecure = insecure.iter().map(|name| RegistryIndex {
        name: name.clone(),
        ..RegistryIndex::default()
    });
    let hub = RegistryIndex {
        name: "docker.io".into(),
        mirrors: mirrors.clone(),
        secure: true,
        official: true,
    };
    let indexes = insecure.chain([hub]);
    RegistryConfig {
        insecure_registry_cidrs: strings(&["127.0.0.0/8"]),
        index_configs: indexes.map(|index| (index.name.clone(), index)).collect(),
        mirrors,
        ..RegistryConfig::default()
    }
}

/// Returns the fields that are the same on every host, and the fields for features that wharfie
/// lacks.
fn constants() -> SystemInfo {
    let runtime = Runtime {
        path: OWN_RUNTIME.into(),
    };
    SystemInfo {
        server_version: ENGINE_VERSION.into(),
        product_license: format!("wharfie {}", env!("CARGO_PKG_VERSION")),
        driver: "overlay2".into(),
        driver_status: vec![("Supports d_type".into(), "true".into())],
        cgroup_driver: "cgroupfs".into(),
        os_type: "linux".into(),
        index_server_address: "https://index.docker.io/v1/".into(),
        runtimes: BTreeMap::from([(OWN_RUNTIME.into(), runtime)]),
        default_runtime: OWN_RUNTIME.into(),
        cdi_spec_dirs: strings(&cdi::SPEC_DIRS),
        firewall_backend: FirewallBackend {
            driver: "nftables".into(),
        },
        plugins: Plugins {
            volume: std::iter::once("local".to_owned())
                .chain(wharfie_volume::plugin::names())
                .collect(),
            network: strings(&["bridge", "host", "ipvlan", "macvlan", "null", "overlay"]),
            authorization: None,
            log: strings(&["journald", "json-file", "local", "none", "syslog"]),
        },
        memory_limit: true,
        swap_limit: true,
        cpu_cfs_period: true,
        cpu_cfs_quota: true,
        cpu_shares: true,
        cpu_set: true,
        pids_limit: true,
        ipv4_forwarding: true,
        oom_kill_disable: true,
        bridge_nf_iptables: true,
        bridge_nf_ip6tables: true,
        live_restore_enabled: true,
        ..SystemInfo::default()
    }
}

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().copied().map(str::to_owned).collect()
}

fn security_options(context: &Context) -> Vec<&'static str> {
    let userns = context.defaults.user_remap.as_ref().map(|_| "name=userns");
    std::iter::once("name=seccomp,profile=builtin")
        .chain(userns)
        .chain(host_network::is_rootless().then_some("name=rootless"))
        .collect()
}

/// Looks up a value in os-release(5).
fn os_release(text: &str, key: &str) -> String {
    text.lines()
        .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
        .unwrap_or("Linux")
        .trim_matches('"')
        .to_owned()
}

/// `POST /auth`
pub async fn auth(context: &Context, request: &mut ApiRequest) -> ApiResult {
    let login: Option<AuthConfig> = request.json().await?;
    let login = login.unwrap_or_default();
    let address = login.server_address.as_str();
    let host = address.split_once("://").map_or(address, |(_, host)| host);
    let registry = match host.split('/').next().unwrap_or_default() {
        "" | "index.docker.io" => "docker.io",
        host => host,
    };
    let credentials = match login.identity_token.as_str() {
        "" => Credentials::Password {
            username: login.username,
            password: login.password,
        },
        token => Credentials::IdentityToken(token.to_owned()),
    };
    let checked = context.images.check_login(registry, credentials).await;
    match checked {
        Ok(()) => response::json(&Sorted(AuthResponse {
            status: "Login Succeeded".into(),
            identity_token: String::new(),
        })),
        Err(ImageError::Registry(RegistryError::Denied { .. })) => Err(EngineError::Hinted {
            status: StatusCode::UNAUTHORIZED,
            message: format!(
                "login attempt to {registry} failed: unauthorized: incorrect username or password"
            ),
            hint: None,
        }),
        Err(error) => Err(error.into()),
    }
}
