//! Information about the engine: ping, version, info, plugins; login.

use http::{HeaderValue, Response, StatusCode, header};
use serde_json::{Value, json};
use wharfie_host::monitoring::TextFormat;
use wharfie_image::{Credentials, ImageError, RegistryError};
use wharfie_runtime::cdi;
use wharfie_sys::body::Body;
use wharfie_sys::clock::wall_time;
use wharfie_sys::host_network;
use wharfie_sys::time_format;

use super::create::OWN_RUNTIME;
use super::phase::{FreezerState, Phase};
use super::{API_VERSION, ENGINE_VERSION, MIN_API_VERSION, lookup, swarm};
use crate::Context;
use crate::error::EngineError;
use crate::request::ApiRequest;
use crate::response;
use crate::response::ApiResult;
use crate::version;

/// `GET`, `HEAD /_ping`
pub(crate) fn ping(context: &Context, method: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(if method == "HEAD" { "" } else { "OK" }));
    let headers = response.headers_mut();
    let docker_headers = [
        ("content-type", "text/plain; charset=utf-8"),
        ("cache-control", "no-cache, no-store, must-revalidate"),
        ("pragma", "no-cache"),
        // Clients that speak both protocols use the classic one then, which takes archives too.
        ("builder-version", "1"),
        ("swarm", swarm::ping_status(context)),
    ];
    for (name, value) in docker_headers {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if method == "HEAD" {
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    response
}

/// The release of the kernel, from uname(2).
fn kernel_release() -> String {
    nix::sys::utsname::uname()
        .map(|name| name.release().to_string_lossy().into_owned())
        .unwrap_or_default()
}

/// `GET /metrics`, as [`metrics-addr`](scheduler::compose::settings::MetricsSettings) serves it.
pub(crate) async fn metrics(context: &Context, request: &ApiRequest) -> Response<Body> {
    let format = TextFormat::accepted(request.header("accept"));
    let mut response = Response::new(Body::from(context.exporter.page(format).await));
    response::set_content_type(&mut response, format.content_type());
    response
}

/// `GET /version`
pub(crate) fn version(context: &Context) -> ApiResult {
    let wharfie = env!("CARGO_PKG_VERSION");
    let (arch, kernel) = (&context.description.architecture, kernel_release());
    let details = json!({
        "ApiVersion": API_VERSION,
        "Arch": arch,
        "BuildTime": "",
        "Experimental": "false",
        "GitCommit": "",
        "GoVersion": "",
        "KernelVersion": kernel,
        "MinAPIVersion": MIN_API_VERSION,
        "Os": "linux",
    });
    response::json(&json!({
        "Platform": { "Name": format!("wharfie {wharfie}") },
        "Components": [
            { "Name": "Engine", "Version": ENGINE_VERSION, "Details": details },
            { "Name": "wharfie", "Version": wharfie, "Details": {} },
        ],
        "Version": ENGINE_VERSION,
        "ApiVersion": API_VERSION,
        "MinAPIVersion": MIN_API_VERSION,
        "GitCommit": "",
        "GoVersion": "",
        "Os": "linux",
        "Arch": arch,
        "KernelVersion": kernel,
        "BuildTime": "",
    }))
}

/// `GET /info`
pub(crate) async fn info(context: &Context, request: &ApiRequest) -> ApiResult {
    let state = context.state();
    let containers = lookup::containers(&state);
    let running = containers
        .iter()
        .filter(|container| {
            let runs = state.container_tasks(&container.id).map(AsRef::as_ref);
            Phase::of(runs, FreezerState::Thawed) == Phase::Running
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
    let mut body = json!({
        "ID": context.node.as_str(),
        "Containers": containers.len(),
        "ContainersRunning": running,
        "ContainersPaused": 0,
        "ContainersStopped": containers.len() - running,
        "Images": context.images.list().len(),
        "Driver": "overlay2",
        "DriverStatus": [["Supports d_type", "true"]],
        "SystemTime": time_format::rfc3339(wall_time()),
        "LoggingDriver": context.defaults.logging.driver_name(),
        "RegistryConfig": registries(&context.registry_mirrors, &context.insecure_registries),
        "CgroupDriver": "cgroupfs",
        "CgroupVersion": cgroup,
        "KernelVersion": kernel_release(),
        "OperatingSystem": os_release(&release, "PRETTY_NAME"),
        "OSVersion": os_release(&release, "VERSION_ID"),
        "OSType": "linux",
        "Architecture": machine,
        "IndexServerAddress": "https://index.docker.io/v1/",
        "NCPU": description.cpu_millis / 1000,
        "MemTotal": description.memory,
        "SecurityOptions": security_options(context),
        "DockerRootDir": context.data_root.display().to_string(),
        "Name": description.hostname,
        "Labels": description.engine_labels.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>(),
        "ServerVersion": ENGINE_VERSION,
        "Runtimes": { OWN_RUNTIME: { "path": OWN_RUNTIME } },
        "DefaultRuntime": OWN_RUNTIME,
        "CDISpecDirs": cdi::SPEC_DIRS,
        "FirewallBackend": { "Driver": "nftables" },
        "Swarm": swarm::info(context),
        "Warnings": Some(context.networks.warnings()).filter(|warnings| !warnings.is_empty()),
        "ProductLicense": format!("wharfie {}", env!("CARGO_PKG_VERSION")),
    });
    // Docker leaves the field out if the pools are its own.
    if !description.address_pools.is_empty() {
        body["DefaultAddressPools"] = description
            .address_pools
            .iter()
            .map(|pool| json!({ "Base": pool.base, "Size": pool.size }))
            .collect();
    }
    if let (Some(body), Value::Object(rest)) = (body.as_object_mut(), constants()) {
        body.extend(rest);
    }
    response::json(&request.version.select(version::INFO, body))
}

/// `RegistryConfig`, as dockerd returns it.
fn registries(mirrors: &[String], insecure: &[String]) -> Value {
    let mirror = |url: &String| format!("{}/", url.trim_end_matches('/'));
    let mirrors: Vec<String> = mirrors.iter().map(mirror).collect();
    let mut indexes = serde_json::Map::new();
    for name in insecure {
        let index = json!({ "Name": name, "Mirrors": [], "Secure": false, "Official": false });
        indexes.insert(name.clone(), index);
    }
    let hub = json!({ "Name": "docker.io", "Mirrors": mirrors, "Secure": true, "Official": true });
    indexes.insert("docker.io".to_owned(), hub);
    json!({
        "AllowNondistributableArtifactsCIDRs": [],
        "AllowNondistributableArtifactsHostnames": [],
        "InsecureRegistryCIDRs": ["127.0.0.0/8"],
        "IndexConfigs": indexes,
        "Mirrors": mirrors,
    })
}

/// Fields that are the same on every host, and those of features that wharfie lacks.
fn constants() -> Value {
    json!({
        "Plugins": {
            "Volume": ["local"],
            "Network": ["bridge", "host", "ipvlan", "macvlan", "null", "overlay"],
            "Authorization": null,
            "Log": ["journald", "json-file", "local", "none", "syslog"],
        },
        "MemoryLimit": true, "SwapLimit": true, "KernelMemory": false, "KernelMemoryTCP": false,
        "CpuCfsPeriod": true, "CpuCfsQuota": true, "CPUShares": true, "CPUSet": true,
        "PidsLimit": true, "IPv4Forwarding": true, "OomKillDisable": true,
        "BridgeNfIptables": true, "BridgeNfIp6tables": true,
        "Debug": false, "NFd": 0, "NGoroutines": 0, "NEventsListener": 0,
        "GenericResources": null, "HttpProxy": "", "HttpsProxy": "", "NoProxy": "",
        "ExperimentalBuild": false,
        "LiveRestoreEnabled": true, "Isolation": "", "InitBinary": "",
        "ContainerdCommit": { "ID": "", "Expected": "" },
        "RuncCommit": { "ID": "", "Expected": "" },
        "InitCommit": { "ID": "", "Expected": "" },
    })
}

fn security_options(context: &Context) -> Vec<&'static str> {
    let userns = context.defaults.user_remap.as_ref().map(|_| "name=userns");
    std::iter::once("name=seccomp,profile=builtin")
        .chain(userns)
        .chain(host_network::is_rootless().then_some("name=rootless"))
        .collect()
}

/// A value of os-release(5).
fn os_release(text: &str, key: &str) -> String {
    text.lines()
        .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
        .unwrap_or("Linux")
        .trim_matches('"')
        .to_owned()
}

/// `GET /plugins`
pub(crate) fn plugins() -> ApiResult {
    response::json(&json!([]))
}

/// `POST /auth`
pub(crate) async fn auth(context: &Context, request: &mut ApiRequest) -> ApiResult {
    let login: Value = request.json().await?;
    let text = |name: &str| login[name].as_str().unwrap_or_default();
    let address = text("serveraddress");
    let host = address.split_once("://").map_or(address, |(_, host)| host);
    let registry = match host.split('/').next().unwrap_or_default() {
        "" | "index.docker.io" => "docker.io",
        host => host,
    };
    let credentials = match text("identitytoken") {
        "" => Credentials::Password {
            username: text("username").to_owned(),
            password: text("password").to_owned(),
        },
        token => Credentials::IdentityToken(token.to_owned()),
    };
    let checked = context.images.check_login(registry, credentials).await;
    match checked {
        Ok(()) => response::json(&json!({ "Status": "Login Succeeded", "IdentityToken": "" })),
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
