//! Describes a container in Docker's JSON: `GET /containers/{id}/json` and a row of `/containers/json`.
//!
//! Does no I/O: the caller provides everything in a [`View`].

mod host_config;
mod network_settings;
mod view;

use std::collections::BTreeMap;

use scheduler::state::State;
use wharfie_api_types::docker::config::{CommandLine, Config, Empty, HealthConfig};
use wharfie_api_types::docker::container::{
    ContainerSummary, HealthSummary, HostConfigSummary, Mount, NetworkSettingsSummary,
};
use wharfie_api_types::docker::inspect::{
    ContainerInspect, ContainerNode, ContainerState, GraphDriver, Health, HealthProbe,
};
use wharfie_api_types::x::container::{ContainerDetails, ImageDetails};
use wharfie_model::container::{ContainerSpec, HealthTest, Healthcheck, MountSource, NetworkMode};
use wharfie_model::node::Node;
use wharfie_model::service::inherited_labels;
use wharfie_model::task::ProbeResult;
use wharfie_runtime::apparmor;
use wharfie_sys::time_format::{rfc3339, rfc3339_or_never, unix_seconds};

use self::host_config::host_config;
use self::network_settings::{describe_networks, network_settings};
use self::view::{container_spec, create_request, exposed_ports};
use super::lookup::ContainerRef;
use super::phase::{Phase, known_health, shown_exit_code};
use super::swarm_labels::task_labels;
use super::{mounts, ports};

pub(super) use self::host_config::host_config_of;
pub use self::host_config::log_config;
pub(super) use self::view::View;

/// Builds the response to `GET /containers/{id}/json`.
pub(crate) fn inspect(view: &View<'_>) -> ContainerInspect {
    let spec = container_spec(view);
    let mut arguments = process_arguments(view).into_iter();
    let (task, details) = (&view.container.task, view.details);
    let upper_dir = ("UpperDir".to_owned(), details.writable_layer.clone());
    ContainerInspect {
        id: view.container.id.to_string(),
        created: rfc3339(task.container_created_at),
        path: arguments.next().unwrap_or_default(),
        args: arguments.collect(),
        state: state(view),
        image: image_id(view),
        resolv_conf_path: format!("{}/resolv.conf", details.directory),
        hostname_path: format!("{}/hostname", details.directory),
        hosts_path: format!("{}/hosts", details.directory),
        log_path: details.log_path.clone(),
        name: format!("/{}", task.name),
        node: node(view).map(|node| ContainerNode {
            id: node.id.to_string(),
            name: node.description.hostname.clone(),
        }),
        restart_count: task.restarts,
        driver: "overlay2".into(),
        platform: "linux".into(),
        mount_label: String::new(),
        process_label: String::new(),
        app_armor_profile: apparmor_profile(spec).to_owned(),
        exec_ids: Some(details.execs.clone()).filter(|ids| !ids.is_empty()),
        host_config: host_config(view),
        graph_driver: GraphDriver {
            name: "overlay2".into(),
            data: Some([upper_dir].into()),
        },
        mounts: mount_rows(view),
        config: config(view),
        network_settings: network_settings(view, spec),
        size_rw: None,
        size_root_fs: None,
    }
}

/// Returns the container's AppArmor profile, or an empty string on a host without AppArmor.
fn apparmor_profile(spec: &ContainerSpec) -> &str {
    match (&spec.security.apparmor, apparmor::default_profile()) {
        (Some(profile), _) => profile,
        (None, Some(_)) if spec.privileged => "unconfined",
        (None, default) => default.unwrap_or_default(),
    }
}

