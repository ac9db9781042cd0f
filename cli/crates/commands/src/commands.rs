//! The commands. Each has its own file, with its arguments (whose doc comments are the help text)
//! and its `run` function.

use clap::Subcommand;

use self::unsupported::Unsupported;
use crate::daemon::Daemon;
pub(crate) use crate::error::CommandResult;
use crate::project::{Context, Need};

pub(crate) mod agent;
mod alert;
mod attach;
mod audit;
mod build;
mod builder;
mod check;
mod cluster;
mod commit;
mod completion;
mod config;
mod container;
mod context;
mod cp;
mod create;
mod dashboard;
mod down;
mod env;
mod events;
mod exec;
mod export;
mod image;
mod image_build;
mod images;
mod ingress;
mod job;
mod join;
mod kill;
pub(crate) mod login;
mod logs;
mod ls;
mod migrate;
mod network;
mod node;
mod pause;
mod plan;
mod plugin;
mod port;
mod port_forward;
mod prune;
mod ps;
mod publish;
pub(crate) mod pull;
mod push;
mod rebalance;
mod repository;
pub(crate) mod resource;
mod restart;
mod rm;
mod rollback;
mod rollout;
mod run;
mod scale;
mod schema;
mod secret;
mod source;
mod start;
mod stats;
mod stop;
mod system;
mod token;
mod top;
mod ui;
pub(crate) mod unsupported;
mod up;
mod version;
mod volume;
mod volumes;
mod wait;
mod watch;
mod watcher;
mod why;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Up(up::Args),
    Down(down::Args),
    Ps(ps::Args),
    Logs(logs::Args),
    Exec(exec::Args),
    Run(run::Args),
    Attach(attach::Args),
    Cp(cp::Args),
    Create(create::Args),
    Start(start::Args),
    Stop(stop::Args),
    Restart(restart::Args),
    Kill(kill::Args),
    Pause(pause::Args),
    Unpause(pause::UnpauseArgs),
    Rm(rm::Args),
    Plan(plan::Args),
    Rollout(rollout::Args),
    Rollback(rollback::Args),
    Scale(scale::Args),
    Job(job::Args),
    Source(source::Args),
    Env(env::Args),
    Build(build::Args),
    Pull(pull::Args),
    Push(push::Args),
    Publish(publish::Args),
    Login(login::Args),
    Logout(login::LogoutArgs),
    #[command(alias = "convert")]
    Config(config::Args),
    Check(check::Args),
    Schema(schema::Args),
    Ls(ls::Args),
    Images(images::Args),
    Port(port::Args),
    PortForward(port_forward::Args),
    Top(top::Args),
    Stats(stats::Args),
    Watch(watch::Args),
    Wait(wait::Args),
    Why(why::Args),
    Alert(alert::Args),
    Events(events::Args),
    Audit(audit::Args),
    Dashboard(dashboard::Args),
    Ui(ui::Args),
    Token(token::Args),
    Export(export::Args),
    Commit(commit::Args),
    Image(image::Args),
    Builder(builder::Args),
    Container(container::Args),
    Context(context::Args),
    Ingress(ingress::Args),
    Plugin(plugin::Args),
    Repository(repository::Args),
    Volume(volume::Args),
    Volumes(volumes::Args),
    Network(network::Args),
    Secret(secret::Args),
    System(system::Args),
    Cluster(cluster::Args),
    Join(join::Args),
    Leave(join::LeaveArgs),
    Node(node::Args),
    Rebalance(rebalance::Args),
    Migrate(migrate::Args),
    Agent(agent::Args),
    Completion(completion::Args),
    /// Complete a command line for the `completion` scripts
    #[command(name = "__complete", hide = true)]
    Complete(completion::CompleteArgs),
    Version(version::Args),
    #[command(hide = true)]
    Swarm(unsupported::Args),
    #[command(hide = true)]
    Stack(unsupported::Args),
    #[command(hide = true)]
    Service(unsupported::Args),
}

impl Command {
    /// Returns how much the command depends on the variables that the cluster stores for the project. `publish` must not have them.
    fn need(&self) -> Option<Need> {
        Some(match self {
            Self::Up(args) if args.plan_file.is_some() => Need::ToSelect,
            Self::Build(args) if args.check || args.print => Need::ToShow,
            Self::Up(_)
            | Self::Create(_)
            | Self::Scale(_)
            | Self::Run(_)
            | Self::Plan(_)
            | Self::Build(_)
            | Self::Pull(_)
            | Self::Push(_)
            | Self::Watch(_) => Need::Required,
            Self::Config(_) | Self::Check(_) => Need::ToShow,
            Self::Down(_)
            | Self::Start(_)
            | Self::Stop(_)
            | Self::Restart(_)
            | Self::Kill(_)
            | Self::Rm(_) => Need::ToSelect,
            Self::Ps(_)
            | Self::Logs(_)
            | Self::Exec(_)
            | Self::Attach(_)
            | Self::Cp(_)
            | Self::Pause(_)
            | Self::Unpause(_)
            | Self::Rollout(_)
            | Self::Rollback(_)
            | Self::Job(_)
            | Self::Images(_)
            | Self::Port(_)
            | Self::PortForward(_)
            | Self::Top(_)
            | Self::Stats(_)
            | Self::Wait(_)
            | Self::Why(_)
            | Self::Events(_)
            | Self::Volumes(_)
            | Self::Export(_)
            | Self::Commit(_) => Need::ForNames,
            _ => return None,
        })
    }

