//! Options for the container's process: its environment, user, terminal and termination.

use std::path::PathBuf;

use clap::ValueEnum;
use wharfie_api_types::docker::config::{CommandLine, CreateBody};

use super::ClientEnv;
use super::text::{file_lines, to_map, variables};

#[derive(Debug, clap::Args)]
pub(super) struct ProcessOptions {
    /// Keep STDIN open even if not attached
    #[arg(short, long)]
    interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    pub(super) tty: bool,
    /// Attach to STDIN, STDOUT or STDERR; may be repeated
    #[arg(short, long, value_name = "STREAM", value_enum, ignore_case = true)]
    pub(super) attach: Vec<AttachedStream>,
    /// Set environment variables; may be repeated
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    /// Read in a file of environment variables; may be repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Overwrite the default ENTRYPOINT of the image
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Username or UID (format: <name|uid>[:<group|gid>])
    #[arg(short, long)]
    user: Option<String>,
    /// Add additional groups to join; may be repeated
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
    /// Run an init inside the container that forwards signals and reaps processes
    #[arg(long)]
    init: bool,
    /// Set metadata on a container; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<String>,
    /// Read in a line delimited file of labels; may be repeated
    #[arg(long, value_name = "FILE")]
    label_file: Vec<PathBuf>,
    /// Add an annotation to the container (passed through to the OCI runtime); may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    annotation: Vec<String>,
    /// Signal to stop the container
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Timeout (in seconds) to stop a container
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    stop_timeout: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum AttachedStream {
    Stdin,
    Stdout,
    Stderr,
}

impl ProcessOptions {
    pub(super) fn apply(&self, body: &mut CreateBody, env: &ClientEnv<'_>) -> Result<(), String> {
        let is_attached = |stream: AttachedStream| self.attach.contains(&stream);
        let attaches_outputs = self.attach.is_empty();
        let config = &mut body.config;
        config.tty = self.tty;
        config.open_stdin = self.interactive;
        config.attach_stdin = self.interactive || is_attached(AttachedStream::Stdin);
        config.attach_stdout = attaches_outputs || is_attached(AttachedStream::Stdout);
        config.attach_stderr = attaches_outputs || is_attached(AttachedStream::Stderr);
        // EOF on the client's input closes the process's input.
        config.stdin_once = config.open_stdin && config.attach_stdin;
        config.env = non_empty(variables(&self.env_file, &self.env, env)?);
        config.entrypoint = self
            .entrypoint
            .clone()
            .map(|program| CommandLine(vec![program]));
        config.user = self.user.clone().unwrap_or_default();
        config.working_dir = self.workdir.clone().unwrap_or_default();
        config.stop_signal = self.stop_signal.clone().unwrap_or_default();
        config.stop_timeout = self.stop_timeout;
        let mut labels = file_lines(&self.label_file, env)?;
        // The Docker CLI drops a name without a value in a file, but not in `--label`.
        labels.retain(|line| line.contains('='));
        labels.extend(self.label.iter().cloned());
        if let Some(label) = labels.iter().find(|label| label.starts_with('=')) {
            return Err(format!("invalid label '{label}': empty name"));
        }
        config.labels = Some(to_map(&labels)).filter(|labels| !labels.is_empty());
        body.host_config.init = self.init.then_some(true);
        body.host_config.group_add = non_empty(self.group_add.clone());
        body.host_config.annotations = to_map(&self.annotation);
        Ok(())
    }
}

/// Returns `None` for an empty list, which Docker's clients omit.
pub(super) fn non_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    Some(list).filter(|list| !list.is_empty())
}
