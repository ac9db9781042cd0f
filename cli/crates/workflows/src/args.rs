//! Global options, which precede the command.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, FromArgMatches, ValueEnum};
use wharfie_client::Endpoint;

use crate::tls::TlsArgs;

/// Global options.
#[derive(Clone, Debug, clap::Args)]
pub struct Global {
    /// Compose configuration file, `-` for standard input, or a Git or oci:// URL; may be repeated
    #[arg(short, long = "file", value_name = "PATH")]
    pub files: Vec<PathBuf>,
    /// Project name
    #[arg(short, long, value_name = "NAME")]
    pub project_name: Option<String>,
    /// Specify a profile to enable; may be repeated
    #[arg(long = "profile", value_name = "NAME")]
    pub profiles: Vec<String>,
    /// Specify an alternate environment file; may be repeated
    #[arg(long = "env-file", value_name = "PATH")]
    pub(crate) env_files: Vec<PathBuf>,
    /// Specify an alternate working directory [default: the directory of the first Compose file]
    #[arg(long, value_name = "PATH")]
    pub(crate) project_directory: Option<PathBuf>,
    /// Include all resources, even those not used by services
    #[arg(long)]
    pub all_resources: bool,
    /// Control max parallelism of pulls, -1 for unlimited
    #[arg(
        long,
        value_name = "NUM",
        default_value = "-1",
        hide_default_value = true,
        allow_negative_numbers = true,
        env = "COMPOSE_PARALLEL_LIMIT",
        hide_env = true
    )]
    pub(crate) parallel: i32,
    /// Ignored with a warning: container names always use `-` as the separator
    #[arg(
        long,
        hide = true,
        env = "COMPOSE_COMPATIBILITY",
        value_parser = clap::builder::FalseyValueParser::new()
    )]
    pub compatibility: bool,
    /// Show what the command would change, without changing anything
    #[arg(long, global = true, display_order = 100)]
    pub dry_run: bool,
    /// Set type of progress output
    #[arg(
        long,
        value_enum,
        default_value = "auto",
        env = "COMPOSE_PROGRESS",
        hide_env = true
    )]
    pub progress: ProgressMode,
    /// Control when to print ANSI control characters
    #[arg(
        long,
        value_enum,
        default_value = "auto",
        env = "COMPOSE_ANSI",
        hide_env = true
    )]
    pub ansi: Ansi,
    /// Ignore the context that a Compose file names; used by Git sources, which have none
    #[arg(long, hide = true)]
    pub(crate) ignore_file_context: bool,
    /// Same as `--ansi never`
    #[arg(long, hide = true)]
    pub no_ansi: bool,
    /// Print each request sent to the node
    #[arg(long, hide = true)]
    pub verbose: bool,
    /// Allow `-f oci://…` and `publish` to access this registry without TLS; may be repeated
    #[arg(long = "insecure-registry", hide = true, value_name = "REGISTRY")]
    pub insecure_registries: Vec<String>,
    /// Name of the context to use [default: `WHARFIE_CONTEXT`, or the current context]
    #[arg(short, long, value_name = "CONTEXT")]
    pub context: Option<String>,
    /// Daemon socket to connect to [default: unix:///run/wharfie/wharfie.sock, started on demand]
    #[arg(
        short = 'H',
        long,
        value_name = "ADDRESS",
        env = "WHARFIE_HOST",
        hide_env_values = true
    )]
    pub host: Option<Endpoint>,
    #[command(flatten)]
    pub tls: TlsArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ProgressMode {
    // `tty` on a terminal, `plain` otherwise
    Auto,
    // A status display that is redrawn in place
    Tty,
    // One line per event
    Plain,
    // One JSON object per event
    Json,
    // BuildKit's JSON format for builds, otherwise the same as `json`
    #[value(name = "rawjson", hide = true)]
    RawJson,
    // No progress
    #[value(alias = "none")]
    Quiet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Ansi {
    Auto,
    Always,
    Never,
}

/// A name followed by a command line of at least `MIN` words. As in Docker, option parsing stops at
/// the name: `run IMAGE -v` passes `-v` to the container.
#[derive(Clone, Debug)]
pub struct NameAndCommand<const MIN: usize> {
    pub name: String,
    pub command: Vec<String>,
}

impl<const MIN: usize> NameAndCommand<MIN> {
    const ID: &'static str = "name_and_command";
}

impl<const MIN: usize> clap::Args for NameAndCommand<MIN> {
    fn augment_args(command: clap::Command) -> clap::Command {
        // A single argument, because clap would parse options between two arguments.
        let words = Arg::new(Self::ID)
            .required(true)
            .value_name("ARG")
            .num_args(MIN + 1..)
            .trailing_var_arg(true)
            // The usage string already lists its parts.
            .hide(true);
        command.arg(words)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        Self::augment_args(command)
    }
}

impl<const MIN: usize> FromArgMatches for NameAndCommand<MIN> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let words = matches.get_many::<String>(Self::ID).into_iter().flatten();
        let mut words = words.cloned();
        Ok(Self {
            name: words.next().unwrap_or_default(),
            command: words.collect(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
