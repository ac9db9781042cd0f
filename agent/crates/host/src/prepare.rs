//! Prepares a container: pulls its image, sets up volumes, secrets and `/etc` files, and writes the OCI bundle.

use std::io;
use std::path::{Path, PathBuf};

use wharfie_distribution::puller::ImageRequest;
use wharfie_image::{Credentials, Image, Platform};
use wharfie_model::container::{
    BlockLimit, ContainerSpec, Device, FileGrant, Mount, MountSource, NamespaceMode, NetworkMode,
    RenderedContent,
};
use wharfie_model::content::current_name;
use wharfie_model::id::ContainerId;
use wharfie_model::join;
use wharfie_node::host::{Done, OpError, Run};
use wharfie_runtime::capability::CapabilitySet;
use wharfie_runtime::cdi::{CdiMount, CdiRegistry, ContainerEdits, DeviceNode};
use wharfie_runtime::cgroup_parent;
use wharfie_runtime::oci::{Hook, Hooks};
use wharfie_runtime::spec;
use wharfie_runtime::spec::{
    DiskLimit, EtcFiles, ImageDefaults, Namespace, Namespaces, ResolvedMount, ResolvedSource,
    SpecInput,
};
use wharfie_runtime::user;
use wharfie_runtime::user::{UserFiles, layers};
use wharfie_runtime::{Bundle, ContainerImage, Containers, Phase, Stdin, device};
use wharfie_sys::host_network;
use wharfie_sys::if_exists;
use wharfie_sys::tasks;
use wharfie_volume::secret::SecretFile;
use wharfie_volume::{Replica, anonymous_mounts};

use super::{LinuxHost, bind_copy, hidden_files, hosts, logging};

impl LinuxHost {
    pub(super) async fn prepare(&self, run: &Run) -> Result<Done, OpError> {
        let spec = &run.task.spec;
        let platform = platform(spec.platform.as_deref())?;
        let login = run
            .login
            .as_ref()
            .map(|login| Credentials::from_header(login.reveal()))
            .transpose()?;
        let image = match self.own_image(&run.task.container).await? {
            // A container keeps its image as long as it exists, as in Docker, even if the image's name is gone.
            Some(image) => image,
            None => {
                let image_request = ImageRequest {
                    login: login.as_ref(),
                    ..ImageRequest::of(spec, platform.as_ref())
                };
                self.drivers.puller.ensure(image_request).await?
            }
        };
        let replica = (!run.task.is_standalone).then(|| Replica {
            name: run.task.name.clone(),
            created_at: run.task.container_created_at,
        });
        let (id, volumes) = (&run.task.container, &self.drivers.volumes);
        if let Some(mounts) = run.task.anonymous_mounts.clone() {
            volumes
                .claim(id, run.task.replaces.as_ref(), mounts)
                .await?;
        }
        let mut has_taken_over = match &replica {
            Some(replica) if run.task.adopts_volumes || has_anonymous_volumes(spec, &image) => {
                self.recover_volumes(run, replica).await?
            }
            Some(_) | None => false,
        };
        self.write_bundle(run, &image).await?;
        has_taken_over |= self.take_over_volumes(run).await?;
        has_taken_over |= self.record_mounts_by_name(run).await?;
        let anonymous_volumes = has_taken_over || has_anonymous_volumes(spec, &image);
        if let Some(replica) = replica.filter(|_| anonymous_volumes) {
            (self
                .drivers
                .volumes
                .set_replica(&run.task.container, replica))
            .await?;
        }
        let anonymous_mounts = if anonymous_volumes {
            anonymous_mounts(&volumes.list().await?).remove(id)
        } else {
            None
        };
        Ok(Done::Prepared {
            image_id: image.id.to_string(),
            anonymous_volumes,
            anonymous_mounts,
            borrowed_volumes: self.borrowed_volumes(run).await?,
        })
    }

