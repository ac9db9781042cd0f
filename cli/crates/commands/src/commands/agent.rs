//! `agent`: runs the node daemon in the foreground, installs it as a systemd service ([`install`]), or stops it ([`stop`]).
//!
//! Options override the settings file.

mod install;
mod pre_stop;
mod stop;

use std::path::PathBuf;
use std::process::ExitCode;

use wharfie_client::{Endpoint, TLS_PORT, with_port};
use wharfie_compose::settings::{LogFormat, NodeSettings};
use wharfie_output as output;
use wharfie_sys::tls_files::RemoteAddress;

use super::CommandResult;
use crate::daemon::{Daemon, DaemonOptions};
use crate::error::CliError;
use crate::project::Context;
use crate::settings::{self, NodePaths, SOCKET};
use crate::tls::TlsArgs;

/// Run the daemon in the foreground
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    /// Daemon configuration file, using the same keys as Docker's daemon.json [default:
    /// /etc/wharfie/agent.yaml]
    #[arg(long, value_name = "PATH")]
    config_file: Option<PathBuf>,
    /// Validate daemon configuration and exit
    #[arg(long)]
    validate: bool,
    /// Root directory of persistent state [default: /var/lib/wharfie]
    #[arg(long, value_name = "PATH", env = "WHARFIE_DATA_ROOT", hide_env = true)]
    pub(crate) data_root: Option<PathBuf>,
    /// Root directory for sockets and execution state files [default: /run/wharfie]
    #[arg(long, value_name = "PATH", env = "WHARFIE_EXEC_ROOT", hide_env = true)]
    pub(crate) exec_root: Option<PathBuf>,
    /// Daemon socket to listen on; may be repeated [default: unix://EXEC_ROOT/wharfie.sock]
    #[arg(short = 'H', long = "host", value_name = "ADDRESS")]
    pub(crate) hosts: Vec<Endpoint>,
    #[command(flatten)]
    pub(crate) tls: TlsArgs,
    /// Path to use for daemon PID file
    #[arg(long, value_name = "PATH")]
    pub(crate) pidfile: Option<PathBuf>,
    /// Address to listen on for other nodes; overrides the address given to `cluster init` or
    /// `join`
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) listen_addr: Option<String>,
    /// Advertised address; overrides the address given to `cluster init` or `join`
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) advertise_addr: Option<String>,
    /// Remove a stack that keeps the managers from running, except for its volumes; may be repeated
    #[arg(long = "remove-stack", value_name = "STACK")]
    pub(crate) removed_stacks: Vec<String>,
    /// Enable insecure registry communication with HOST or HOST:PORT; may be repeated
    #[arg(long = "insecure-registry", value_name = "REGISTRY")]
    pub(crate) insecure_registries: Vec<String>,
    /// Set a node label for use in `engine.labels.KEY` constraints; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_label)]
    pub(crate) labels: Vec<(String, String)>,
    /// Advertise a user-defined resource: a count (`gpu=2`) or names (`gpu=UUID1,gpu=UUID2`); may be repeated
    #[arg(long = "node-generic-resource", value_name = "KIND=COUNT|NAME")]
    pub(crate) generic_resources: Vec<String>,
    /// Set the logging level, globally or per module: error, warn, info, debug or trace [default:
    /// info]
    #[arg(long, value_name = "FILTER")]
    pub(crate) log_level: Option<String>,
    /// Set the logging format: text or json [default: text]
    #[arg(long, value_name = "FORMAT", value_parser = parse_log_format)]
    pub(crate) log_format: Option<LogFormat>,
    /// Detach from the terminal and the session of the command that started the node
    #[arg(long, hide = true)]
    pub(crate) detached: bool,
}

fn parse_log_format(name: &str) -> Result<LogFormat, &'static str> {
    LogFormat::named(name).ok_or("expected `text` or `json`")
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    Install(install::Install),
    Uninstall(install::Uninstall),
    Stop(stop::Stop),
    /// Stop containers in order if the host is shutting down; used by `ExecStop=` in the systemd
    /// unit
    #[command(hide = true)]
    PreStop,
}

