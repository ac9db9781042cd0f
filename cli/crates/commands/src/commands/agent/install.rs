//! `agent install`, `agent uninstall`: manage the daemon as a systemd service.
//!
//! ```text
//! group ─► unit ─► daemon-reload, enable ─► stop a node that a command started ─► start
//! ```
//!
//! Every step is idempotent. Containers keep running, since they outlive the daemon. The Debian
//! package ships the same unit, so the packaged binary does not write one.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Group, Pid, geteuid};
use wharfie_output as output;
use wharfie_sys::proc::process::ProcessStat;

use crate::commands::CommandResult;
use crate::error::CliError;
use crate::settings::{NodePaths, SOCKET};
use crate::systemd::{
    PACKAGE_UNIT_PATH, SERVICE, UNIT_PATH, has_systemd, is_installed, main_pid, run, systemctl,
};

/// The unit as shipped in the Debian package (`cli/debian/build.sh`), and the path of its program.
const UNIT: &str = include_str!("wharfie.service");
const PACKAGE_PROGRAM: &str = "/usr/bin/wharfie";
/// Group whose members may use the socket.
const GROUP: &str = "wharfie";
/// Timeout for stopping a node. A node stops within seconds, regardless of its containers.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Install the daemon as a systemd service that starts at boot and restarts when it exits
#[derive(Debug, clap::Args)]
pub(crate) struct Install {
    /// Print the unit file and exit
    #[arg(long)]
    print: bool,
}

/// Uninstall the systemd service; containers keep running, and data is kept
#[derive(Debug, clap::Args)]
pub(crate) struct Uninstall {}

impl Install {
    pub(crate) fn run(&self) -> CommandResult {
        let program = std::env::current_exe().map_err(CliError::from)?;
        let unit = unit_text(&program)?;
        if self.print {
            output::result(unit);
            return Ok(ExitCode::SUCCESS);
        }
        require_systemd_and_root()?;
        if !matches!(Group::from_name(GROUP), Ok(Some(_))) {
            run("groupadd", &["--system", GROUP])?;
        }
        let is_packaged = program == Path::new(PACKAGE_PROGRAM)
            && Path::new(PACKAGE_UNIT_PATH).exists()
            && !Path::new(UNIT_PATH).exists();
        let is_changed = !is_packaged && fs::read_to_string(UNIT_PATH).ok().as_ref() != Some(&unit);
        if is_changed {
            replace(Path::new(UNIT_PATH), &unit)
                .map_err(|error| CliError::new(format!("cannot write {UNIT_PATH}: {error}")))?;
            systemctl(&["daemon-reload"])?;
        }
        systemctl(&["--quiet", "enable", SERVICE])?;
        let service_pid = main_pid();
        let paths = NodePaths::system();
        let node = listening_node(&paths.exec_root.join(SOCKET));
        if let Some(node) = node.filter(|node| Some(*node) != service_pid) {
            stop_node(node)?;
        }
        systemctl(&[if is_changed { "restart" } else { "start" }, SERVICE])?;
        output::line(format!(
            "The daemon runs as the systemd service `wharfie`, configured by {}.\nMembers of the group `{GROUP}` can use it, which grants them root privileges: usermod -aG {GROUP} USER",
            paths.settings.display()
        ));
        Ok(ExitCode::SUCCESS)
    }
}

impl Uninstall {
    pub(crate) fn run(&self) -> CommandResult {
        require_systemd_and_root()?;
        if !is_installed() {
            output::line("The service is not installed.");
            return Ok(ExitCode::SUCCESS);
        }
        systemctl(&["--quiet", "disable", "--now", SERVICE])?;
        match fs::remove_file(UNIT_PATH) {
            // The unit belongs to the package and is removed with it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            removed => removed
                .map_err(|error| CliError::new(format!("cannot remove {UNIT_PATH}: {error}")))?,
        }
        systemctl(&["daemon-reload"])?;
        output::line(
            "The service is uninstalled. Containers keep running; the next command that needs a node starts one.",
        );
        Ok(ExitCode::SUCCESS)
    }
}

/// Stops the daemon that listens on the socket and waits for it to exit. Does nothing if there is
/// none.
pub(super) fn stop_daemon(socket: &Path) -> Result<(), CliError> {
    let Some(node) = listening_node(socket) else {
        return Ok(());
    };
    if main_pid() == Some(node) {
        // Otherwise systemd would start it again.
        return systemctl(&["stop", SERVICE]);
    }
    stop_node(node)
}

fn require_systemd_and_root() -> Result<(), CliError> {
    if !has_systemd() {
        return Err(CliError::new("systemd is not running on this host").hint(
            "Run `wharfie agent` under this host's service manager. To stop the node, terminate only that process.",
        ));
    }
    if !geteuid().is_root() {
        let error = CliError::new("installing a service requires root");
        return Err(error.hint("docs/how-to/rootless.md has a unit for `systemctl --user`."));
    }
    Ok(())
}

/// Returns the contents of the unit file.
///
/// Source: systemd.service(5), systemd.exec(5), systemd.kill(5), systemd.resource-control(5).
fn unit_text(program: &Path) -> Result<String, CliError> {
    let program = program
        .to_str()
        .filter(|path| !path.chars().any(char::is_control));
    let program =
        program.ok_or_else(|| CliError::new("the path of this program is not valid UTF-8"))?;
    // Escape `%` and `$`, which are special in a unit, and `\` and `"`, which are special inside
    // quotes.
    let quoted = program
        .replace('\\', r"\\")
        .replace('"', "\\\"")
        .replace('%', "%%")
        .replace('$', "$$");
    Ok(UNIT.replace(&format!("{PACKAGE_PROGRAM} "), &format!("\"{quoted}\" ")))
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension("new");
    let mut file = fs::File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)
}

/// Returns the process that listens on the socket.
fn listening_node(socket: &Path) -> Option<Pid> {
    let stream = std::os::unix::net::UnixStream::connect(socket).ok()?;
    stream.set_nonblocking(true).ok()?;
    let credentials = tokio::net::UnixStream::from_std(stream).ok()?.peer_cred();
    Some(Pid::from_raw(credentials.ok()?.pid()?))
}

/// Returns whether the process is running. A zombie (exited, but not yet reaped by its parent) is
/// not.
fn is_running(process: Pid) -> bool {
    ProcessStat::of(process.as_raw().cast_unsigned()).is_ok_and(|stat| !stat.is_zombie)
}

/// Stops a node that was started by a command. Its containers keep running.
fn stop_node(node: Pid) -> Result<(), CliError> {
    let failed = |cause: String| {
        CliError::new(format!(
            "cannot stop the running node (process {node}): {cause}"
        ))
    };
    kill(node, Signal::SIGTERM).map_err(|error| failed(error.to_string()))?;
    let started = Instant::now();
    while is_running(node) {
        if started.elapsed() > STOP_TIMEOUT {
            return Err(failed(format!(
                "it is still running after {} seconds",
                STOP_TIMEOUT.as_secs()
            )));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_leaves_containers_alone_and_quotes_the_program() {
        let text = unit_text(Path::new("/opt/my tools/50%$/wharfie")).unwrap();
        assert!(
            text.contains("\nExecStart=\"/opt/my tools/50%%$$/wharfie\" agent\n"),
            "{text}"
        );
        let stop = "\nExecStop=\"/opt/my tools/50%%$$/wharfie\" agent pre-stop\n";
        assert!(text.contains(stop), "{text}");
        assert!(text.contains("\nKillMode=process\n"), "{text}");
        assert!(unit_text(Path::new("/opt/a\nb")).is_err());
    }
}