    /// Gives a container the abandoned volumes recorded under its name, if they are newer than its
    /// own or it has to adopt them. Returns whether it has anonymous volumes.
    async fn recover_volumes(&self, run: &Run, replica: &Replica) -> Result<bool, OpError> {
        let (task, name) = (&run.task, &replica.name);
        let newer_than = (!task.adopts_volumes).then_some(replica.created_at);
        let volumes = &self.drivers.volumes;
        let has_any = volumes.recover(&task.container, name, newer_than).await?;
        if task.adopts_volumes && !has_any {
            return Err(OpError::new(format!(
                "this node has no anonymous volumes of {name}: adopt them on another node, or start without them with `wharfie volume discard {name}`"
            )));
        }
        if task.had_anonymous_volumes && !has_any && !self.take_over_volumes(run).await? {
            return Err(OpError::new(format!(
                "the anonymous volumes of {name} have left this node since the backup: start the node that has them, or run `wharfie up --force-recreate --renew-anon-volumes` to start without them"
            )));
        }
        Ok(has_any)
    }

    /// Gives a container the anonymous volumes of the one that it replaces. Returns true if there are any.
    async fn take_over_volumes(&self, run: &Run) -> Result<bool, OpError> {
        let Some(replaced) = &run.task.replaces else {
            return Ok(false);
        };
        let (volumes, now) = (&self.drivers.volumes, self.drivers.clock.date());
        Ok(volumes
            .take_over(&run.task.container, replaced, now)
            .await?)
    }

    /// Returns the image settings that apply to the container.
    pub(super) fn image_defaults(image: &Image) -> ImageDefaults {
        let defaults = image.config.defaults.clone();
        ImageDefaults {
            user: defaults.user,
            env: defaults.env,
            entrypoint: defaults.entrypoint.unwrap_or_default(),
            cmd: defaults.cmd.unwrap_or_default(),
            working_dir: defaults.working_dir,
            stop_signal: defaults.stop_signal,
            healthcheck: defaults.healthcheck,
            shell: defaults.shell.unwrap_or_default(),
        }
    }

    /// Writes the bundle. Called again before the start of a container that joins another one's namespaces.
    pub(super) async fn write_bundle(&self, run: &Run, image: &Image) -> Result<(), OpError> {
        if let Some(reason) = run.task.refusal.clone() {
            return Err(OpError::new(reason));
        }
        let run = &self.complete(run);
        let (drivers, spec, id) = (&self.drivers, &run.task.spec, &run.task.container);
        let _guards = Vec::from_iter(spec.named_volumes().map(|name| drivers.volumes.guard(name)));
        let defaults = Self::image_defaults(image);
        // The guard also covers mounted images, until the bundle records all layers.
        let (layers, _guard) = drivers.images.open_layers(&image.config.diff_ids).await?;
        let accounts = UserFiles::from_layers(&layers)?;
        let wanted = spec::effective_user(&defaults, spec);
        let mut user = user::resolve(wanted, &spec.group_add, &accounts)?;
        let vendor = vendor_devices(spec).await?;
        user.groups.extend(&vendor.additional_gids);
        let mut warnings = Vec::new();
        let mut mounts = self.volumes(run, image, &layers, &mut warnings).await?;
        self.share(id, &mounts).await?;
        mounts.extend(self.files(run).await?);
        mounts.extend(vendor.mounts.iter().map(vendor_mount));
        let hostname = hostname(run, &drivers.containers);
        let container = ContainerSpec {
            domainname: domainname(run, &drivers.containers).await?,
            ..ContainerSpec::clone(spec)
        };
        let input = SpecInput {
            container: &container,
            image: &defaults,
            user,
            etc: etc_files(run, &hostname, &drivers.containers).await?,
            hostname,
            mounts,
            namespaces: self.namespaces(run).await?,
            devices: devices(run, &vendor)?,
            device_env: vendor.env,
            disks: disks(spec)?,
            cgroup_path: cgroup(&drivers.cgroup_parent, spec.cgroup_parent.as_deref(), id).await,
            host_capabilities: CapabilitySet::of_this_process()?,
            host_open_files: spec::own_open_files()?,
            host_core_size: spec::own_core_size()?,
            terminal_size: spec.console_size,
        };
        let stop_signal = spec::stop_signal(&defaults, spec)?;
        let layers_root = drivers.images.layers_root();
        let mounted_layers = (input.mounts.iter())
            .flat_map(|mount| match &mount.source {
                ResolvedSource::Host { path, .. } => std::slice::from_ref(path),
                ResolvedSource::Layers(parts) | ResolvedSource::Overlay { layers: parts, .. } => {
                    parts.as_slice()
                }
                ResolvedSource::Tmpfs { .. } | ResolvedSource::Link(_) => &[],
            })
            .filter_map(|part| layer_of(&layers_root, part));
        let built = spec::build(&input)?;
        let assignment = self.announced_tx.borrow().clone();
        warnings.extend(built.warnings);
        warnings.extend(drivers.api_sockets.notice(&spec.mounts));
        warnings.extend(bind_copy::differences(run, &assignment).await?);
        let mut spec_of_bundle = built.spec;
        spec::remap_users(
            &mut spec_of_bundle,
            spec,
            drivers.defaults.user_remap.as_ref(),
        )?;
        spec_of_bundle.hooks = vendor_hooks(&vendor.hooks);
        let bundle = Bundle {
            spec: spec_of_bundle,
            image: Some(ContainerImage {
                id: image.id.to_string(),
                name: spec.image.clone(),
            }),
            layers,
            mounted_layers: mounted_layers.collect(),
            warnings,
            stop_signal,
            init: spec.init,
            log: logging::options(&run.task, image)?,
            stdin: if !spec.stdin_open {
                Stdin::Closed
            } else if spec.stdin_once {
                Stdin::OpenOnce
            } else {
                Stdin::Open
            },
        };
        drivers
            .containers
            .prepare(id, bundle)
            .await
            .map_err(OpError::from)
    }

