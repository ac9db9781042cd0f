//! Finds and controls the systemd service of this host's node.

use std::path::Path;
use std::process::Command;

use nix::unistd::Pid;

use crate::error::CliError;

pub const SERVICE: &str = "wharfie.service";
pub const UNIT_PATH: &str = "/etc/systemd/system/wharfie.service";
/// The unit that the Debian package installs.
pub const PACKAGE_UNIT_PATH: &str = "/usr/lib/systemd/system/wharfie.service";

/// Returns whether systemd starts this host's node.
pub fn is_installed() -> bool {
    let units = [UNIT_PATH, PACKAGE_UNIT_PATH];
    has_systemd() && units.iter().any(|unit| Path::new(unit).exists())
}

/// Starts the service and waits until the node responds.
pub(crate) fn start() -> Result<(), CliError> {
    systemctl(&["start", SERVICE])
        .map_err(|failure| failure.hint("`journalctl -u wharfie` shows the log of the node."))
}

pub fn has_systemd() -> bool {
    // sd_booted(3)
    Path::new("/run/systemd/system").exists()
}

pub fn systemctl(arguments: &[&str]) -> Result<(), CliError> {
    run("systemctl", arguments)
}

pub fn run(program: &str, arguments: &[&str]) -> Result<(), CliError> {
    let command = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program)
        .args(arguments)
        .output()
        .map_err(|error| CliError::new(format!("cannot run `{command}`: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(CliError::new(format!(
        "`{command}` failed: {}",
        stderr.trim()
    )))
}

/// Returns the service's main process, if it is running.
pub fn main_pid() -> Option<Pid> {
    let output = Command::new("systemctl")
        .args(["show", "--property", "MainPID", "--value", SERVICE])
        .output()
        .ok()?;
    let pid: i32 = String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse()
        .ok()?;
    (pid > 0).then(|| Pid::from_raw(pid))
}