    /// Runs the command. `command_line` describes all commands, for completion.
    pub(crate) async fn run(
        self,
        context: &Context,
        daemon: &dyn Daemon,
        command_line: fn() -> clap::Command,
    ) -> CommandResult {
        if let Some(need) = self.need() {
            context.ask_cluster(need).await?;
        }
        match self {
            Self::Up(args) => args.run(context).await,
            Self::Down(args) => args.run(context).await,
            Self::Ps(args) => args.run(context).await,
            Self::Logs(args) => args.run(context).await,
            Self::Exec(args) => args.run(context).await,
            Self::Run(args) => args.run(context).await,
            Self::Create(args) => args.run(context).await,
            Self::Start(args) => args.run(context).await,
            Self::Stop(args) => args.run(context).await,
            Self::Restart(args) => args.run(context).await,
            Self::Kill(args) => args.run(context).await,
            Self::Rm(args) => args.run(context).await,
            Self::Plan(args) => args.run(context).await,
            Self::Rollout(args) => args.run(context).await,
            Self::Rollback(args) => args.run(context).await,
            Self::Scale(args) => args.run(context).await,
            Self::Job(args) => args.run(context).await,
            Self::Source(args) => args.run(context).await,
            Self::Env(args) => args.run(context).await,
            Self::Pull(args) => args.run(context).await,
            Self::Config(args) => args.run(context).await,
            Self::Check(args) => args.run(context),
            Self::Schema(args) => args.run(),
            Self::Ls(args) => args.run(context).await,
            Self::Images(args) => args.run(context).await,
            Self::Port(args) => args.run(context).await,
            Self::PortForward(args) => args.run(context).await,
            Self::Top(args) => args.run(context).await,
            Self::Wait(args) => args.run(context).await,
            Self::Alert(args) => args.run(context).await,
            Self::Why(args) => args.run(context).await,
            Self::Events(args) => args.run(context).await,
            Self::Audit(args) => args.run(context).await,
            Self::Dashboard(args) => {
                context.unless_dry_run("open the dashboard")?;
                args.run(context).await
            }
            Self::Token(args) => args.run(context).await,
            Self::Ui(args) => args.run(context, daemon).await,
            Self::Image(args) => args.run(context).await,
            Self::Container(args) => args.run(context).await,
            Self::Context(args) => args.run(context),
            Self::Ingress(args) => args.run(context).await,
            Self::Plugin(args) => args.run(context).await,
            Self::Repository(args) => args.run(context).await,
            Self::Volume(args) => args.run(context).await,
            Self::Volumes(args) => args.run(context).await,
            Self::Network(args) => args.run(context).await,
            Self::Secret(args) => args.run(context).await,
            Self::System(args) => args.run(context).await,
            Self::Cluster(args) => args.run(context).await,
            Self::Join(args) => args.run(context).await,
            Self::Leave(args) => args.run(context).await,
            Self::Node(args) => args.run(context).await,
            Self::Rebalance(args) => args.run(context).await,
            Self::Migrate(args) => args.run(context).await,
            Self::Agent(args) => args.run(context, daemon).await,
            Self::Completion(args) => args.run(),
            Self::Complete(args) => args.run(command_line).await,
            Self::Version(args) => args.run(context).await,
            Self::Build(args) => args.run(context).await,
            Self::Builder(args) => args.run(context).await,
            Self::Push(args) => args.run(context).await,
            Self::Login(args) => args.run(context).await,
            Self::Logout(args) => args.run(context),
            Self::Publish(args) => args.run(context).await,
            Self::Watch(args) => args.run(context).await,
            Self::Commit(args) => args.run(context).await,
            Self::Swarm(args) => args.run(Unsupported::Swarm),
            Self::Stack(args) => args.run(Unsupported::Stack),
            Self::Service(args) => args.run(Unsupported::Service),
            Self::Pause(args) => args.run(context).await,
            Self::Unpause(args) => args.run(context).await,
            Self::Attach(args) => args.run(context).await,
            Self::Cp(args) => args.run(context).await,
            Self::Stats(args) => args.run(context).await,
            Self::Export(args) => args.run(context).await,
        }
    }
}