    /// Resolves mounts to their sources on this host. New volumes are filled from the image.
    async fn volumes(
        &self,
        run: &Run,
        image: &Image,
        layers: &[PathBuf],
        warnings: &mut Vec<String>,
    ) -> Result<Vec<ResolvedMount>, OpError> {
        let mut mounts = Vec::new();
        for mount in &run.task.spec.mounts {
            if self.drivers.api_sockets.is_meant(mount) {
                let wanted = self.drivers.api_sockets.mounts(&mount.target);
                // Several paths may lead to the socket.
                let is_new = |wanted: &ResolvedMount| !mounts.contains(wanted);
                let new: Vec<ResolvedMount> = wanted.into_iter().filter(is_new).collect();
                mounts.extend(new);
                continue;
            }
            let mut is_copy = false;
            let source = match &mount.source {
                MountSource::Volume {
                    name,
                    no_copy,
                    subpath,
                } => {
                    let fill = (!no_copy).then_some(layers);
                    self.volume(run, name, subpath.as_deref(), fill, &mount.target)
                        .await?
                }
                MountSource::Anonymous { no_copy } => {
                    let fill = (!no_copy).then_some(layers);
                    self.anonymous(run, fill, &mount.target).await?
                }
                MountSource::Image { image, subpath } => {
                    self.image_files(run, image, subpath.as_deref()).await?
                }
                MountSource::Bind {
                    path,
                    create,
                    propagation,
                    recursive,
                    writable_below,
                } => {
                    if run.task.spec.is_shared_bind(mount) {
                        self.drivers.volumes.check_shared(Path::new(path)).await?;
                    }
                    let own = self.drivers.containers.directory(&run.task.container);
                    let copy = bind_copy::place(&run.task.spec, &run.configs, path, &own).await?;
                    is_copy = copy.is_some();
                    if copy.is_none() {
                        check_not_vanished(run, path).await?;
                        let of_image = layers::locate(layers, Path::new(&mount.target))?;
                        let is_file = of_image.first().is_some_and(|part| part.is_file());
                        bind_source(Path::new(path), *create, &mount.target, is_file).await?;
                    }
                    ResolvedSource::Host {
                        path: copy.unwrap_or_else(|| path.into()),
                        recursive: *recursive,
                        writable_below: *writable_below,
                        propagation: propagation.clone(),
                    }
                }
                MountSource::Tmpfs {
                    size,
                    mode,
                    uid,
                    gid,
                    options,
                } => ResolvedSource::Tmpfs {
                    size: *size,
                    mode: *mode,
                    uid: *uid,
                    gid: *gid,
                    options: options.clone(),
                },
            };
            let of_image = matches!(mount.source, MountSource::Image { .. });
            mounts.push(ResolvedMount {
                target: mount.target.clone(),
                // A write to a copy would be lost with the container.
                read_only: mount.read_only || of_image || is_copy,
                source,
            });
        }
        mounts.extend(self.shared(run, &mounts).await?);
        let declared = mounts.clone();
        for target in &image.config.defaults.volumes {
            // `VOLUME data` means `/data`, as for Docker.
            let target = spec::normalize_path(target);
            if mounts
                .iter()
                .all(|mount| spec::normalize_path(&mount.target) != target)
            {
                warnings.extend(hidden_files::warning(&declared, &target).await?);
                let target = target.display().to_string();
                let source = self.anonymous(run, Some(layers), &target).await?;
                mounts.push(ResolvedMount {
                    target,
                    read_only: false,
                    source,
                });
            }
        }
        Ok(mounts)
    }

