//! Reads the header with which a load balancer begins a connection to name its client.
//!
//! Source: HAProxy, "The PROXY protocol, versions 1 & 2", sections 2.1 and 2.2.

use std::net::IpAddr;

use super::client_stream::ClientStream;

const V1_SIGNATURE: &[u8] = b"PROXY ";
const V1_MAX_LEN: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// What the first bytes of a connection are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyHeader {
    /// A header of `len` bytes. A load balancer's own connections, such as health checks, have no client.
    Complete {
        client: Option<IpAddr>,
        len: usize,
    },
    Incomplete,
    Invalid,
}

/// Consumes the header, and returns the client in it. Returns `None` if there is no valid header.
pub(super) async fn read(stream: &mut ClientStream) -> Option<Option<IpAddr>> {
    loop {
        match ProxyHeader::parse(&stream.unread) {
            ProxyHeader::Complete { client, len } => {
                stream.unread.drain(..len);
                return Some(client);
            }
            ProxyHeader::Incomplete => stream.read_ahead().await?,
            ProxyHeader::Invalid => return None,
        }
    }
}

impl ProxyHeader {
    pub fn parse(bytes: &[u8]) -> Self {
        let parsed = if bytes.starts_with(V1_SIGNATURE) {
            Self::text(bytes)
        } else if let Some(rest) = bytes.strip_prefix(V2_SIGNATURE) {
            Self::binary(rest)
        } else {
            let may_follow = V1_SIGNATURE.starts_with(bytes) || V2_SIGNATURE.starts_with(bytes);
            may_follow.then_some(Self::Incomplete)
        };
        parsed.unwrap_or(Self::Invalid)
    }

    /// `PROXY TCP4 SOURCE DESTINATION SOURCE_PORT DESTINATION_PORT`
    fn text(bytes: &[u8]) -> Option<Self> {
        let mut first = bytes.iter().take(V1_MAX_LEN);
        let Some(end) = first.position(|byte| *byte == b'\n') else {
            return (bytes.len() < V1_MAX_LEN).then_some(Self::Incomplete);
        };
        let line = std::str::from_utf8(bytes[..end].strip_suffix(b"\r")?).ok()?;
        let words: Vec<&str> = line.split(' ').collect();
        let client = match words[..] {
            [_, "UNKNOWN", ..] => None,
            [_, family @ ("TCP4" | "TCP6"), source, target, from, to] => {
                let address = |text: &str| {
                    let address = text.parse::<IpAddr>().ok();
                    address.filter(|it| it.is_ipv4() == (family == "TCP4"))
                };
                address(target)?;
                from.parse::<u16>().and(to.parse::<u16>()).ok()?;
                Some(address(source)?)
            }
            _ => return None,
        };
        let len = end + 1;
        Some(Self::Complete { client, len })
    }

    /// The version and the command, the family and the transport, a length, the addresses, and extensions.
    fn binary(bytes: &[u8]) -> Option<Self> {
        let [command, family, high, low, rest @ ..] = bytes else {
            return Some(Self::Incomplete);
        };
        let Some(body) = rest.get(..usize::from(u16::from_be_bytes([*high, *low]))) else {
            return Some(Self::Incomplete);
        };
        let client = match (*command, *family) {
            // LOCAL, or a client without an IP address.
            (0x20, _) | (0x21, 0x00 | 0x31) => None,
            (0x21, 0x11) if body.len() >= 12 => Some(IpAddr::from(*body.first_chunk::<4>()?)),
            (0x21, 0x21) if body.len() >= 36 => Some(IpAddr::from(*body.first_chunk::<16>()?)),
            _ => return None,
        };
        let len = V2_SIGNATURE.len() + 4 + body.len();
        Some(Self::Complete { client, len })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(header: &[u8], client: Option<&str>) {
        let (client, len) = (client.map(|it| it.parse().unwrap()), header.len());
        let parsed = ProxyHeader::parse(&[header, &b"GET /\r\n"[..]].concat());
        assert_eq!(parsed, ProxyHeader::Complete { client, len });
        for end in 0..len {
            assert_eq!(ProxyHeader::parse(&header[..end]), ProxyHeader::Incomplete);
        }
    }

    fn v2(command: u8, family: u8, body: &[u8]) -> Vec<u8> {
        let fixed = [command, family, 0, body.len() as u8];
        [V2_SIGNATURE, &fixed[..], body].concat()
    }

    #[test]
    fn both_versions_name_the_client() {
        check(b"PROXY TCP4 192.0.2.1 10.0.0.1 5 80\r\n", Some("192.0.2.1"));
        check(b"PROXY TCP6 2001:db8::1 ::1 5 80\r\n", Some("2001:db8::1"));
        check(b"PROXY UNKNOWN\r\n", None);
        let with_extension = [192, 0, 2, 1, 10, 0, 0, 1, 0, 5, 0, 80, 4, 0, 1, 0];
        check(&v2(0x21, 0x11, &with_extension), Some("192.0.2.1"));
        check(&v2(0x21, 0x21, &[0; 36]), Some("::"));
        check(&v2(0x20, 0x11, &with_extension), None);
    }

    #[test]
    fn anything_else_is_invalid() {
        for invalid in [
            b"GET / HTTP/1.1\r\n".to_vec(),
            b"PROXY TCP4 ::1 ::1 5 80\r\n".to_vec(),
            b"PROXY TCP4 192.0.2.1 10.0.0.1 5 80\n".to_vec(),
            b"PROXY TCP4 192.0.2.1 10.0.0.1 5 70000\r\n".to_vec(),
            format!("PROXY UNKNOWN {}", "a".repeat(100)).into_bytes(),
            v2(0x21, 0x11, &[0; 11]),
            v2(0x21, 0x12, &[0; 12]),
            v2(0x11, 0x11, &[0; 12]),
        ] {
            let parsed = ProxyHeader::parse(&invalid);
            assert_eq!(parsed, ProxyHeader::Invalid, "{invalid:?}");
        }
    }
}
