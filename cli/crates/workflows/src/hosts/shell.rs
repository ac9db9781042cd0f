//! Runs shell commands on a host with ssh(1), and so with the user's configuration, keys and agent.
//!
//! Commands reach `sh` on its standard input, so the user's login shell never parses them. They may
//! call the functions in `host.sh`.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::process::Child;
use wharfie_client::SshAddress;

use crate::error::CliError;

const FUNCTIONS: &str = include_str!("host.sh");
/// Longer than all timeouts in `host.sh` together, and enough to type a password.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// The exit codes with which ssh(1) reports its own errors, and timeout(1) that the time is up.
const SSH_FAILED: i32 = 255;
const TIMED_OUT: i32 = 124;

/// The `KEY=VALUE` lines that a command has printed.
pub(super) type Values = BTreeMap<String, String>;

/// How commands are run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Privilege {
    /// As the user who logs in.
    Login,
    Sudo,
}

pub(super) struct Shell {
    pub(super) address: SshAddress,
    pub(super) privilege: Privilege,
}

impl Shell {
    pub(super) async fn run(&self, command: &str) -> Result<Values, CliError> {
        let script = format!("{FUNCTIONS}\n{{ {command}\n}} </dev/null\n");
        let finished = self.feed("sh -s", script.as_bytes());
        let Ok(output) = tokio::time::timeout(COMMAND_TIMEOUT, finished).await else {
            let seconds = COMMAND_TIMEOUT.as_secs();
            return Err(CliError::new(format!("no response within {seconds} s")));
        };
        Ok(values(&output?))
    }

    /// Runs a command after all earlier ones of this kind have ended on the host.
    pub(super) async fn run_in_turn(&self, command: &str) -> Result<(), CliError> {
        self.run(&format!("in_turn {}", quote(command)))
            .await
            .map(drop)
    }

    /// Writes a file. This takes as long as the link needs.
    pub(super) async fn upload(&self, path: &str, content: &[u8]) -> Result<(), CliError> {
        // Whoever could open the file before its mode is set could change it later.
        let command = format!("umask 077; rm -f {0}; cat >{0}", quote(path));
        let command = format!("sh -c {}", quote(&command));
        self.feed(&command, content).await.map(drop)
    }

    /// Starts a command with all three standard streams piped.
    pub(super) fn spawn(&self, command: &str) -> Result<Child, CliError> {
        let prefix = match self.privilege {
            Privilege::Login => "",
            Privilege::Sudo => "sudo -n ",
        };
        // A terminal, which `RequestTTY` may ask for, would alter the bytes.
        let options = [
            "-T",
            "-o",
            "ConnectTimeout=30",
            "-o",
            "ServerAliveInterval=15",
        ];
        let mut ssh = self.address.command(&options);
        ssh.arg(format!("{prefix}{command}"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        ssh.spawn().map_err(|error| {
            let error = CliError::from(error).context("cannot run ssh");
            error.hint("Install the OpenSSH client.")
        })
    }

    /// Makes the next command log in again, which is when a user's groups take effect.
    pub(super) async fn log_out(&self) {
        // This fails if no login is being shared, which is just as good.
        let _ = self.address.command(&["-O", "stop"]).output().await;
    }

    /// Waits for a command from [`Self::spawn`], and returns the rest of its output.
    pub(super) async fn finish(&self, child: Child) -> Result<String, CliError> {
        let output = child.wait_with_output().await?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let stderr = stderr.trim().trim_start_matches("error: ");
        Err(match output.status.code() {
            Some(SSH_FAILED) if stderr.is_empty() => CliError::new("the ssh connection was lost"),
            Some(SSH_FAILED) => CliError::new(format!("ssh failed: {stderr}")).hint(format!(
                "Check that `ssh ssh://{} true` works.",
                self.address
            )),
            Some(TIMED_OUT) => CliError::new(format!("timed out\n{stderr}").trim_end()),
            _ if stderr.is_empty() => CliError::new(output.status.to_string()),
            _ => CliError::new(stderr),
        })
    }

    async fn feed(&self, command: &str, input: &[u8]) -> Result<String, CliError> {
        let mut child = self.spawn(command)?;
        let stdin = child.stdin.take();
        let write = async move {
            match stdin {
                Some(mut stdin) => stdin.write_all(input).await,
                None => Ok(()),
            }
        };
        let (written, output) = tokio::join!(write, self.finish(child));
        // The command's own error explains a broken pipe.
        let output = output?;
        written?;
        Ok(output)
    }
}

/// Quotes a word for a shell.
pub(super) fn quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/.-_".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

pub(super) fn values(output: &str) -> Values {
    let pairs = output.lines().filter_map(|line| line.split_once('='));
    (pairs.map(|(key, value)| (key.to_owned(), value.to_owned()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_quoted_word_unchanged() {
        for word in ["/usr/bin/a", "", "a b", "it's", "$(id) `id` \\ \"", "a\nb"] {
            let script = format!("printf '[%s]' {}", quote(word));
            let mut shell = std::process::Command::new("sh");
            let output = shell.args(["-c", &script]).output().unwrap();
            assert_eq!(output.stdout, format!("[{word}]").into_bytes());
        }
    }
}