/// Builds a row of `/containers/json`.
pub(crate) fn summary(view: &View<'_>) -> ContainerSummary {
    let spec = container_spec(view);
    let task = &view.container.task;
    let last_ended_run = view.container.last_ended_run(view.state).map(AsRef::as_ref);
    let health = task.status.health.as_ref();
    let has_ports = !matches!(spec.network, NetworkMode::Host | NetworkMode::None);
    let ports = if view.phase.has_processes() && has_ports {
        ports::summary(&spec.ports, &exposed_ports(view), task)
    } else {
        Vec::new()
    };
    let listed_state = view.phase.listed(view.state, task);
    let status = if listed_state == Phase::STALE {
        "Unknown (node is not responding)".to_owned()
    } else {
        let run = view.container.current_run(view.state);
        view.phase.status_text(run, last_ended_run, view.now)
    };
    let arguments: Vec<_> = process_arguments(view).into_iter().map(quoted).collect();
    ContainerSummary {
        id: view.container.id.to_string(),
        names: vec![format!("/{}", task.name)],
        node: node(view).map(|node| node.description.hostname.clone()),
        image: spec.image.clone(),
        image_id: image_id(view),
        command: arguments.join(" "),
        created: unix_seconds(task.container_created_at).cast_signed(),
        ports,
        labels: view.labels.clone(),
        state: listed_state.to_owned(),
        status,
        exit_code: (view.phase == Phase::Exited).then(|| last_ended_run.map_or(0, shown_exit_code)),
        held: view.phase == Phase::Held,
        host_config: HostConfigSummary {
            network_mode: host_config(view).network_mode,
            annotations: spec.annotations.clone(),
        },
        health: HealthSummary {
            status: known_health(view.state, task).unwrap_or("none").to_owned(),
            failing_streak: health.map_or(0, |health| health.failing_streak),
        },
        network_settings: NetworkSettingsSummary {
            networks: describe_networks(view, spec),
        },
        mounts: mount_rows(view),
        size_rw: None,
        size_root_fs: None,
    }
}

/// The bytes that the container has written, and their sum with its image: `SizeRw` and `SizeRootFs`.
pub(super) fn sizes(details: &ContainerDetails) -> (Option<u64>, Option<u64>) {
    let image_size = details.image.as_ref().map_or(0, |image| image.size);
    (
        Some(details.written_bytes),
        Some(image_size + details.written_bytes),
    )
}

/// Returns the node of the last run, or `None` until the container is scheduled.
fn node<'a>(view: &View<'a>) -> Option<&'a Node> {
    let id = view.container.task.node.as_ref()?;
    view.state.nodes.get(id).map(AsRef::as_ref)
}

/// Formats an argument for Docker's container list, quoting it if it contains a space.
fn quoted(argument: String) -> String {
    if argument.contains(' ') {
        format!("'{argument}'")
    } else {
        argument
    }
}

fn image_id(view: &View<'_>) -> String {
    view.container
        .task
        .status
        .image_id
        .as_deref()
        .map(str::to_owned)
        .or_else(|| view.details.image.as_ref().map(|image| image.id.clone()))
        .unwrap_or_default()
}

/// Returns the image's labels, the container's labels, and the labels that Docker tools look for.
pub(crate) fn labels(
    state: &State,
    container: &ContainerRef,
    image: Option<&ImageDetails>,
) -> BTreeMap<String, String> {
    let mut labels = image
        .map(|image| inherited_labels(&image.defaults.labels))
        .unwrap_or_default();
    labels.extend(scheduler::assignment::labels(
        state,
        &container.service,
        container.spec(),
        &container.task,
    ));
    labels.extend(task_labels(&container.service, &container.task));
    if let (Some(_), Some(image)) = (&container.service.stack, image)
        && !container.service.is_from_docker_compose()
    {
        labels.insert("com.docker.compose.image".to_owned(), image.id.to_string());
    }
    labels
}

