//! Executes `RUN` in a sandbox.
//!
//! ```text
//! mounts, user, environment ─► OCI configuration ─► create ─► connect ─► start ─► output … exit ─► remove mount points
//! ```
//!
//! The program is confined like any other container process. Anything that must not end up in the
//! image, such as secrets and caches, is mounted and never becomes part of the writable layer.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::task::JoinSet;
use wharfie_build_input::BuildRequest;
use wharfie_dockerfile::ignore::escape_wildcards;
use wharfie_dockerfile::plan::{
    BuildPlatform, CopyItem, CopyStep, Mount, MountKind, NetworkKind, RunStep, Sharing,
};
use wharfie_image::Platform;
use wharfie_model::container::{ContainerSpec, HostAddress, NamespaceMode};
use wharfie_model::id::TaskId;
use wharfie_model::run::Exit;
use wharfie_runtime::capability::CapabilitySet;
use wharfie_runtime::log::Stream;
use wharfie_runtime::spec::{
    self, BuiltSpec, EtcFiles, ImageDefaults, Namespace, Namespaces, ResolvedMount, ResolvedSource,
    SpecInput,
};
use wharfie_runtime::user::{self, UserError, UserFiles, layers};
use wharfie_runtime::{ContainerError, device};
use wharfie_sys::host_network;
use wharfie_sys::if_exists;
use wharfie_sys::metadata::copy_metadata;
use wharfie_sys::tasks::blocking;
use wharfie_volume::secret::SecretFile;

use super::cache_mount::{CacheMount, CacheRequest};
use super::copy;
use super::error::{Cause, FileError, RunError};
use super::sandbox::{Sandbox, Sandboxes};
use super::source::Source;
use super::step_output::WholeCharacters;
use super::{BuildError, mount_points, ssh_agent, unportable};

/// The same hostname as in BuildKit, because some scripts check for it.
const HOSTNAME: &str = "buildkitsandbox";
/// The name of the directory with the changes to a writable mount.
const UPPER: &str = "upper";

/// Everything that is mounted for one run, plus the resources that must live as long as the run.
#[derive(Default)]
struct Mounts {
    mounts: Vec<ResolvedMount>,
    /// `NAME=VALUE`, from secrets and the SSH agent. They are not written to the bundle.
    env: Vec<String>,
    caches: Vec<CacheMount>,
    contexts: Vec<Sandbox>,
    /// Tasks that forward connections to the SSH agents.
    agents: Vec<JoinSet<()>>,
}

