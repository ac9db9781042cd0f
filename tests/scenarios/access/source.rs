//! Checks that the source code has no listener, path, route or message that the tables lack. This also covers what the
//! test cluster does not open.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use regex::Regex;

use super::{listeners, peers, registry, session};
use crate::support::root;

/// The files that bind a socket only to send from it, or to talk to the kernel.
const CLIENTS: [&str; 9] = [
    "cluster/src/acme/dns/exchange.rs",
    "dns/src/upstream.rs",
    "ingress/src/connection.rs",
    "network/src/loopback_proxy/udp.rs",
    "network/src/repair.rs",
    "network/src/table_monitor.rs",
    "runtime/src/log/forward.rs",
    "sys/src/host_network.rs",
    "sys/src/namespace.rs",
];

#[test]
fn every_file_that_binds_a_socket_has_a_row() {
    let binds =
        Regex::new(r"(Listener|Socket|Datagram)::bind|socket\.bind\(|\bbind\(&?\w+\.as_(raw_)?fd");
    let binds = binds.unwrap();
    let found = (product().into_iter()).filter(|(_, code)| binds.is_match(code));
    let (ports, sockets) = (listeners::ports().rows, listeners::sockets().rows);
    let listed = (ports.iter().map(|row| row.probe.sources))
        .chain(sockets.iter().map(|row| row.probe.sources))
        .flat_map(str::split_whitespace)
        .chain([listeners::TUNNEL_SOURCE, listeners::REPOSITORY_SOURCE])
        .chain([listeners::PORT_PROBE_SOURCE, listeners::SANDBOX_SOURCE])
        .chain(CLIENTS);
    assert_same(found.map(|(name, _)| name), listed);
}

#[test]
fn every_path_of_the_cluster_port_has_a_row() {
    let code: String = product().into_iter().map(|(_, code)| code).collect();
    let paths = Regex::new(r#""(/peer/[a-z_/-]*)""#).unwrap();
    let listed: BTreeSet<&str> = (peers::table().rows.iter().map(|row| row.probe.path)).collect();
    let found = paths.captures_iter(&code).map(|found| found[1].to_owned());
    assert_same(found, listed.iter().copied());
    // This notices a path with another prefix.
    let routes = Regex::new(r"RequiredRole::\w+,|\.open\([^()]*,\s+open_handler").unwrap();
    assert_eq!(routes.find_iter(&code).count(), listed.len());
}

#[test]
fn every_frame_and_every_field_of_a_report_has_a_row() {
    let (mut frames, mut fields) = (Vec::new(), Vec::new());
    for row in session::table().rows {
        match row.probe {
            session::Probe::Open(frame, _) => frames.push(frame),
            session::Probe::Report(field, _) => fields.push(field),
            session::Probe::Receive(_)
            | session::Probe::ReceiveWithoutIngress(_)
            | session::Probe::ReportOwn => {}
        }
    }
    let message = "agent/crates/cluster/src/session/message.rs";
    assert_same(members(message, "FromNode"), frames);
    let report = "scheduler/crates/model/src/task_report.rs";
    assert_same(members(report, "Report"), fields);
}

#[test]
fn every_route_of_the_registry_has_a_row() {
    let routes = members("agent/crates/distribution/src/registry/route.rs", "Route");
    assert_same(
        routes,
        registry::table().rows.iter().map(|row| row.probe.route),
    );
}

#[track_caller]
fn assert_same<'a>(
    found: impl IntoIterator<Item = String>,
    listed: impl IntoIterator<Item = &'a str>,
) {
    let found: BTreeSet<String> = found.into_iter().collect();
    let listed: BTreeSet<String> = listed.into_iter().map(str::to_owned).collect();
    let (missing, stale) = (&found - &listed, &listed - &found);
    assert!(
        missing.is_empty() && stale.is_empty(),
        "the table lacks {missing:?}, and the source code lacks {stale:?}"
    );
}

/// Returns the names of the variants of an enum, or of the fields of a struct.
fn members(file: &str, name: &str) -> Vec<String> {
    let file = syn::parse_file(&fs::read_to_string(root().join(file)).unwrap()).unwrap();
    let names = |item: &syn::Item| match item {
        syn::Item::Enum(item) if item.ident == name => Some(
            item.variants
                .iter()
                .map(|it| it.ident.to_string())
                .collect(),
        ),
        syn::Item::Struct(item) if item.ident == name => {
            let names = item.fields.iter().filter_map(|it| it.ident.as_ref());
            Some(names.map(ToString::to_string).collect())
        }
        _ => None,
    };
    file.items.iter().find_map(names).unwrap()
}

/// Returns the name of each source file, starting with its crate, and its code without tests.
fn product() -> Vec<(String, String)> {
    let mut files = Vec::new();
    let mut open = vec![root().join("agent"), root().join("cli")];
    while let Some(path) = open.pop() {
        if path.file_stem() == Some("tests".as_ref()) {
            continue;
        }
        if path.is_dir() {
            open.extend(fs::read_dir(path).unwrap().map(|it| it.unwrap().path()));
        } else if path.extension() == Some("rs".as_ref()) {
            files.push((name(&path), code(&path)));
        }
    }
    files
}

fn name(path: &Path) -> String {
    let name = path.strip_prefix(root()).unwrap().to_str().unwrap();
    name.rsplit("crates/").next().unwrap().to_owned()
}

fn code(path: &Path) -> String {
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod tests {").next();
    code.unwrap().to_owned()
}
