//! Expands the [port mappings](wharfie_model::notation::port) of a service.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use wharfie_model::container::{Protocol, PublishedPort};
use wharfie_model::notation::port::{
    format_range, parse_address, parse_container_ports, parse_mapping,
};

use crate::checker::Checker;
use crate::document::{Node, Value};

/// Limit on the total number of ports in all files; a host has 65,535.
const MAX_PORTS: usize = 100_000;

/// Expands each port mapping into one long-syntax entry per port.
pub(crate) fn ports(checker: &mut Checker<'_>, node: Node) -> Node {
    let Value::Seq(items) = node.value else {
        return node;
    };
    let mut long = Vec::new();
    for item in items {
        let span = item.span;
        match item.as_str() {
            None => long.push(with_defaults(item)),
            Some(text) if checker.is_template(text) => long.push(item),
            Some(text) => match parse_mapping(text) {
                Ok(ports) => {
                    *checker.ports += ports.len();
                    if *checker.ports > MAX_PORTS {
                        let title = format!("the port ranges exceed {MAX_PORTS} ports in total");
                        checker.problems.error(span, title);
                        break;
                    }
                    long.extend(ports.iter().map(|port| expand(port, &item)));
                }
                Err(reason) => {
                    let title = format!(
                        "{}: `{text}` is not a valid port: {reason}",
                        checker.describe()
                    );
                    checker.problems.error(span, title).set_help(hint(text));
                }
            },
        }
    }
    Node {
        value: Value::Seq(long),
        ..node
    }
}

/// Returns an entry's deduplication key. As in Docker Compose, a missing address equals `0.0.0.0`
/// here.
pub(crate) fn identity(node: &Node) -> Option<String> {
    let target = node.get_int("target")?;
    let text = |key| node.get_str(key).unwrap_or_default();
    let address = match parse_address(text("host_ip")) {
        Ok(Some(address)) if address != Ipv4Addr::UNSPECIFIED => address.to_string(),
        Ok(_) => String::new(),
        Err(_) => text("host_ip").to_owned(),
    };
    Some(format!(
        "{address}:{}:{target}/{}",
        text("published"),
        text("protocol")
    ))
}

/// Returns the TCP ports of an `expose` entry: `80`, `80/tcp`, `3000-3005`.
pub(crate) fn exposed_tcp(text: &str) -> Option<RangeInclusive<u16>> {
    let ((first, last), protocol) = parse_container_ports(text).ok()?;
    (protocol == Protocol::Tcp).then_some(first..=last)
}

fn with_defaults(mut node: Node) -> Node {
    let span = node.span;
    if node.as_map().is_some() {
        if node.get("protocol").is_none() {
            node.set("protocol", Node::text("tcp", span));
        }
        if node.get("mode").is_none() {
            node.set("mode", Node::text("ingress", span));
        }
    }
    node
}

fn expand(port: &PublishedPort, item: &Node) -> Node {
    let span = item.span;
    let target = Node::new(Value::Int(i64::from(port.target)), span);
    let mut node = Node::map(
        [
            ("mode", Node::text("ingress", span)),
            ("target", target),
            ("protocol", Node::text(port.protocol.as_str(), span)),
        ],
        span,
    );
    node.tag = item.tag;
    if let Some(address) = port.host_ip {
        node.set("host_ip", Node::text(address.to_string(), span));
    }
    if port.published.is_some() {
        node.set("published", Node::text(format_range(port.published), span));
    }
    node
}

/// Suggests a valid notation for an invalid port mapping.
fn hint(text: &str) -> String {
    let spaceless: String = text.split_whitespace().collect();
    if spaceless != text && parse_mapping(&spaceless).is_ok() {
        return format!("write it without spaces: `{spaceless}`");
    }
    if let Some(rest) = text.strip_prefix("localhost:") {
        return format!("write the address: `127.0.0.1:{rest}`");
    }
    "write `HOST:CONTAINER`, for example `8080:80`, or `ADDRESS:HOST:CONTAINER`".to_owned()
}