    async fn volume(
        &self,
        run: &Run,
        name: &str,
        subpath: Option<&str>,
        fill: Option<&[PathBuf]>,
        target: &str,
    ) -> Result<ResolvedSource, OpError> {
        let volumes = &self.drivers.volumes;
        if let Some(spec) = run
            .volumes
            .iter()
            .find(|spec| spec.name == name && !spec.external)
        {
            volumes.ensure(spec, self.drivers.clock.date()).await?;
        }
        if let Some(path) = volumes
            .defer_mount(&run.task.container, name, subpath)
            .await?
        {
            return Ok(volume_source(path));
        }
        self.attach(name, subpath, fill, target).await
    }

    async fn anonymous(
        &self,
        run: &Run,
        fill: Option<&[PathBuf]>,
        target: &str,
    ) -> Result<ResolvedSource, OpError> {
        let (id, replaces) = (&run.task.container, run.task.replaces.as_ref());
        for container in std::iter::once(id).chain(replaces) {
            self.restore_anonymous_volume(container, target).await?;
        }
        let now = self.drivers.clock.date();
        let name = self
            .drivers
            .volumes
            .anonymous(id, target, replaces, now)
            .await?;
        self.attach(&name, None, fill, target).await
    }

    async fn attach(
        &self,
        name: &str,
        subpath: Option<&str>,
        fill: Option<&[PathBuf]>,
        target: &str,
    ) -> Result<ResolvedSource, OpError> {
        let volumes = &self.drivers.volumes;
        let path = volumes.attach(name, subpath).await?;
        if let Some(layers) = fill {
            volumes.populate(name, layers, target).await?;
        }
        Ok(volume_source(path))
    }

    /// Mounts secrets and configs, which are files on a tmpfs.
    async fn files(&self, run: &Run) -> Result<Vec<ResolvedMount>, OpError> {
        let spec = &run.task.spec;
        let mut grants: Vec<(&FileGrant, SecretFile)> = Vec::new();
        for (kind, granted, contents) in [
            ("secret", &spec.secrets, &run.secrets),
            ("config", &spec.configs, &run.configs),
        ] {
            for grant in granted {
                let failed = |reason: String| {
                    OpError::new(format!("{kind} `{}` {reason}", current_name(&grant.source)))
                };
                let content = match &grant.rendered {
                    Some(RenderedContent::Content(content)) => content.reveal().to_vec(),
                    Some(RenderedContent::Failed(reason)) => {
                        return Err(failed(format!("cannot be rendered: {reason}")));
                    }
                    None => (contents.get(&grant.source))
                        .ok_or_else(|| failed("does not exist".to_owned()))?
                        .to_vec(),
                };
                let file = SecretFile {
                    content,
                    uid: grant.uid,
                    gid: grant.gid,
                    mode: grant.mode,
                };
                grants.push((grant, file));
            }
        }
        if grants.is_empty() {
            return Ok(Vec::new());
        }
        let (grants, files): (Vec<_>, Vec<_>) = grants.into_iter().unzip();
        let paths = self
            .drivers
            .secrets
            .prepare(&run.task.container, &files)
            .await?;
        Ok((grants.into_iter().zip(paths))
            .map(|(grant, path)| ResolvedMount {
                target: grant.target.clone(),
                read_only: true,
                source: ResolvedSource::Host {
                    path,
                    recursive: false,
                    writable_below: false,
                    propagation: None,
                },
            })
            .collect())
    }