impl Args {
    /// Enters the namespaces of the user's node when running rootless. Must be called before any
    /// thread is spawned.
    pub(crate) fn enter_namespaces(&self, daemon: &dyn Daemon) -> Result<(), CliError> {
        let needs_them = match &self.action {
            Some(Action::Stop(stop)) => stop.containers,
            Some(Action::Install(_) | Action::Uninstall(_) | Action::PreStop) => false,
            None => !self.validate,
        };
        let paths = NodePaths::own();
        if !needs_them || !paths.is_rootless {
            return Ok(());
        }
        let settings = settings::peek(self.config_file.as_ref().unwrap_or(&paths.settings));
        daemon.enter_namespaces(&self.exec_root(&settings))
    }

    fn exec_root(&self, settings: &NodeSettings) -> PathBuf {
        let chosen = self.exec_root.as_ref().or(settings.exec_root.as_ref());
        chosen.unwrap_or(&NodePaths::own().exec_root).clone()
    }

    pub(crate) async fn run(mut self, context: &Context, daemon: &dyn Daemon) -> CommandResult {
        match self.action.take() {
            Some(Action::Install(install)) => {
                context.unless_dry_run("install and start the systemd service `wharfie`")?;
                return install.run();
            }
            Some(Action::Uninstall(uninstall)) => {
                context.unless_dry_run("stop and uninstall the systemd service `wharfie`")?;
                return uninstall.run();
            }
            Some(Action::Stop(stop)) => {
                let settings = settings::load(self.config_file.as_deref())?;
                return stop.run(context, daemon, self.options(settings)?).await;
            }
            Some(Action::PreStop) => {
                context.unless_dry_run("stop the containers if the host is shutting down")?;
                let settings = settings::load(self.config_file.as_deref())?;
                let (sockets, _) = self.listen(&settings)?;
                return pre_stop::run(&sockets).await;
            }
            None => {}
        }
        if !self.validate {
            context.unless_dry_run("start the daemon")?;
        }
        if self.detached {
            // Fails for a session leader, which already has its own session.
            let _ = nix::unistd::setsid();
        }
        let settings = settings::load(self.config_file.as_deref())?;
        if NodePaths::own().is_rootless {
            refuse_settings_for_root(&settings)?;
        }
        if self.validate {
            daemon.validate(self.options(settings)?)?;
            output::line("configuration OK");
        } else {
            daemon.run(self.options(settings)?).await?;
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the options that are set both on the command line and in the settings file. Lists
    /// are merged rather than overridden.
    fn overridden_settings(&self, settings: &NodeSettings) -> Vec<&'static str> {
        let given_twice = [
            (
                "data-root",
                self.data_root.is_some() && settings.data_root.is_some(),
            ),
            (
                "exec-root",
                self.exec_root.is_some() && settings.exec_root.is_some(),
            ),
            (
                "label",
                (self.labels.iter()).any(|(key, _)| settings.labels.contains_key(key)),
            ),
            ("host", !self.hosts.is_empty() && !settings.hosts.is_empty()),
            (
                "log-format",
                self.log_format.is_some() && settings.log_format.is_some(),
            ),
            (
                "log-level",
                self.log_level.is_some() && settings.log_level.is_some(),
            ),
        ];
        given_twice
            .into_iter()
            .filter_map(|(name, is_twice)| is_twice.then_some(name))
            .collect()
    }

    /// Applies the options to the settings.
    fn options(self, mut settings: NodeSettings) -> Result<DaemonOptions, CliError> {
        let (sockets, remote) = self.listen(&settings)?;
        let overridden = self.overridden_settings(&settings);
        let exec_root = self.exec_root(&settings);
        let data_root = self.data_root.or(settings.data_root.take());
        settings.generic_resources.extend(self.generic_resources);
        settings
            .insecure_registries
            .extend(self.insecure_registries);
        settings.labels.extend(self.labels);
        settings.log_level = self.log_level.or(settings.log_level);
        settings.log_format = self.log_format.or(settings.log_format);
        Ok(DaemonOptions {
            settings,
            sockets,
            remote,
            data_root: data_root.unwrap_or_else(|| NodePaths::own().data_root.clone()),
            exec_root,
            pidfile: self.pidfile,
            listen_addr: self.listen_addr,
            advertise_addr: self.advertise_addr,
            removed_stacks: self.removed_stacks,
            overridden,
        })
    }

    /// Returns the sockets and TCP addresses to listen on, from the options or the settings file.
    /// If they include no socket, adds the default socket where commands look for a node.
    /// `exec-root` in the settings file does not move that socket, because commands do not read it.
    fn listen(
        &self,
        settings: &NodeSettings,
    ) -> Result<(Vec<PathBuf>, Vec<RemoteAddress>), CliError> {
        let configured: Vec<Endpoint> = settings
            .hosts
            .iter()
            .map(|host| host.parse::<Endpoint>())
            .collect::<Result<_, _>>()?;
        let hosts = if self.hosts.is_empty() {
            configured
        } else {
            self.hosts.clone()
        };
        let tls = self.tls(settings);
        let (mut sockets, mut remote) = (Vec::new(), Vec::new());
        for host in hosts {
            match host {
                Endpoint::Unix(path) if sockets.contains(&path) => {}
                Endpoint::Unix(path) => sockets.push(path),
                Endpoint::Tcp(address) | Endpoint::Tls { address, .. } if tls.tlsverify => {
                    remote.push(RemoteAddress {
                        address: with_port(&address, TLS_PORT),
                        files: tls.files(),
                    });
                }
                Endpoint::Tcp(_) | Endpoint::Tls { .. } => {
                    return Err(CliError::new(
                        "listening on TCP requires client certificates",
                    )
                    .hint("Access to the API is root access: add `--tlsverify` with `--tlscacert`, `--tlscert` and `--tlskey`, or use ssh."));
                }
                Endpoint::Https { .. } => {
                    return Err(CliError::new("a node cannot listen on an https address")
                        .hint("Clients with a token connect to the address in the `ui` setting."));
                }
                Endpoint::Ssh(_) => {
                    return Err(CliError::new("a node cannot listen on an ssh address").hint(
                        "Clients can connect with `-H ssh://USER@HOST`, which needs no configuration on the node.",
                    ));
                }
            }
        }
        if sockets.is_empty() {
            let root = self
                .exec_root
                .as_ref()
                .unwrap_or(&NodePaths::own().exec_root);
            sockets.push(root.join(SOCKET));
        }
        Ok((sockets, remote))
    }

    /// Returns the TLS options, with unset values taken from the settings file.
    fn tls(&self, settings: &NodeSettings) -> TlsArgs {
        let or =
            |own: &Option<PathBuf>, other: &Option<PathBuf>| own.clone().or_else(|| other.clone());
        TlsArgs {
            tlsverify: self.tls.tlsverify || settings.tls_verify,
            tlscacert: or(&self.tls.tlscacert, &settings.tls_ca),
            tlscert: or(&self.tls.tlscert, &settings.tls_certificate),
            tlskey: or(&self.tls.tlskey, &settings.tls_key),
        }
    }
}

fn refuse_settings_for_root(settings: &NodeSettings) -> Result<(), CliError> {
    let (name, reason) = if settings.userns_remap.is_some() {
        (
            "userns-remap",
            "root in a rootless container is already mapped to this user",
        )
    } else if settings.group.is_some() {
        (
            "group",
            "only the owner of a rootless node can use its socket",
        )
    } else {
        return Ok(());
    };
    let error = CliError::new(format!(
        "the setting `{name}` needs a node that runs as root"
    ));
    Err(error.hint(format!("Remove it: {reason}.")))
}

/// Parses `KEY=VALUE`.
fn parse_label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}
