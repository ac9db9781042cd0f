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

pub(crate) use session::{Session, SshError};

/// An `ssh://USER@HOST:PORT` address. A missing user or port defaults to the user's ssh_config(5).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshAddress {
    /// `USER@HOST`
    destination: String,
    port: Option<u16>,
}

impl SshAddress {
    /// Parses the part after `ssh://`. Returns `None` if the address has a path or lacks a host.
    pub(super) fn parse(text: &str) -> Option<Self> {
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
