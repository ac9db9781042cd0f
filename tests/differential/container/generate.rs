//! Generates a container as a list of settings, each in the notations of all routes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::support::random::Random;

/// The ports on which a container listens, with TCP and UDP.
pub(super) const TARGET_PORTS: [u16; 2] = [80, 81];
pub(super) const PUBLISHED_PORTS: [u16; 6] = [8080, 8081, 8082, 8083, 8084, 8085];

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) image: &'static str,
    pub(super) command: &'static [&'static str],
    pub(super) settings: Vec<Setting>,
}

#[derive(Clone, Debug)]
pub(super) struct Setting {
    /// The options of `docker run`, separated by spaces.
    options: String,
    /// The same as attributes of a Compose service.
    attributes: Value,
}

impl Case {
    pub(super) fn new(seed: u64) -> Self {
        let random = &mut Random::new(seed);
        let network = *random.pick(&[
            "bridge", "bridge", "four", "four", "four", "dual", "dual", "none", "host",
        ]);
        let mut settings = vec![network_setting(network)];
        for (group, choices) in table() {
            // These sysctls need a network namespace of the container's own.
            let is_possible = network != "host" || group != "sysctl";
            // A group with more choices needs more cases to try them all.
            if is_possible && random.happens(100 + 50 * choices.len() as u64) {
                settings.push(random.pick(&choices).clone());
            }
        }
        if !["none", "host"].contains(&network) {
            let firsts = PUBLISHED_PORTS.iter().step_by(2);
            settings.extend(firsts.map(|first| port(random, *first)));
        }
        let commands: [&[&str]; 2] = [&[], &["/probe", "two words", ""]];
        Self {
            image: random.pick::<&str>(&["plain", "configured"]),
            command: random.pick::<&[&str]>(&commands),
            settings,
        }
    }

    /// Returns whether one of the options starts with this text.
    pub(super) fn has(&self, option: &str) -> bool {
        (self.settings.iter()).any(|setting| setting.options.starts_with(option))
    }

    /// Returns the arguments of `docker run`. `directory` takes the place of `@`.
    pub(super) fn arguments(&self, directory: &str) -> Vec<String> {
        let options = self.settings.iter().flat_map(|it| it.options.split(' '));
        (options.chain([self.image]).chain(self.command.to_vec()))
            .map(|word| word.replace('@', directory))
            .collect()
    }

    /// Returns the Compose file. `directory` takes the place of `@`.
    pub(super) fn compose_file(&self, name: &str, directory: &str) -> String {
        let mut service = json!({"image": self.image, "container_name": name});
        if !self.command.is_empty() {
            service["command"] = json!(self.command);
        }
        for setting in &self.settings {
            merge(&mut service, &setting.attributes);
        }
        if !self.has("--network") {
            service["network_mode"] = json!("bridge");
        }
        let file = json!({
            "services": {"app": service},
            "networks": {"four": {"external": true}, "dual": {"external": true}},
            "volumes": {"named": {"name": "named"}},
        });
        file.to_string().replace('@', directory)
    }
}

fn table() -> BTreeMap<&'static str, Vec<Setting>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    let lines = include_str!("settings.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let columns: Vec<&str> = line.split('|').map(str::trim).collect();
        groups.entry(columns[0]).or_default().push(Setting {
            options: columns[1].to_owned(),
            attributes: serde_json::from_str(columns[2]).expect(line),
        });
    }
    groups
}

fn network_setting(name: &str) -> Setting {
    let attributes = match name {
        "four" | "dual" => json!({"networks": [name]}),
        _ => json!({"network_mode": name}),
    };
    Setting {
        options: format!("--network {name}"),
        attributes,
    }
}

/// Publishes a port on `first`, on the port after it, or on one that the engine assigns.
fn port(random: &mut Random, first: u16) -> Setting {
    let address = *random.pick(&[
        "",
        "",
        "0.0.0.0",
        "[::]",
        "127.0.0.1",
        "[::1]",
        "192.0.2.1",
        "[2001:db8::1]",
    ]);
    let protocol = *random.pick(&["tcp", "tcp", "udp"]);
    let target = *random.pick(&TARGET_PORTS);
    let range = format!("{first}-{}", first + 1);
    let (published, targets) = match random.index(6) {
        0 => (String::new(), target.to_string()),
        1 => (range, format!("{}-{}", TARGET_PORTS[0], TARGET_PORTS[1])),
        _ => (first.to_string(), target.to_string()),
    };
    let short = format!("{address}:{published}:{targets}/{protocol}");
    let short = short.trim_start_matches(':');
    let mut long = json!({"target": target, "protocol": protocol});
    long["mode"] = json!(random.pick(&["host", "ingress"]));
    for (key, value) in [("host_ip", address), ("published", &published)] {
        if !value.is_empty() {
            long[key] = json!(value.trim_matches(['[', ']']));
        }
    }
    let is_short = targets.contains('-') || random.happens(500);
    Setting {
        options: format!("-p {short}"),
        attributes: json!({"ports": [if is_short { json!(short) } else { long }]}),
    }
}

fn merge(into: &mut Value, other: &Value) {
    match (into, other) {
        (Value::Array(into), Value::Array(other)) => into.extend_from_slice(other),
        (Value::Object(into), Value::Object(other)) => {
            for (key, value) in other {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, _) => *into = other.clone(),
    }
}