/// Runs a step's program and passes its output to `output` in chunks.
///
/// # Errors
///
/// Returns [`BuildError::Exit`] for a non-zero exit code.
pub(super) async fn run(
    sandbox: &Sandbox,
    (step, platform): (&RunStep, &BuildPlatform),
    sources: &[Source],
    request: &BuildRequest,
    output: &mut (dyn FnMut(Stream, &[u8]) + Send),
) -> Result<(), BuildError> {
    let sandboxes = &sandbox.sandboxes;
    let mounts = mounts(sandbox, step, sources, request).await?;
    let gateway = match step.network {
        NetworkKind::Default => Some(sandboxes.network.gateway().await?),
        // The loopback address reaches the host itself.
        NetworkKind::Host => Some(IpAddr::from([127, 0, 0, 1])),
        NetworkKind::None => None,
    };
    let namespace = match step.network {
        NetworkKind::Default => Some(sandboxes.network.namespace().await?),
        NetworkKind::Host | NetworkKind::None => None,
    };
    let network = match (&namespace, step.network) {
        (Some(namespace), _) => Namespace::Join(namespace.path()),
        (None, NetworkKind::Host) => Namespace::Host,
        (None, _) => Namespace::Private,
    };
    let cgroup = sandbox.cgroup(request.cgroup_parent.as_deref()).await;
    let mut built = configure(sandbox, step, &mounts, request, (network, gateway), cgroup)?;
    let is_secret = |line: &mut String| mounts.env.contains(line);
    let secret_env = built.spec.process.env.extract_if(.., is_secret).collect();
    sandbox.prepare(built).await?;
    let exit = sandbox.exit();
    let containers = &sandboxes.containers;
    let task = TaskId::new(sandbox.id.as_str());
    let started = async {
        let created = sandbox.spawn(|sandboxes, id| async move {
            (sandboxes.containers.create_with_env(&id, &task, secret_env)).await
        });
        let created = created.await??;
        if step.network == NetworkKind::None
            && let Err(error) = sandboxes.network.isolate(&sandbox.id, created.pid).await
        {
            // The process may have exited during setup, in which case its own error takes
            // precedence.
            containers.start(&sandbox.id).await?;
            return Err(error);
        }
        let (attached, _) = containers.attach(&sandbox.id).await?;
        containers.start(&sandbox.id).await?;
        Ok::<_, BuildError>(attached)
    };
    let mut attached = match started.await {
        Ok(attached) => attached,
        Err(BuildError::Container(error)) => {
            let ContainerError::Start { message, .. } = &*error else {
                return Err(BuildError::Container(error));
            };
            output(Stream::Stderr, format!("{message}\n").as_bytes());
            return Err(if runs_here(&platform.architecture) {
                BuildError::Exit(1)
            } else {
                BuildError::Emulation {
                    platform: platform.to_string(),
                    host: Platform::host().to_string(),
                }
            });
        }
        Err(error) => return Err(error),
    };
    let (mut stdout, mut stderr) = (WholeCharacters::default(), WholeCharacters::default());
    while let Some((stream, bytes)) = attached.next().await? {
        output(
            stream,
            &match stream {
                Stream::Stdout => stdout.push(&bytes),
                Stream::Stderr => stderr.push(&bytes),
            },
        );
    }
    output(Stream::Stdout, &stdout.finish());
    output(Stream::Stderr, &stderr.finish());
    let exit = exit.await.map_err(|_| RunError::Stopped)?;
    // A fully privileged step may have modified its namespace.
    if let Some(namespace) = namespace.filter(|_| !step.is_insecure) {
        namespace.give_back();
    }
    match exit {
        Exit { code: 0, .. } => clean_up(sandbox, &mounts).await,
        Exit {
            oom_killed: true, ..
        } => {
            output(
                Stream::Stderr,
                b"the process was killed because it ran out of memory\n",
            );
            Err(BuildError::Exit(137))
        }
        Exit { code, .. } => Err(BuildError::Exit(code)),
    }
}

/// Removes from the writable layer what does not belong in an image.
async fn clean_up(sandbox: &Sandbox, mounts: &Mounts) -> Result<(), BuildError> {
    let (changes, layers) = (sandbox.changes(), sandbox.layers.clone());
    let targets = Vec::from_iter(mounts.mounts.iter().map(|mount| mount.target.clone()));
    let cleaned = blocking(move || {
        let changes = changes.as_ref();
        mount_points::remove(changes, &layers, targets.iter().map(String::as_str))?;
        unportable::remove(changes, &layers)
    });
    cleaned
        .await
        .map_err(|error: io::Error| RunError::CleanUp(error).into())
}

/// Returns whether this host's CPU runs programs for an architecture without emulation.
fn runs_here(architecture: &str) -> bool {
    let own = Platform::host().architecture;
    own == architecture
        || matches!(
            (own.as_str(), architecture),
            ("amd64", "386") | ("arm64", "arm")
        )
}

