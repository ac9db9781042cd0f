//! The local side of `port-forward`: its ports and addresses, and their listeners.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;

use thiserror::Error;
use tokio::net::{TcpListener, TcpStream};

use crate::error::CliError;

/// `PORT`, `LOCAL:PORT` or `:PORT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PortMapping {
    /// 0 lets the kernel choose.
    local: u16,
    target: u16,
}

/// A value of `--address`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Address {
    /// Both loopback addresses, because a program may resolve `localhost` to either.
    Localhost,
    Ip(IpAddr),
}

#[derive(Debug, Error)]
pub(super) enum ParseError {
    #[error("expected PORT, LOCAL:PORT or :PORT, with TCP ports up to 65535")]
    Ports,
    #[error("expected an IP address or `localhost`")]
    Address,
}

impl FromStr for PortMapping {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let (local, target) = text.split_once(':').unwrap_or((text, text));
        let target: NonZeroU16 = target.parse().map_err(|_| ParseError::Ports)?;
        let local = match local {
            "" => 0,
            local => local.parse().map_err(|_| ParseError::Ports)?,
        };
        Ok(Self {
            local,
            target: target.get(),
        })
    }
}

impl FromStr for Address {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        match text {
            "localhost" => Ok(Self::Localhost),
            ip => ip.parse().map(Self::Ip).map_err(|_| ParseError::Address),
        }
    }
}

/// A local port, and the port of the container that it leads to.
pub(super) struct Listener {
    socket: TcpListener,
    pub(super) address: SocketAddr,
    pub(super) target: u16,
}

impl Listener {
    async fn bind(address: SocketAddr, target: u16) -> io::Result<Self> {
        let socket = TcpListener::bind(address).await?;
        Ok(Self {
            address: socket.local_addr()?,
            socket,
            target,
        })
    }

    /// Returns the next connection, and the port to forward it to.
    pub(super) async fn accept(&self) -> io::Result<(TcpStream, u16)> {
        let (connection, _) = self.socket.accept().await?;
        Ok((connection, self.target))
    }
}

/// Listens on each port at each address, or on none.
pub(super) async fn listen(
    addresses: &[Address],
    ports: &[PortMapping],
) -> Result<Vec<Listener>, CliError> {
    let mut listeners = Vec::new();
    for &PortMapping { mut local, target } in ports {
        for &address in addresses {
            let ips: Vec<IpAddr> = match address {
                Address::Localhost => vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()],
                Address::Ip(ip) => vec![ip],
            };
            let is_optional = |ip: IpAddr| ip.is_ipv6() && matches!(address, Address::Localhost);
            for ip in ips {
                let wanted = SocketAddr::new(ip, local);
                match Listener::bind(wanted, target).await {
                    Ok(listener) => {
                        // A port that the kernel has chosen is used at the other addresses too.
                        local = listener.address.port();
                        listeners.push(listener);
                    }
                    // The machine may lack IPv6. If the port is taken, `localhost` would lead to another program.
                    Err(error) if is_optional(ip) && error.kind() != io::ErrorKind::AddrInUse => {}
                    Err(error) => return Err(cannot_listen(wanted, target, error)),
                }
            }
        }
    }
    Ok(listeners)
}

fn cannot_listen(address: SocketAddr, target: u16, cause: io::Error) -> CliError {
    let hint = match cause.kind() {
        io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied => {
            format!(
                "Choose another local port with `LOCAL:{target}`, or any free one with `:{target}`."
            )
        }
        _ => "--address takes addresses of this machine.".to_owned(),
    };
    CliError::from(cause)
        .context(format!("cannot listen on {address}"))
        .hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ports_as_kubectl_does() {
        let parse = |text: &str| {
            text.parse::<PortMapping>()
                .ok()
                .map(|it| (it.local, it.target))
        };
        assert_eq!(parse("5432"), Some((5432, 5432)));
        assert_eq!(parse("15432:5432"), Some((15432, 5432)));
        assert_eq!(parse(":80"), Some((0, 80)));
        assert_eq!(parse("0:80"), Some((0, 80)));
        for invalid in [
            "",
            "0",
            "80:",
            "80:0",
            "65536",
            "53/udp",
            "127.0.0.1:80:80",
            "http",
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }
}
