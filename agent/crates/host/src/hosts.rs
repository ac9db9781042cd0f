//! Generates a container's `/etc/hosts` as Docker writes it.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};

use wharfie_model::container::HostAddress;
use wharfie_sys::host_network;

const LOOPBACK: &str = "127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
ff00::0\tip6-mcastprefix
ff02::1\tip6-allnodes
ff02::2\tip6-allrouters
";

/// Builds the file. `gateway` is the address by which the container reaches the host, `own` are the container's
/// addresses.
pub(super) fn hosts(
    hostname: &str,
    domainname: Option<&str>,
    own: &[IpAddr],
    extra: &[(String, HostAddress)],
    gateway: Option<IpAddr>,
) -> String {
    let mut text = LOOPBACK.to_owned();
    for (name, address) in extra {
        let address = match address {
            HostAddress::Address(address) => *address,
            // Without a network the container cannot reach the host: the name is left out.
            HostAddress::Gateway => match gateway {
                Some(gateway) => host_network::address_behind(gateway),
                None => continue,
            },
        };
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{address}\t{name}");
    }
    let full_name = match domainname {
        Some(domain) if !domain.is_empty() => format!("{hostname}.{domain}"),
        _ => hostname.to_owned(),
    };
    let names = match full_name.split_once('.') {
        Some((short_name, _)) => format!("{full_name} {short_name}"),
        None => full_name,
    };
    for address in own {
        let _ = writeln!(text, "{address}\t{names}");
    }
    text
}

/// Builds the file of a container on the host's network: the host's own file, and the extra hosts.
pub(super) fn on_host_network(mut text: String, extra: &[(String, HostAddress)]) -> String {
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    for (name, address) in extra {
        let address = match address {
            HostAddress::Address(address) => *address,
            HostAddress::Gateway => Ipv4Addr::LOCALHOST.into(),
        };
        let _ = writeln!(text, "{address}\t{name}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_hosts_come_before_the_containers_own_name() {
        let own = ["10.0.0.2".parse().unwrap(), "fd00::2".parse().unwrap()];
        let extra = [
            ("db".to_owned(), HostAddress::Address([10, 9, 9, 9].into())),
            ("host.docker.internal".to_owned(), HostAddress::Gateway),
        ];
        let text = hosts(
            "web",
            Some("example.org"),
            &own,
            &extra,
            Some("10.0.0.1".parse().unwrap()),
        );
        assert_eq!(
            text.strip_prefix(LOOPBACK).unwrap(),
            "10.9.9.9\tdb\n10.0.0.1\thost.docker.internal\n10.0.0.2\tweb.example.org web\nfd00::2\tweb.example.org web\n"
        );
    }

    #[test]
    fn a_host_name_with_dots_also_resolves_by_its_first_label() {
        let text = hosts("web.example", None, &[[10, 0, 0, 2].into()], &[], None);
        assert!(text.ends_with("10.0.0.2\tweb.example web\n"), "{text}");
    }

    #[test]
    fn a_container_on_the_host_network_gets_its_extra_hosts() {
        let extra = [("gw".to_owned(), HostAddress::Gateway)];
        let text = on_host_network("::1 a".to_owned(), &extra);
        assert_eq!(text, "::1 a\n127.0.0.1\tgw\n");
    }

    #[test]
    fn without_a_network_the_gateway_name_is_left_out() {
        let extra = [("host.docker.internal".to_owned(), HostAddress::Gateway)];
        assert_eq!(hosts("web", None, &[], &extra, None), LOOPBACK);
    }
}
