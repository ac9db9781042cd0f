//! Tests `source_ranges`: which ports get which networks, and where it is refused.

use super::{Case, titles};

/// Returns each port of service `a` with its networks, or the errors.
fn load(files: &str) -> String {
    let project = match Case::new(files).load() {
        Ok(project) => project,
        Err(error) => return titles(&error.errors),
    };
    let mut lines = Vec::new();
    for port in &project.stack.services["a"].container.ports {
        lines.push(format!(
            "{} {:?}",
            port.target,
            port.source_ranges.networks()
        ));
    }
    lines.join("\n")
}

fn service(attributes: &str) -> String {
    load(&format!(
        "services:\n  b: {{image: y}}\n  a: {{image: x, {attributes}}}\n\
         networks: {{lan: {{driver: macvlan, driver_opts: {{parent: eth0}}, ipam: {{config: [{{subnet: 10.9.0.0/24}}]}}}}}}"
    ))
}

#[test]
fn the_setting_of_a_port_replaces_that_of_its_service() {
    let ports = "ports: ['81-82:81-82', {target: 83, x-wharfie: {source_ranges: 192.0.2.7}}]";
    assert_eq!(service(ports), "81 None\n82 None\n83 Some([192.0.2.7/32])");
    assert_eq!(
        service(&format!(
            "{ports}, x-wharfie: {{source_ranges: ['::/0', 10.0.0.0/8]}}"
        )),
        "81 Some([10.0.0.0/8, ::/0])\n82 Some([10.0.0.0/8, ::/0])\n83 Some([192.0.2.7/32])"
    );
}

#[test]
fn an_override_file_that_repeats_a_port_does_not_open_it() {
    let merged = |ports: &str| {
        load(&format!(
            "=== compose.yaml
services: {{a: {{image: x, ports: [{{published: 80, target: 80, x-wharfie: {{source_ranges: 10.0.0.0/8}}}}]}}}}
=== compose.override.yaml
services: {{a: {{ports: {ports}}}}}"
        ))
    };
    assert_eq!(merged("['80:80']"), "80 Some([10.0.0.0/8])");
    assert_eq!(
        merged("[{published: 80, target: 80, x-wharfie: {source_ranges: 192.0.2.7}}]"),
        "80 Some([192.0.2.7/32])"
    );
    assert_eq!(merged("!override ['80:80']"), "80 None");
}

#[test]
fn a_setting_that_is_invalid_or_cannot_be_enforced_is_an_error_with_its_line() {
    #[track_caller]
    fn check(attributes: &str, ranges: &str, expected: &str) {
        let errors = service(&format!(
            "{attributes}, x-wharfie: {{source_ranges: {ranges}}}"
        ));
        let is_expected =
            |line: &str| line.starts_with("compose.yaml:3:") && line.contains(expected);
        assert!(errors.lines().any(is_expected), "{errors}");
    }
    check("ports: [80]", "[]", "must list 1 to 256 networks");
    check("ports: [80]", "null", "must list 1 to 256 networks");
    check("ports: [80]", "{a: b}", "must list 1 to 256 networks");
    check(
        "ports: [80]",
        "[office]",
        "is not an IP address or a network",
    );
    check("ports: [80]", "''", "is not an IP address or a network");
    check("ports: [80]", "10.1.2.3/8", "has host bits set");
    check("ports: [80]", "'::ffff:10.1.2.3'", "IPv4-mapped");
    check("expose: [80]", "10.0.0.0/8", "publishes no ports");
    check(
        "ports: [80], network_mode: host",
        "10.0.0.0/8",
        "the host's network",
    );
    check(
        "network_mode: 'service:b'",
        "10.0.0.0/8",
        "another container's network",
    );
    check(
        "ports: [80], networks: [lan]",
        "10.0.0.0/8",
        "can publish ports",
    );
    let port = "ports: [{target: 80, x-wharfie: {source_ranges: 10.0.0.0/8}}]";
    assert!(service(&format!("{port}, network_mode: host")).contains("cannot be enforced"));
}
