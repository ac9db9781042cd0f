//! Runs the node's code for the commands `agent` and `ui`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::daemon::{
    self, DaemonConfig, ExitReason, GenericResources, KeptSockets, RunError, rootless,
};
use futures::FutureExt as _;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use wharfie_api::ui::{Connection, Gateway};
use wharfie_client::Client;
use wharfie_client::node::DATA_ROOT_IN_USE;
use wharfie_cluster::acme::AcmeConfig;
use wharfie_cluster::advertise::AddressOptions;
use wharfie_commands::{CliError, Daemon, DaemonFuture, DaemonOptions};
use wharfie_distribution::image_policy::check_keys;
use wharfie_distribution::registry;
use wharfie_model::http_route::ChallengeKind;
use wharfie_output as output;
use wharfie_sys::host_network;

pub(crate) struct LinuxDaemon;

impl Daemon for LinuxDaemon {
    fn is_available(&self) -> bool {
        true
    }

    fn enter_namespaces(&self, exec_root: &Path) -> Result<(), CliError> {
        Ok(rootless::enter(exec_root)?)
    }

    fn validate(&self, options: DaemonOptions) -> Result<(), CliError> {
        if let Some(filter) = &options.settings.log_level {
            daemon::log::parse_filter(filter)?;
        }
        let config = config(options)?;
        wharfie_api::socket_group(config.group.as_deref())?;
        AddressOptions::parse(
            config.listen_addr.as_deref(),
            config.advertise_addr.as_deref(),
        )?;
        for remote in &config.remote {
            remote.files.check()?;
        }
        check_keys(&config.image_policy)?;
        config.acme.check_files()?;
        if let Some(registry) = &config.registry {
            registry::check(registry)?;
        }
        if let Some(ui) = &config.ui {
            wharfie_api::ui::check_files(ui)?;
        }
        Ok(())
    }

    fn run(&self, options: DaemonOptions) -> DaemonFuture<'_> {
        Box::pin(run(options))
    }

    fn stop_containers(&self, mut options: DaemonOptions, grace: Duration) -> DaemonFuture<'_> {
        // Stopping needs neither setting, and an error in them may be the reason for the stop.
        options.settings.userns_remap = None;
        options.settings.generic_resources.clear();
        Box::pin(async move { Ok(daemon::stop_containers(&config(options)?, grace).await?) })
    }

    fn serve_ui(&self, listener: TcpListener, client: Client) -> DaemonFuture<'_> {
        Box::pin(serve_ui(listener, client))
    }
}

async fn run(options: DaemonOptions) -> Result<(), CliError> {
    let overridden = options.overridden.clone();
    let log_level = options.settings.log_level.clone();
    let log_format = options.settings.log_format.unwrap_or_default();
    let config = config(options)?;
    let log_level = log_level.as_deref().unwrap_or("info");
    daemon::log::start(log_level, log_format, &config.data_root)?;
    for name in overridden {
        output::note(format!(
            "warning: --{name} overrides the value in the settings file"
        ));
    }
    let shutdown = CancellationToken::new();
    tokio::spawn(stop_on_signal(shutdown.clone()));
    match daemon::run(config, shutdown).await {
        Ok(ExitReason::Stopped) => Ok(()),
        Ok(ExitReason::Restart(sockets)) => Err(restart(sockets)),
        Err(error @ RunError::InUse { .. }) => Err(CliError::from(error).code(DATA_ROOT_IN_USE)),
        Err(error) => Err(error.into()),
    }
}

fn config(options: DaemonOptions) -> Result<DaemonConfig, CliError> {
    let settings = options.settings;
    let resources = GenericResources::parse(settings.generic_resources.iter().map(String::as_str))?;
    let mut defaults = settings.containers;
    if let Some(owner) = &settings.userns_remap {
        let remap = daemon::user_remap(owner, &options.data_root, &options.exec_root);
        defaults.user_remap = Some(remap?);
    }
    Ok(DaemonConfig {
        listen: options.sockets,
        remote: options.remote,
        data_root: options.data_root,
        exec_root: options.exec_root,
        pidfile: options.pidfile,
        listen_addr: options.listen_addr,
        advertise_addr: options.advertise_addr,
        removed_stacks: options.removed_stacks,
        group: settings.group,
        insecure_registries: settings.insecure_registries,
        image_policy: settings.image_policy,
        registry: settings.registry,
        registry_mirrors: settings.registry_mirrors,
        acme: AcmeConfig {
            directory: settings.acme.get("directory").cloned(),
            ca: settings.acme.get("ca").map(PathBuf::from),
            email: settings.acme.get("email").cloned(),
            challenge: settings
                .acme
                .get("challenge")
                .map(|kind| match kind.as_str() {
                    "tls-alpn-01" => ChallengeKind::TlsAlpn,
                    "dns-01" => ChallengeKind::Dns,
                    _ => ChallengeKind::Http,
                }),
            dns: settings.acme_dns,
        },
        address_pools: settings.address_pools,
        metrics: settings.metrics,
        readiness: settings.readiness,
        trusted_proxies: settings.trusted_proxies,
        webhooks: settings.webhooks,
        mtu: settings.mtu,
        defaults,
        labels: settings.labels,
        generic_resources: resources,
        backup: settings.backup,
        image_gc: settings.image_gc,
        ui: settings.ui,
        read_only_socket: settings.read_only_socket,
    })
}

/// Re-executes this program with the same arguments. Returns only on failure.
fn restart(sockets: KeptSockets) -> CliError {
    use std::os::unix::process::CommandExt as _;

    // The running executable, even if it has since been replaced on disk.
    let mut command = std::process::Command::new("/proc/self/exe");
    command.args(std::env::args_os().skip(1));
    sockets.pass_on(&mut command);
    command.envs(host_network::environment());
    // The new process has the namespace of the thread that executes it.
    CliError::from(host_network::call(move || command.exec()))
}

/// Stops the node on SIGTERM or Ctrl-C. Its containers keep running.
async fn stop_on_signal(shutdown: CancellationToken) {
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        return;
    };
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    shutdown.cancel();
}

async fn serve_ui(listener: TcpListener, client: Client) -> Result<(), CliError> {
    let port = listener.local_addr()?.port();
    let connect = move || {
        let client = client.clone();
        let connect = async move {
            let connection = client.open().await.map_err(std::io::Error::other)?;
            Ok(Box::new(connection) as Box<dyn Connection>)
        };
        connect.boxed()
    };
    let (gateway, token) = Gateway::for_one_login(port, Box::new(connect));
    output::line(format!("http://127.0.0.1:{port}/ui#token={token}"));
    output::note(
        "Open this link in a browser on this machine. It is valid for one login, until you press Ctrl-C.",
    );
    gateway.serve(listener, CancellationToken::new()).await;
    Ok(())
}