    async fn namespaces(&self, run: &Run) -> Result<Namespaces, OpError> {
        let spec = &run.task.spec;
        let network = match &spec.network {
            NetworkMode::Attached(_) | NetworkMode::None => Namespace::Private,
            NetworkMode::Host => Namespace::Host,
            NetworkMode::Container(_) | NetworkMode::Service(_) => {
                self.joined(run, join::Namespace::Network).await?
            }
        };
        let ipc = self.namespace(run, &spec.ipc, join::Namespace::Ipc).await?;
        let shm = match (&spec.ipc, &ipc) {
            (NamespaceMode::Host, _) => Some(PathBuf::from("/dev/shm")),
            (_, Namespace::Join(path)) => shm_beside(path),
            (_, Namespace::Host | Namespace::Private) => None,
        };
        Ok(Namespaces {
            network,
            pid: self.namespace(run, &spec.pid, join::Namespace::Pid).await?,
            ipc,
            uts: host_or_private(&spec.uts),
            cgroup: host_or_private(&spec.cgroup),
            shm,
        })
    }

    async fn namespace(
        &self,
        run: &Run,
        mode: &NamespaceMode,
        kind: join::Namespace,
    ) -> Result<Namespace, OpError> {
        Ok(match mode {
            NamespaceMode::Private | NamespaceMode::Shareable => Namespace::Private,
            NamespaceMode::Host => Namespace::Host,
            NamespaceMode::Container(_) | NamespaceMode::Service(_) => {
                self.joined(run, kind).await?
            }
        })
    }

    /// Returns the other container's namespace, or a private one while that container is not
    /// running. The bundle is rewritten right before the start, which waits for the other
    /// container.
    async fn joined(&self, run: &Run, kind: join::Namespace) -> Result<Namespace, OpError> {
        let Some(other) = run.task.joins.get(&kind.into()) else {
            return Ok(Namespace::Private);
        };
        let observed = self.drivers.containers.observe(other).await?;
        Ok(match observed.map(|container| container.phase) {
            Some(Phase::Running { pid, .. }) => {
                Namespace::Join(format!("/proc/{pid}/ns/{}", kind.file_name()).into())
            }
            _ => Namespace::Private,
        })
    }
}

/// Resolves the mode of a namespace that cannot be shared with another container.
fn host_or_private(mode: &NamespaceMode) -> Namespace {
    if matches!(mode, NamespaceMode::Host) {
        Namespace::Host
    } else {
        Namespace::Private
    }
}

/// Refuses to recreate a bind mount source that used to hold data.
async fn check_not_vanished(run: &Run, source: &str) -> Result<(), OpError> {
    if !run.task.existing_paths.contains(source) || tokio::fs::try_exists(source).await? {
        return Ok(());
    }
    Err(OpError::new(format!(
        "bind source path {source} no longer exists: restore its files, or create an empty directory"
    )))
}

/// Returns whether the container has an anonymous volume, from its definition or its image.
fn has_anonymous_volumes(spec: &ContainerSpec, image: &Image) -> bool {
    let is_anonymous = |mount: &Mount| matches!(mount.source, MountSource::Anonymous { .. });
    let is_mounted = |target: &String| {
        let target = spec::normalize_path(target);
        let mut mounts = spec.mounts.iter();
        mounts.any(|mount| spec::normalize_path(&mount.target) == target)
    };
    let mut of_image = image.config.defaults.volumes.iter();
    spec.mounts.iter().any(is_anonymous) || of_image.any(|target| !is_mounted(target))
}

/// Returns the layer directory that contains a path.
fn layer_of(layers_root: &Path, path: &Path) -> Option<PathBuf> {
    let name = path.strip_prefix(layers_root).ok()?.iter().next()?;
    Some(layers_root.join(name))
}

/// Returns the `/dev/shm` of the process that owns an IPC namespace (`/proc/PID/ns/ipc`).
/// Containers that share the namespace also share `/dev/shm`.
fn shm_beside(namespace: &Path) -> Option<PathBuf> {
    Some(namespace.parent()?.parent()?.join("root/dev/shm"))
}

fn platform(text: Option<&str>) -> Result<Option<Platform>, OpError> {
    let Some(text) = text else { return Ok(None) };
    let platform = text.parse::<Platform>()?;
    Ok(Some(platform))
}