fn state(view: &View<'_>) -> ContainerState {
    let task = &view.container.task;
    let last_ended_run = view.container.last_ended_run(view.state);
    let run = match view.phase {
        Phase::Running | Phase::Paused => view.container.current_run(view.state),
        _ => last_ended_run.unwrap_or(task),
    };
    let has_failed_to_start = run.status.started_at.is_none() && run.status.state.is_terminal();
    let state = ContainerState {
        status: view.phase.as_str().to_owned(),
        running: matches!(
            view.phase,
            Phase::Running | Phase::Paused | Phase::Restarting
        ),
        paused: view.phase == Phase::Paused,
        restarting: view.phase == Phase::Restarting,
        oom_killed: run.status.oom_killed,
        dead: false,
        pid: run
            .status
            .pid
            .filter(|_| view.phase.has_processes())
            .unwrap_or(0),
        exit_code: shown_exit_code(run),
        error: if has_failed_to_start {
            run.status.reason.clone()
        } else {
            String::new()
        },
        started_at: rfc3339_or_never(run.status.started_at),
        finished_at: rfc3339_or_never(last_ended_run.and_then(|run| run.status.finished_at)),
        health: task.status.health.as_ref().map(|health| Health {
            status: known_health(view.state, task).map(str::to_owned),
            failing_streak: health.failing_streak,
            log: view.details.probes.iter().map(probe).collect(),
        }),
    };
    // Clients wait for `running`.
    if view.phase.listed(view.state, task) == Phase::STALE {
        return ContainerState {
            status: Phase::STALE.to_owned(),
            running: false,
            paused: false,
            restarting: false,
            dead: true,
            error: "node is not responding".into(),
            ..state
        };
    }
    state
}

fn probe(result: &ProbeResult) -> HealthProbe {
    HealthProbe {
        start: rfc3339(result.started_at),
        end: rfc3339(result.finished_at),
        exit_code: result.exit_code,
        output: result.output.clone(),
    }
}

/// Returns the entrypoint and command from the container or the image. A container with its own
/// entrypoint does not inherit the image's command.
fn entrypoint_and_command<'a>(
    view: &View<'a>,
) -> (Option<&'a Vec<String>>, Option<&'a Vec<String>>) {
    let spec = container_spec(view);
    let inherited = view
        .details
        .image
        .as_ref()
        .map(|image| &image.defaults)
        .filter(|_| spec.entrypoint.is_none());
    let entrypoint = spec
        .entrypoint
        .as_ref()
        .or(inherited.and_then(|defaults| defaults.entrypoint.as_ref()));
    let command = spec
        .command
        .as_ref()
        .or(inherited.and_then(|defaults| defaults.cmd.as_ref()));
    let is_set = |line: &&Vec<String>| !line.is_empty();
    (entrypoint.filter(is_set), command.filter(is_set))
}

/// Returns the process's arguments.
fn process_arguments(view: &View<'_>) -> Vec<String> {
    let (entrypoint, command) = entrypoint_and_command(view);
    entrypoint
        .into_iter()
        .chain(command)
        .flatten()
        .cloned()
        .collect()
}

fn config(view: &View<'_>) -> Config {
    let spec = container_spec(view);
    let defaults = view
        .details
        .image
        .as_ref()
        .map(|image| image.defaults.clone())
        .unwrap_or_default();
    let mut own_environment = spec.environment.clone();
    own_environment.extend(view.container.task.granted());
    let (entrypoint, command) = entrypoint_and_command(view);
    // A stack's container has no create request, but `docker attach` must still get its output.
    let requested = create_request(view).map_or_else(
        || Config {
            attach_stdin: spec.stdin_open,
            attach_stdout: true,
            attach_stderr: true,
            ..Config::default()
        },
        |body| body.config,
    );
    let volumes: BTreeMap<_, _> = spec
        .mounts
        .iter()
        .filter(|mount| matches!(mount.source, MountSource::Anonymous { .. }))
        .map(|mount| mount.target.clone())
        .chain(defaults.volumes)
        .map(|target| (target, Empty {}))
        .collect();
    Config {
        hostname: spec
            .hostname
            .clone()
            .unwrap_or_else(|| view.container.id.short().to_owned()),
        domainname: spec.domainname.clone().unwrap_or_default(),
        user: spec.user.clone().unwrap_or(defaults.user),
        attach_stdin: requested.attach_stdin,
        attach_stdout: requested.attach_stdout,
        attach_stderr: requested.attach_stderr,
        network_disabled: requested.network_disabled,
        exposed_ports: exposed_ports(view)
            .into_iter()
            .map(|port| (port, Empty {}))
            .collect(),
        tty: spec.tty,
        open_stdin: spec.stdin_open,
        stdin_once: spec.stdin_once,
        env: Some(environment(
            &defaults.env,
            &own_environment,
            requested.env.as_deref(),
        )),
        cmd: command.cloned().map(CommandLine),
        healthcheck: spec
            .healthcheck
            .as_ref()
            .or(defaults.healthcheck.as_ref())
            .map(health_config),
        image: spec.image.clone(),
        volumes: Some(volumes).filter(|volumes| !volumes.is_empty()),
        working_dir: spec.working_dir.clone().unwrap_or(defaults.working_dir),
        entrypoint: entrypoint.cloned().map(CommandLine),
        mac_address: requested.mac_address,
        on_build: None,
        labels: Some(view.labels.clone()),
        stop_signal: spec
            .stop_signal
            .clone()
            .or(defaults.stop_signal)
            .unwrap_or_default(),
        stop_timeout: spec
            .stop_grace
            .and_then(|grace| i64::try_from(grace.as_secs()).ok()),
        shell: None,
    }
}