fn configure(
    sandbox: &Sandbox,
    step: &RunStep,
    mounts: &Mounts,
    request: &BuildRequest,
    (network, gateway): (Namespace, Option<IpAddr>),
    cgroup_path: PathBuf,
) -> Result<BuiltSpec, BuildError> {
    let container = ContainerSpec {
        entrypoint: Some(step.args.clone()),
        working_dir: Some(step.working_dir.clone()),
        privileged: step.is_insecure,
        shm_size: request.shm_size,
        ulimits: request.ulimits.clone(),
        resources: request.limits.clone(),
        // The entitlements are how the user grants an exception.
        userns: if step.is_insecure || step.network == NetworkKind::Host {
            NamespaceMode::Host
        } else {
            NamespaceMode::Private
        },
        ..ContainerSpec::default()
    };
    let container = sandbox.sandboxes.defaults.complete(&container);
    let accounts = UserFiles::from_layers(&sandbox.layers)?;
    let user = user::resolve(&step.user, &[], &accounts).map_err(|error| match error {
        UserError::UnknownUser { user } => RunError::UnknownUser(user),
        UserError::UnknownGroup { group } => RunError::UnknownGroup(group),
        error => container_error(error),
    })?;
    let env = step.env.iter().chain(&step.proxies).chain(&mounts.env);
    let image = ImageDefaults {
        env: env.cloned().collect(),
        ..ImageDefaults::default()
    };
    let hostname = request.hostname().unwrap_or(HOSTNAME);
    let input = SpecInput {
        container: &container,
        image: &image,
        user,
        hostname: hostname.to_owned(),
        mounts: etc_mounts(sandbox, step.network, hostname, &request.hosts, gateway)?
            .into_iter()
            .chain(mounts.mounts.iter().cloned())
            .collect(),
        etc: EtcFiles::default(),
        namespaces: Namespaces {
            network,
            ..Namespaces::default()
        },
        device_env: Vec::new(),
        disks: Vec::new(),
        devices: if step.is_insecure {
            device::host_devices().map_err(container_error)?
        } else {
            Vec::new()
        },
        host_capabilities: CapabilitySet::of_this_process().map_err(container_error)?,
        host_open_files: spec::own_open_files().map_err(container_error)?,
        host_core_size: spec::own_core_size().map_err(container_error)?,
        cgroup_path,
        terminal_size: None,
    };
    let mut built = spec::build(&input).map_err(container_error)?;
    let remap = sandbox.sandboxes.defaults.user_remap.as_ref();
    spec::remap_users(&mut built.spec, &container, remap).map_err(container_error)?;
    // Containers have this variable, but the steps of a build don't.
    let has_hostname = image.env.iter().any(|line| line.starts_with("HOSTNAME="));
    if !has_hostname {
        let env = &mut built.spec.process.env;
        env.retain(|line| !line.starts_with("HOSTNAME="));
    }
    Ok(built)
}

/// Returns the mounts for `/etc/hosts` and `/etc/resolv.conf`, which a step can read but not
/// change.
fn etc_mounts(
    sandbox: &Sandbox,
    network: NetworkKind,
    hostname: &str,
    extra: &[(String, HostAddress)],
    gateway: Option<IpAddr>,
) -> Result<Vec<ResolvedMount>, BuildError> {
    let directory = sandbox.sandboxes.containers.directory(&sandbox.id);
    let mut hosts =
        format!("127.0.0.1\tlocalhost {hostname}\n::1\tlocalhost ip6-localhost ip6-loopback\n");
    for (name, address) in extra {
        let address = match address {
            HostAddress::Address(address) => Some(*address),
            HostAddress::Gateway => gateway.map(host_network::address_behind),
        };
        if let Some(address) = address {
            hosts += &format!("{address}\t{name}\n");
        }
    }
    let resolv_conf = match network {
        NetworkKind::Host => {
            let text = if_exists::text("/etc/resolv.conf").map_err(RunError::ReadResolvConf)?;
            host_network::resolv_conf(text)
        }
        NetworkKind::Default | NetworkKind::None => wharfie_dns::resolv_conf(&[], &[]),
    };
    let mount = |name: &str, text: &str| {
        let path = directory.join(name);
        fs::write(&path, text).map_err(|error| io_error(&path, error))?;
        Ok::<_, BuildError>(host_mount(&format!("/etc/{name}"), path, Access::ReadOnly))
    };
    Ok(vec![
        mount("hosts", &hosts)?,
        mount("resolv.conf", &resolv_conf)?,
    ])
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    ReadOnly,
    Writable,
}

fn host_mount(target: &str, path: PathBuf, access: Access) -> ResolvedMount {
    ResolvedMount {
        target: target.to_owned(),
        read_only: access == Access::ReadOnly,
        source: ResolvedSource::Host {
            path,
            recursive: false,
            writable_below: false,
            propagation: None,
        },
    }
}

fn container_error(error: impl Into<Cause>) -> RunError {
    RunError::Container(error.into())
}

fn io_error(path: &Path, cause: io::Error) -> RunError {
    let path = path.to_owned();
    RunError::Write { path, cause }
}