/// Returns the container's hostname as in Docker: the user's choice, the host's name for containers
/// on the host network, or otherwise the container's short ID.
///
/// A container that joins another container's network namespace shares its hostname, `/etc/hosts`
/// and `/etc/resolv.conf`.
pub(super) fn hostname(run: &Run, containers: &Containers) -> String {
    let spec = &run.task.spec;
    let joined = run.task.joins.get(&join::Namespace::Network.into());
    let shared = joined.and_then(|other| {
        std::fs::read_to_string(containers.directory(other).join("hostname")).ok()
    });
    if let Some(shared) = shared.filter(|_| spec.hostname.is_none()) {
        return shared.trim().to_owned();
    }
    match &spec.hostname {
        Some(name) => name.clone(),
        None if matches!(spec.network, NetworkMode::Host) => nix::unistd::gethostname()
            .map_or_else(
                |_| "localhost".into(),
                |name| name.to_string_lossy().into_owned(),
            ),
        None => run.task.container.short().to_owned(),
    }
}

/// Returns the container's domain name: the user's choice, or else inherited from the container whose
/// network namespace it joins.
async fn domainname(run: &Run, containers: &Containers) -> Result<Option<String>, OpError> {
    let own = &run.task.spec.domainname;
    let joined = run.task.joins.get(&join::Namespace::Network.into());
    let (None, Some(other)) = (own, joined) else {
        return Ok(own.clone());
    };
    let name = read_host_file(containers.directory(other).join("domainname")).await?;
    Ok(Some(name).filter(|name| !name.is_empty()))
}

pub(super) async fn etc_files(
    run: &Run,
    hostname: &str,
    containers: &Containers,
) -> Result<EtcFiles, OpError> {
    let spec = &run.task.spec;
    if let Some(other) = run.task.joins.get(&join::Namespace::Network.into()) {
        let shared = containers.directory(other);
        if shared.join("hosts").exists() {
            return Ok(EtcFiles {
                hosts: Some(shared.join("hosts")),
                hostname: Some(shared.join("hostname")),
                resolv_conf: Some(shared.join("resolv.conf")),
            });
        }
    }
    let directory = &containers.directory(&run.task.container);
    let host_network = matches!(spec.network, NetworkMode::Host);
    let (hosts_text, resolv) = if host_network {
        let resolv = host_network::resolv_conf(read_host_file("/etc/resolv.conf").await?);
        (
            hosts::on_host_network(read_host_file("/etc/hosts").await?, &spec.extra_hosts),
            wharfie_dns::host_network_resolv_conf(&resolv, spec),
        )
    } else {
        let own: Vec<_> = run
            .task
            .interfaces
            .iter()
            .flat_map(|interface| interface.addresses())
            .collect();
        let gateway = run.networks.first().map(|network| network.gateway);
        let extra = &spec.extra_hosts;
        let hosts = hosts::hosts(hostname, spec.domainname.as_deref(), &own, extra, gateway);
        (
            hosts,
            wharfie_dns::resolv_conf(&spec.dns_search, &spec.dns_options),
        )
    };
    let files = EtcFiles {
        hosts: Some(directory.join("hosts")),
        hostname: Some(directory.join("hostname")),
        resolv_conf: Some(directory.join("resolv.conf")),
    };
    let paths = [&files.hosts, &files.hostname, &files.resolv_conf];
    let texts = [hosts_text, format!("{hostname}\n"), resolv];
    let mut contents: Vec<(PathBuf, String)> =
        (paths.into_iter().flatten().cloned()).zip(texts).collect();
    // This file is not mounted. It is for the containers that join this one's network.
    if let Some(name) = &spec.domainname {
        contents.push((directory.join("domainname"), name.clone()));
    }
    tasks::blocking(move || {
        (contents.iter()).try_for_each(|(path, text)| {
            write_if_changed(path, text)
                .map_err(|error| OpError::of_action(&format!("write {}", path.display()), error))
        })
    })
    .await?;
    Ok(files)
}

/// Writes a file only if its contents differ, because ext4 flushes a truncated file to disk as soon
/// as it is closed.
fn write_if_changed(path: &Path, text: &str) -> io::Result<()> {
    if std::fs::read(path).is_ok_and(|current| current == text.as_bytes()) {
        return Ok(());
    }
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(path, text)
}

