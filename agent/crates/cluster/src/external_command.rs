//! Runs a program that the cluster's administrator has configured, with a time limit.

use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::time::timeout;

/// Runs the command, and kills its process group after `limit`.
///
/// # Errors
///
/// Returns the reason for the user, with the last line of the program's error output.
pub(crate) async fn run(mut command: Command, limit: Duration) -> Result<(), String> {
    let program = command
        .as_std()
        .get_program()
        .to_string_lossy()
        .into_owned();
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("cannot run {program}: {error}"))?;
    let group = child.id().map(|pid| Pid::from_raw(pid.cast_signed()));
    let Ok(output) = timeout(limit, child.wait_with_output()).await else {
        // Fails if all of its processes have just exited.
        let _ = group.map(|group| killpg(group, Signal::SIGKILL));
        return Err(format!(
            "it did not finish within {} seconds",
            limit.as_secs_f32()
        ));
    };
    let output = output.map_err(|error| error.to_string())?;
    match String::from_utf8_lossy(&output.stderr)
        .trim()
        .lines()
        .next_back()
    {
        _ if output.status.success() => Ok(()),
        Some(line) => Err(format!("{line:.200} ({})", output.status)),
        None => Err(output.status.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn shell(line: &str, limit: Duration) -> Result<(), String> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", line]);
        run(command, limit).await
    }

    #[tokio::test]
    async fn a_failure_has_the_last_error_line_or_the_time_limit() {
        let minute = Duration::from_secs(60);
        assert_eq!(shell("echo note >&2", minute).await, Ok(()));
        let failed = shell("echo one >&2; echo two >&2; exit 3", minute).await;
        assert_eq!(failed.unwrap_err(), "two (exit status: 3)");
        let slow = shell("sleep 600", Duration::from_millis(250)).await;
        assert_eq!(slow.unwrap_err(), "it did not finish within 0.25 seconds");
    }
}