async fn mounts(
    sandbox: &Sandbox,
    step: &RunStep,
    sources: &[Source],
    request: &BuildRequest,
) -> Result<Mounts, BuildError> {
    let sandboxes = &sandbox.sandboxes;
    let mut all = Mounts::default();
    let mut secrets: Vec<(&Mount, SecretFile)> = Vec::new();
    for (number, mount) in step.mounts.iter().enumerate() {
        let target = mount.target.as_str();
        let scratch = sandboxes
            .containers
            .directory(&sandbox.id)
            .join(format!("mount-{number}"));
        match &mount.kind {
            MountKind::Bind {
                source,
                path,
                writable,
            } => {
                let files = files(sandboxes, sources, *source, path, &mut all.contexts).await?;
                let access = if *writable {
                    Access::Writable
                } else {
                    Access::ReadOnly
                };
                all.mounts.push(bind(target, files, access, &scratch)?);
            }
            MountKind::Cache {
                id,
                sharing,
                from,
                uid,
                gid,
                mode,
                read_only,
            } => {
                let first = match from {
                    Some((source, path)) => {
                        files(sandboxes, sources, *source, path, &mut all.contexts).await?
                    }
                    None => Vec::new(),
                };
                let content: Vec<String> = first
                    .iter()
                    .map(|part| part.display().to_string())
                    .collect();
                let own_id = (request.confinement.as_ref())
                    .map(|confinement| format!("{}\0{id}", confinement.scope.stack));
                let wanted = CacheRequest {
                    id: own_id.as_deref().unwrap_or(id),
                    // Two mounts must not share the changes of one overlay.
                    sharing: if first.is_empty() {
                        *sharing
                    } else {
                        Sharing::Locked
                    },
                    uid: *uid,
                    gid: *gid,
                    mode: *mode,
                    content: &content.join(":"),
                };
                let cache = sandboxes.caches.acquire(wanted).await.map_err(|cause| {
                    RunError::CacheMount {
                        id: id.clone(),
                        cause,
                    }
                })?;
                let access = if *read_only {
                    Access::ReadOnly
                } else {
                    Access::Writable
                };
                all.mounts.push(if first.is_empty() {
                    host_mount(target, cache.files(), access)
                } else {
                    overlay(target, first, &cache.directory)?
                });
                all.caches.push(cache);
            }
            MountKind::Tmpfs { size } => all.mounts.push(ResolvedMount {
                target: target.to_owned(),
                read_only: false,
                source: ResolvedSource::Tmpfs {
                    size: *size,
                    mode: Some(0o1777),
                    uid: None,
                    gid: None,
                    options: vec!["exec".into()],
                },
            }),
            MountKind::Secret {
                id,
                env,
                is_file,
                required,
                uid,
                gid,
                mode,
            } => {
                let content = request.secrets.get(id);
                if *required && content.is_none() {
                    return Err(RunError::NoSecret(id.clone()).into());
                }
                if let Some(name) = env {
                    let value = content.map(|content| str::from_utf8(content.reveal()));
                    let value = value.transpose().map_err(|_| RunError::BinarySecret {
                        id: id.clone(),
                        name: name.clone(),
                    })?;
                    all.env
                        .push(format!("{name}={}", value.unwrap_or_default()));
                }
                if let Some(content) = content.filter(|_| *is_file) {
                    let file = SecretFile {
                        content: content.reveal().to_vec(),
                        uid: *uid,
                        gid: *gid,
                        mode: *mode,
                    };
                    secrets.push((mount, file));
                }
            }
            MountKind::Ssh {
                id,
                required,
                uid,
                gid,
                mode,
            } => {
                all.env.push(format!("SSH_AUTH_SOCK={target}"));
                match request.ssh.get(id) {
                    Some(agent) => {
                        let directory = sandboxes.containers.directory(&sandbox.id);
                        let (name, owner) = (format!("ssh-{number}"), (*uid, *gid, *mode));
                        let path = directory.join(&name);
                        let tasks = ssh_agent::listen(&directory, &name, agent.clone(), owner);
                        all.agents
                            .push(tasks.map_err(|error| io_error(&path, error))?);
                        all.mounts.push(host_mount(target, path, Access::Writable));
                    }
                    None if *required => {
                        let id = if id == "default" { "" } else { id };
                        return Err(RunError::NoSshAgent(id.to_owned()).into());
                    }
                    None => {}
                }
            }
        }
    }
    let (targets, files): (Vec<_>, Vec<_>) = secrets.into_iter().unzip();
    if let Some((name, text)) = &step.script {
        let path = sandboxes.containers.directory(&sandbox.id).join("script");
        let written = fs::write(&path, text)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)));
        written.map_err(|error| io_error(&path, error))?;
        all.mounts.push(host_mount(
            &format!("/dev/pipes/{name}"),
            path,
            Access::ReadOnly,
        ));
    }
    let paths =
        sandbox.spawn(|sandboxes, id| async move { sandboxes.secrets.prepare(&id, &files).await });
    let paths = paths.await?.map_err(container_error)?;
    let secrets = targets.into_iter().zip(paths);
    all.mounts
        .extend(secrets.map(|(mount, path)| host_mount(&mount.target, path, Access::ReadOnly)));
    Ok(all)
}

