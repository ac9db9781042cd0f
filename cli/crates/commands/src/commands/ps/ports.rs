//! Published ports in Docker's format: `0.0.0.0:8080-8081->80-81/tcp, 443/tcp`.

use wharfie_api_types::docker::container::Port;

/// Formats ports, merging consecutive ports into ranges.
pub(in crate::commands) fn format_ports(ports: &[Port]) -> String {
    let mut sorted = ports.to_vec();
    sorted.sort_by(|a, b| {
        let key = |port: &Port| {
            (
                port.protocol.clone(),
                port.ip.clone(),
                port.private_port,
                port.public_port,
            )
        };
        key(a).cmp(&key(b))
    });
    let mut ranges: Vec<(Port, u16)> = Vec::new();
    for port in sorted {
        match ranges.last_mut() {
            Some((first, length)) if continues(first, *length, &port) => *length += 1,
            _ => ranges.push((port, 1)),
        }
    }
    ranges
        .iter()
        .map(|(first, length)| range(first, *length))
        .collect::<Vec<_>>()
        .join(", ")
}

fn continues(first: &Port, length: u16, next: &Port) -> bool {
    let public = match first.public_port {
        0 => 0,
        port => port.saturating_add(length),
    };
    (&first.ip, &first.protocol) == (&next.ip, &next.protocol)
        && first.private_port.saturating_add(length) == next.private_port
        && public == next.public_port
}

fn range(first: &Port, length: u16) -> String {
    let span = |port: u16| match length {
        1 => port.to_string(),
        length => format!("{port}-{}", port.saturating_add(length - 1)),
    };
    let private = format!("{}/{}", span(first.private_port), first.protocol);
    if first.public_port == 0 {
        return private;
    }
    let ip = if first.ip.contains(':') {
        format!("[{}]", first.ip)
    } else {
        first.ip.clone()
    };
    format!("{ip}:{}->{private}", span(first.public_port))
}
