//! Translates a plugin's config to a container. As in Docker, it runs as root, without seccomp and AppArmor.

use std::io;
use std::path::{Path, PathBuf};

use nix::sys::signal::Signal;
use wharfie_model::container::{ContainerSpec, Device};
use wharfie_model::id::ContainerId;
use wharfie_model::plugin::{PluginConfig, PluginMount};
use wharfie_node::host::OpError;
use wharfie_runtime::capability::CapabilitySet;
use wharfie_runtime::spec::{
    self, EtcFiles, ImageDefaults, Namespace, Namespaces, ResolvedMount, ResolvedSource, SpecInput,
};
use wharfie_runtime::user::{self, UserFiles};
use wharfie_runtime::{Bundle, LogFiles, LogOptions, Stdin, device};

const LOG_FILES: LogFiles = LogFiles {
    max_size: 10 << 20,
    max_files: 2,
};
const PROPAGATIONS: [&str; 6] = [
    "private", "rprivate", "shared", "rshared", "slave", "rslave",
];

pub(super) fn build(
    config: &PluginConfig,
    id: &ContainerId,
    layers: Vec<PathBuf>,
    sockets: &Path,
    propagated: &Path,
) -> Result<Bundle, OpError> {
    let container = ContainerSpec {
        cap_add: config.linux.capabilities.clone(),
        device_cgroup_rules: Vec::from_iter(
            config
                .linux
                .allow_all_devices
                .then(|| "a *:* rwm".to_owned()),
        ),
        ..ContainerSpec::default()
    };
    let image = ImageDefaults {
        env: config.environment(),
        entrypoint: config.entrypoint.clone(),
        cmd: config.args.value.clone(),
        working_dir: config.work_dir.clone(),
        ..ImageDefaults::default()
    };
    let mut devices = Vec::new();
    for path in config
        .linux
        .devices
        .iter()
        .filter_map(|it| it.path.clone())
        .filter(|it| !it.is_empty())
    {
        devices.extend(device::resolve(&Device {
            source: path.clone(),
            target: path,
            permissions: "rwm".into(),
        })?);
    }
    let namespace = |is_host| {
        if is_host {
            Namespace::Host
        } else {
            Namespace::Private
        }
    };
    let mut built = spec::build(&SpecInput {
        container: &container,
        image: &image,
        user: user::resolve("", &[], &UserFiles::from_layers(&layers)?)?,
        // Storage systems tell their clients apart by it.
        hostname: nix::unistd::gethostname()?.to_string_lossy().into_owned(),
        mounts: mounts(config, sockets, propagated)?,
        etc: EtcFiles::default(),
        namespaces: Namespaces {
            network: namespace(config.network.r#type == "host"),
            pid: namespace(config.pid_host),
            ipc: namespace(config.ipc_host),
            shm: config.ipc_host.then(|| "/dev/shm".into()),
            ..Namespaces::default()
        },
        device_env: Vec::new(),
        disks: Vec::new(),
        devices,
        host_capabilities: CapabilitySet::of_this_process()?,
        host_open_files: spec::own_open_files()?,
        host_core_size: spec::own_core_size()?,
        cgroup_path: Path::new("/wharfie").join(id.as_str()),
        terminal_size: None,
    })?;
    built.spec.linux.seccomp = None;
    Ok(Bundle {
        spec: built.spec,
        image: None,
        layers,
        mounted_layers: Vec::new(),
        warnings: built.warnings,
        stop_signal: Signal::SIGTERM as i32,
        init: false,
        log: LogOptions {
            files: Some(LOG_FILES),
            forwarding: None,
        },
        stdin: Stdin::Closed,
    })
}

fn mounts(
    config: &PluginConfig,
    sockets: &Path,
    propagated: &Path,
) -> io::Result<Vec<ResolvedMount>> {
    let mut all = vec![bind(sockets, "/run/docker/plugins", &[])];
    if !config.propagated_mount.is_empty() {
        all.push(bind(
            propagated,
            &config.propagated_mount,
            &["rbind", "rshared"],
        ));
    }
    // An optional mount has an empty source until the user sets it.
    for mount in config
        .mounts
        .iter()
        .filter(|it| it.r#type == "tmpfs" || it.source.as_deref() != Some(""))
    {
        all.push(declared(mount)?);
    }
    for path in ["/etc/hosts", "/etc/resolv.conf"] {
        if config.network.r#type == "host"
            && Path::new(path).exists()
            && all.iter().all(|it| it.target != path)
        {
            all.push(bind(Path::new(path), path, &["ro"]));
        }
    }
    Ok(all)
}

fn declared(mount: &PluginMount) -> io::Result<ResolvedMount> {
    let (target, options) = (
        &mount.destination,
        Vec::from_iter(mount.options.iter().map(String::as_str)),
    );
    match (mount.r#type.as_str(), &mount.source) {
        ("tmpfs", _) => Ok(ResolvedMount {
            target: target.clone(),
            read_only: false,
            source: ResolvedSource::Tmpfs {
                size: None,
                mode: None,
                uid: None,
                gid: None,
                options: mount.options.clone(),
            },
        }),
        ("bind" | "rbind" | "none" | "", Some(source)) if source.starts_with('/') => {
            Ok(bind(Path::new(source), target, &options))
        }
        _ => Err(io::Error::other(format!(
            "its mount at {target} must be a tmpfs, or a bind mount of an absolute path"
        ))),
    }
}

fn bind(source: &Path, target: &str, options: &[&str]) -> ResolvedMount {
    ResolvedMount {
        target: target.to_owned(),
        read_only: options.contains(&"ro"),
        source: ResolvedSource::Host {
            path: source.into(),
            recursive: options.contains(&"rbind"),
            writable_below: false,
            propagation: PROPAGATIONS
                .into_iter()
                .find(|it| options.contains(it))
                .map(str::to_owned),
        },
    }
}