/// Returns the directories that are merged at a source path, topmost first, or a single file.
async fn files(
    sandboxes: &Arc<Sandboxes>,
    sources: &[Source],
    source: usize,
    path: &str,
    contexts: &mut Vec<Sandbox>,
) -> Result<Vec<PathBuf>, BuildError> {
    let below = match sources.get(source) {
        Some(Source::Layers(layers)) => layers.clone(),
        Some(context @ Source::Directory { .. }) => {
            // The step must not see ignored files or this host's file owners, so it gets a copy.
            let copied = sandboxes.create(Vec::new())?;
            let step = CopyStep {
                items: vec![CopyItem::Files {
                    source: 0,
                    path: escape_wildcards(path),
                    unpack: false,
                }],
                destination: format!("/{}", path.trim_start_matches('/')),
                owner: Some("0:0".into()),
                mode: None,
                excludes: Vec::new(),
                parents: false,
                link: false,
            };
            let mut deferred = copy::copy(&copied, &step, std::slice::from_ref(context)).await?;
            copy::write_deferred(&copied, &mut deferred).await?;
            copy::copy_directory_mode(&copied, context, path).await?;
            let changes = copied.changes().as_ref().to_owned();
            contexts.push(copied);
            vec![changes]
        }
        None => Vec::new(),
    };
    let found = layers::locate(&below, Path::new(path)).map_err(|cause| FileError::Read {
        path: path.to_owned(),
        cause,
    })?;
    if found.is_empty() {
        return Err(FileError::NotFound(path.to_owned()).into());
    }
    Ok(found)
}

/// Mounts files from a source. Writes to them are discarded.
fn bind(
    target: &str,
    mut files: Vec<PathBuf>,
    access: Access,
    scratch: &Path,
) -> Result<ResolvedMount, BuildError> {
    let is_single = files.len() == 1;
    let is_file = is_single && files.first().is_some_and(|file| !file.is_dir());
    match access {
        Access::Writable if is_file => {
            let file = files.remove(0);
            let copied = fs::copy(&file, scratch).and_then(|_| copy_metadata(&file, scratch));
            copied.map_err(|error| io_error(scratch, error))?;
            Ok(host_mount(target, scratch.to_owned(), access))
        }
        Access::Writable => {
            let top = files.first().cloned();
            let mount = overlay(target, files, scratch)?;
            // An overlay's root takes its metadata from the upper directory.
            let copied = top.map_or(Ok(()), |top| copy_metadata(&top, &scratch.join(UPPER)));
            copied.map_err(|error| io_error(scratch, error))?;
            Ok(mount)
        }
        Access::ReadOnly if is_single => Ok(host_mount(target, files.remove(0), access)),
        Access::ReadOnly => Ok(ResolvedMount {
            target: target.to_owned(),
            read_only: true,
            source: ResolvedSource::Layers(files),
        }),
    }
}

/// Creates a writable overlay whose changes are kept in a directory.
fn overlay(
    target: &str,
    layers: Vec<PathBuf>,
    changes: &Path,
) -> Result<ResolvedMount, BuildError> {
    let (upper, work) = (changes.join(UPPER), changes.join("work"));
    for directory in [&upper, &work] {
        fs::create_dir_all(directory).map_err(|error| io_error(directory, error))?;
    }
    Ok(ResolvedMount {
        target: target.to_owned(),
        read_only: false,
        source: ResolvedSource::Overlay {
            layers,
            upper,
            work,
        },
    })
}