/// Reads a text file of the host; a missing file is empty.
async fn read_host_file(path: impl Into<PathBuf>) -> Result<String, OpError> {
    let path: PathBuf = path.into();
    tasks::blocking(move || {
        if_exists::text(&path)
            .map_err(|error| OpError::of_action(&format!("read {}", path.display()), error))
    })
    .await
}

/// Checks that the source of a bind mount exists. A missing directory is created if `create` is set.
async fn bind_source(
    path: &Path,
    create: bool,
    target: &str,
    covers_file: bool,
) -> Result<(), OpError> {
    let exists = tokio::fs::try_exists(path).await;
    if matches!(exists, Ok(true)) {
        return Ok(());
    }
    let shown = path.display();
    let reason = if covers_file && create {
        format!(
            "bind source path {shown} does not exist, and {target} is a file in the image: create the source first"
        )
    } else if create {
        match tokio::fs::create_dir_all(path).await {
            Ok(()) => return Ok(()),
            Err(error) => format!("cannot create {shown}: {error}"),
        }
    } else if let Err(error) = exists
        && error.kind() != io::ErrorKind::NotADirectory
    {
        format!("cannot access bind source path {shown}: {error}")
    } else {
        format!("bind source path does not exist: {shown}")
    };
    Err(OpError::new(reason))
}

fn devices(run: &Run, vendor: &ContainerEdits) -> Result<Vec<device::GrantedDevice>, OpError> {
    let spec = &run.task.spec;
    let mut granted = Vec::new();
    let nodes: Vec<Device> = vendor.device_nodes.iter().map(vendor_node).collect();
    for device in spec.devices.iter().chain(&nodes) {
        if device::is_required(device, spec) {
            granted.extend(device::resolve(device)?);
        }
    }
    if spec.privileged {
        // Of two nodes with the same path, the first is created.
        granted.extend(device::host_devices()?);
    }
    Ok(granted)
}

async fn vendor_devices(spec: &ContainerSpec) -> Result<ContainerEdits, OpError> {
    if spec.vendor_devices.is_empty() {
        return Ok(ContainerEdits::default());
    }
    let names = spec.vendor_devices.clone();
    let edits = tasks::spawn_blocking(move || CdiRegistry::of_host().edits(&names)).await?;
    Ok(edits?)
}

fn vendor_hooks(hooks: &[wharfie_runtime::cdi::CdiHook]) -> Option<Hooks> {
    let hook = |vendor: &wharfie_runtime::cdi::CdiHook| Hook {
        path: vendor.path.clone(),
        args: vendor.args.clone(),
        env: vendor.env.clone(),
        timeout: vendor.timeout,
    };
    (!hooks.is_empty()).then(|| Hooks {
        create_container: hooks.iter().map(hook).collect(),
    })
}

fn vendor_node(node: &DeviceNode) -> Device {
    let source = if node.host_path.is_empty() {
        &node.path
    } else {
        &node.host_path
    };
    Device {
        source: source.clone(),
        target: node.path.clone(),
        permissions: node.permissions.clone(),
    }
}

fn vendor_mount(mount: &CdiMount) -> ResolvedMount {
    let has = |option: &str| mount.options.iter().any(|set| set == option);
    ResolvedMount {
        target: mount.container_path.clone(),
        read_only: has("ro"),
        source: ResolvedSource::Host {
            path: mount.host_path.clone().into(),
            recursive: has("rbind"),
            writable_below: false,
            propagation: None,
        },
    }
}

/// Returns the block devices with I/O limits, identified by device number.
fn disks(spec: &ContainerSpec) -> Result<Vec<DiskLimit>, OpError> {
    let limits = spec.resources.block_devices.iter();
    let disk = |limit: &BlockLimit| {
        let (major, minor) = device::disk_number(Path::new(&limit.path))?;
        Ok(DiskLimit {
            major,
            minor,
            kind: limit.kind,
            amount: limit.amount,
        })
    };
    limits.map(disk).collect()
}

async fn cgroup(parent: &Path, chosen: Option<&str>, id: &ContainerId) -> PathBuf {
    let parent = match chosen {
        Some(chosen) => cgroup_parent::resolve(chosen).await,
        None => parent.to_owned(),
    };
    parent.join(id.as_str())
}

fn volume_source(path: PathBuf) -> ResolvedSource {
    ResolvedSource::Host {
        path,
        recursive: true,
        writable_below: false,
        propagation: None,
    }
}