/// Returns the container's environment: the requested variables in order, then the container's
/// other variables, then the image's variables that the container does not override.
fn environment(
    image: &[String],
    own: &BTreeMap<String, Option<String>>,
    requested: Option<&[String]>,
) -> Vec<String> {
    let name = |line: &str| line.split('=').next().unwrap_or_default().to_owned();
    let requested = requested.unwrap_or_default();
    let others = own
        .iter()
        .filter(|(key, _)| !requested.iter().any(|line| name(line) == **key))
        .map(|(key, value)| match value {
            Some(value) => format!("{key}={value}"),
            None => key.clone(),
        });
    let inherited = image
        .iter()
        .filter(|line| !own.contains_key(&name(line)))
        .cloned();
    requested
        .iter()
        .cloned()
        .chain(others)
        .chain(inherited)
        .collect()
}

pub fn health_config(check: &Healthcheck) -> HealthConfig {
    let nanos = |duration: Option<std::time::Duration>| {
        u64::try_from(duration.unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
    };
    let test = match &check.test {
        None => Vec::new(),
        Some(HealthTest::Disabled) => vec!["NONE".to_owned()],
        Some(HealthTest::Shell(line)) => vec!["CMD-SHELL".to_owned(), line.clone()],
        Some(HealthTest::Command(arguments)) => std::iter::once("CMD".to_owned())
            .chain(arguments.iter().cloned())
            .collect(),
    };
    HealthConfig {
        test,
        interval: nanos(check.interval),
        timeout: nanos(check.timeout),
        start_period: nanos(check.start_period),
        start_interval: nanos(check.start_interval),
        retries: check.retries.unwrap_or_default(),
    }
}

pub(super) fn mount_rows(view: &View<'_>) -> Vec<Mount> {
    let spec = container_spec(view);
    let paths = &view.details.volume_paths;
    let volume_path = |name: &str| paths.get(name).cloned().unwrap_or_default();
    let named = spec
        .mounts
        .iter()
        .chain(&view.details.borrowed_mounts)
        .filter_map(|mount| mounts::row(mount, &volume_path))
        .map(|row| {
            match view
                .state
                .volumes
                .get(&row.name)
                .and_then(|it| it.spec.plugin())
            {
                Some(plugin) => Mount {
                    driver: plugin.into(),
                    ..row
                },
                None => row,
            }
        });
    let anonymous = view
        .details
        .anonymous_volumes
        .iter()
        .map(|(target, name)| Mount {
            kind: "volume".into(),
            name: name.clone(),
            source: volume_path(name),
            destination: target.clone(),
            driver: "local".into(),
            is_writable: true,
            ..Mount::default()
        });
    // `--tmpfs` mounts appear only in `HostConfig.Tmpfs`.
    let requested = create_request(view).map_or_else(Vec::new, |body| body.host_config.mounts);
    let tmpfs = requested.iter().filter(|mount| mount.r#type == "tmpfs");
    let tmpfs = tmpfs.map(|mount| Mount {
        kind: "tmpfs".into(),
        destination: mount.target.clone(),
        is_writable: !mount.read_only,
        ..Mount::default()
    });
    (named.chain(anonymous).chain(tmpfs)).collect()
}
