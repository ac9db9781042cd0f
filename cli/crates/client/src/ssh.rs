//! A connection to a remote node. As with the Docker CLI, ssh(1) runs `wharfie system dial-stdio`
//! on the remote host.
//!
//! ```text
//! command ─► ssh HOST wharfie system dial-stdio ══► socket of the remote node
//! ```
//!
//! The host controls who may log in, and the node needs no open port. Connections made within a
//! minute share one login through OpenSSH multiplexing (`ControlMaster`, ssh_config(5)).

mod session;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::PathBuf;

use tokio::process::Command;

pub(crate) use self::session::{Session, SshError};

/// A host that has gone silent is given up after 30 seconds.
const OPTIONS: [&str; 3] = [
    "ConnectTimeout=10",
    "ServerAliveInterval=10",
    "ServerAliveCountMax=3",
];

/// The address of a Unix socket holds 104 bytes on macOS. `/w-NN-TTTTTT`, the 40 digits of `%C` and
/// ssh's temporary suffix take 69 of them, and the terminator one.
const MAX_CONTROL_DIRECTORY_LEN: usize = 34;

/// An `ssh://USER@HOST:PORT` address. A missing user or port defaults to the user's ssh_config(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshAddress {
    /// `USER@HOST`
    destination: String,
    port: Option<u16>,
}

impl SshAddress {
    /// Parses the part after `ssh://`. Returns `None` if the address has a path or lacks a host.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.strip_suffix('/').unwrap_or(text);
        let (destination, port) = match text.rsplit_once(':') {
            Some((destination, port)) => (destination, Some(port.parse().ok()?)),
            None => (text, None),
        };
        let host = destination.rsplit('@').next().unwrap_or_default();
        // ssh(1) would interpret it as an option.
        let is_option = destination.starts_with('-') || host.starts_with('-');
        let is_plain = !destination.contains(|c: char| c == '/' || c.is_whitespace());
        (!host.is_empty() && !is_option && is_plain).then(|| Self {
            destination: destination.to_owned(),
            port,
        })
    }

    /// Returns the host's name or IP address.
    pub fn host(&self) -> &str {
        self.destination.rsplit('@').next().unwrap_or_default()
    }

    /// Returns ssh(1) with these options and this destination. Further arguments are the remote
    /// command.
    pub fn command(&self, options: &[&str]) -> Command {
        self.command_on_login(0, options)
    }

    /// Like [`Self::command`], on the shared login with this number.
    fn command_on_login(&self, login: usize, options: &[&str]) -> Command {
        let mut command = Command::new("ssh");
        // A terminal, which ssh_config(5) may request, would change the bytes. Of two values for an
        // option, ssh takes the first.
        command.arg("-T").args(options);
        for option in OPTIONS {
            command.args(["-o", option]);
        }
        if let Some(directory) = control_directory() {
            // `%C` is the same for two aliases of one account, although their keys may have different rights.
            let tag = BuildHasherDefault::<DefaultHasher>::new().hash_one(&self.destination) >> 40;
            command
                .args(["-o", "ControlMaster=auto", "-o", "ControlPersist=60", "-o"])
                .arg(format!("ControlPath={directory}/w-{login}-{tag:06x}%C"));
        }
        if let Some(port) = self.port {
            command.arg("-p").arg(port.to_string());
        }
        command.arg("--").arg(&self.destination);
        command
    }
}

/// Returns a directory private to this user, because write access to the control socket is
/// equivalent to a login. Returns `None` if ssh could not create its socket there, and would fail.
fn control_directory() -> Option<String> {
    let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let of_home = std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".ssh"));
    let directory = runtime.into_iter().chain(of_home).find(|it| it.is_dir())?;
    let text = directory.to_str()?;
    let is_plain = !text.contains(|c: char| c.is_whitespace() || "%\"'$".contains(c));
    (is_plain && text.len() <= MAX_CONTROL_DIRECTORY_LEN).then(|| text.to_owned())
}

impl std::fmt::Display for SshAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.destination)?;
        match self.port {
            Some(port) => write!(f, ":{port}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_and_rejects_options() {
        let check = |text: &str, expected: Option<&str>| {
            let address = SshAddress::parse(text).map(|address| address.to_string());
            assert_eq!(address.as_deref(), expected, "{text}");
        };
        check("host", Some("host"));
        check("ann@host:2222", Some("ann@host:2222"));
        check("host/", Some("host"));
        check("", None);
        check("ann@", None);
        check("-option", None);
        check("ann@-option", None);
        check("host/path", None);
        check("host:port", None);
    }
}
