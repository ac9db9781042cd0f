//! Generates the files of a project, and edits to them.
//!
//! A service's attributes are spread over the files that Compose merges: the file that defines it
//! (the main file or an included one), the file that it extends, and two override files.

use super::attributes::{
    Attribute, COMMON, DEPLOY, DOTENV_VALUES, LIMITS, LOADED_ONLY, NETWORK, OTHER, SERVER, SINGLE,
};
use super::case::Step;
use crate::support::random::Random;

const MAIN: &str = "compose.yaml";
const INCLUDED: &str = "sub/compose.yaml";
const EXTENDED: &str = "lib/base.yaml";
const OVERRIDES: [&str; 2] = ["compose.override.yaml", "extra.yaml"];

/// Each directory has its own `one.env`, which shows how a relative path was resolved.
pub(super) const ENV_FILES: [&str; 9] = [
    ".env",
    "other.env",
    "one.env",
    "two.env",
    "sub/.env",
    "sub/one.env",
    "sub/two.env",
    "lib/one.env",
    "lib/two.env",
];

/// The possible services. One may depend only on those before it. `job` exits at once, and only
/// `worker` is scaled.
pub(super) const SERVICES: [&str; 5] = ["db", "job", "web", "worker", "tool"];

/// What a case does with its project.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Run,
    /// Without containers, more services and attributes cost almost nothing.
    Load,
}

pub(super) struct Project {
    purpose: Purpose,
    services: Vec<Service>,
    /// The case so far.
    pub(super) steps: Vec<Step>,
}

#[derive(Clone)]
struct Service {
    name: &'static str,
    /// The files that may have its attributes. The first one defines it.
    files: Vec<&'static str>,
    attributes: Vec<Attribute>,
}

impl Project {
    pub(super) fn generate(random: &mut Random, purpose: Purpose) -> Self {
        let per_mille = if purpose == Purpose::Run { 400 } else { 800 };
        let mut project = Self {
            purpose,
            services: Vec::new(),
            steps: Vec::new(),
        };
        project.add_resources(random);
        for name in SERVICES {
            if name == "web" || random.happens(per_mille) {
                project.add_service(random, name);
            }
        }
        project
    }

    pub(super) fn names(&self) -> Vec<&'static str> {
        self.services.iter().map(|service| service.name).collect()
    }

    /// Makes a change such as a user makes between two commands.
    pub(super) fn edit(&mut self, random: &mut Random) {
        let service = random.pick(&self.services).clone();
        match random.index(12) {
            0 | 1 => {
                let file = *random.pick(&ENV_FILES[..4]);
                self.set_variable(random, file);
            }
            2 => self.steps.push(Step::Tag(random.between(1, 3))),
            3 | 4 => {
                let mut keys = self.keys_of(service.name);
                keys.retain(|(_, key)| !key.ends_with("/image") && !key.ends_with("/command"));
                keys.retain(|(_, key)| {
                    !key.ends_with("/healthcheck") && !key.ends_with("/extends")
                });
                if !keys.is_empty() {
                    self.remove(vec![random.pick(&keys).clone()]);
                }
            }
            // Nothing depends on the last service. Its containers become orphans.
            5 if self.services.len() > 1 => {
                let last = self.services.pop().unwrap();
                self.remove(self.keys_of(last.name));
            }
            _ => self.add_attribute(random, &service),
        }
    }

    fn add_resources(&mut self, random: &mut Random) {
        for (key, values) in [
            (
                "volumes/data",
                &["{}", "{name: kept}", "{labels: [a=b]}"][..],
            ),
            ("volumes/cache", &["null"]),
            (
                "networks/back",
                &["null", "{name: rear}", "{labels: {a: b}}"],
            ),
            ("secrets/token", &["{file: ./token}"]),
            ("secrets/key", &["{file: sub/key}"]),
            ("configs/settings", &["{file: ./settings}"]),
        ] {
            self.set(MAIN, key, random.pick(values));
        }
        for file in ["token", "sub/key", "settings"] {
            self.set(file, "FILE", file);
        }
        for file in ENV_FILES {
            self.set(file, "FILE", file);
            for _ in 0..random.index(6) {
                self.set_variable(random, file);
            }
        }
        for file in OVERRIDES {
            self.set(file, "x-note", "override");
        }
    }

    fn add_service(&mut self, random: &mut Random, name: &'static str) {
        let is_included = name == "db" && random.happens(400);
        let home = if is_included { INCLUDED } else { MAIN };
        let key = |attribute: &str| format!("services/{name}/{attribute}");
        let mut files = vec![home, home, home, OVERRIDES[0], OVERRIDES[1]];
        if is_included {
            let long = "[{path: sub/compose.yaml, env_file: other.env}]";
            self.set(MAIN, "include", random.pick(&["[sub/compose.yaml]", long]));
        }
        if random.happens(350) {
            let up = if is_included { "../" } else { "" };
            let extends = format!("{{file: {up}{EXTENDED}, service: {name}}}");
            self.set(home, &key("extends"), extends);
            self.set(EXTENDED, &key("image"), "app:2");
            files.extend([EXTENDED; 2]);
        }
        self.set(home, &key("image"), random.pick(&["app", "app:1", "app:2"]));
        let mode = match name {
            "job" if self.purpose == Purpose::Run && random.happens(150) => "exit 3",
            "job" => "exit 0",
            _ => "serve",
        };
        self.set(home, &key("command"), format!("program {mode}"));
        if name == "tool" {
            let profiles = ["[debug]", "[debug, test]", "[test]"];
            self.set(home, &key("profiles"), random.pick(&profiles));
        }
        if name == "db" && random.happens(200) {
            let check = "{test: [CMD, 'true'], interval: 1s, timeout: 1m}";
            self.set(home, &key("healthcheck"), check);
        }
        let has_own_network = self.add_relations(random, name);
        let mut attributes = attributes_of(name, has_own_network);
        let mut count = random.between(3, 16);
        if self.purpose == Purpose::Load {
            attributes.extend(LOADED_ONLY.repeat(2));
            count *= 4;
        }
        let service = Service {
            name,
            files,
            attributes,
        };
        for _ in 0..count {
            self.add_attribute(random, &service);
        }
        self.services.push(service);
    }

    /// Relates a service to earlier ones. Returns whether it has a network namespace of its own.
    fn add_relations(&mut self, random: &mut Random, name: &str) -> bool {
        let key = |attribute: &str| format!("services/{name}/{attribute}");
        let earlier = self.names();
        for other in &earlier {
            if !random.happens(450) {
                continue;
            }
            let is_checked = (self.keys_of(other).iter()).any(|it| it.1.ends_with("/healthcheck"));
            let condition = match *other {
                "job" => "service_completed_successfully",
                _ if is_checked => "service_healthy",
                _ => "service_started",
            };
            let option = random.pick(&["", "", ", restart: true", ", required: false"]);
            let value = format!("{{condition: {condition}{option}}}");
            self.set(MAIN, &key(&format!("depends_on/{other}")), value);
        }
        let (attribute, value) = match (random.index(14), earlier.contains(&"db")) {
            (0 | 1, _) => ("network_mode", "none"),
            (2, true) => ("network_mode", "service:db"),
            (3, true) => ("links", "['db:linked']"),
            (4, true) => ("volumes_from", *random.pick(&["[db]", "['db:ro']"])),
            _ => return true,
        };
        self.set(MAIN, &key(attribute), value);
        attribute != "network_mode"
    }

    fn add_attribute(&mut self, random: &mut Random, service: &Service) {
        let (attribute, values) = *random.pick(&service.attributes);
        let file = *random.pick(&service.files);
        let digit = SERVICES.iter().position(|it| *it == service.name).unwrap();
        let mut value = random.pick(values).replace('%', &digit.to_string());
        if OVERRIDES.contains(&file) {
            match random.index(8) {
                0 if value.starts_with(['[', '{']) => value = format!("!override {value}"),
                1 if !["image", "command"].contains(&attribute) => value = "!reset null".into(),
                _ => {}
            }
        }
        self.set(
            file,
            &format!("services/{}/{attribute}", service.name),
            value,
        );
    }

    fn set_variable(&mut self, random: &mut Random, file: &'static str) {
        let (name, values) = match random.index(8) {
            0 => ("VERSION", &["1", "2"][..]),
            1 => ("COUNT", &["1", "2"][..]),
            _ => (*random.pick(&["A", "B", "C", "IMAGE"]), DOTENV_VALUES),
        };
        self.set(file, name, random.pick(values));
    }

    /// Returns the keys that have ever been set for a service, each with its file.
    fn keys_of(&self, service: &str) -> Vec<(&'static str, String)> {
        let prefix = format!("services/{service}/");
        let keys = self.steps.iter().filter_map(|step| match step {
            Step::Edit { file, key, .. } if key.starts_with(&prefix) => Some((*file, key.clone())),
            _ => None,
        });
        keys.collect()
    }

    fn set(&mut self, file: &'static str, key: &str, value: impl AsRef<str>) {
        let (key, value) = (key.to_owned(), Some(value.as_ref().to_owned()));
        self.steps.push(Step::Edit { file, key, value });
    }

    fn remove(&mut self, keys: Vec<(&'static str, String)>) {
        for (file, key) in keys {
            self.steps.push(Step::Edit {
                file,
                key,
                value: None,
            });
        }
    }
}

/// Returns the attributes that a service may have. The more likely ones appear several times.
fn attributes_of(name: &str, has_own_network: bool) -> Vec<Attribute> {
    let mut groups = vec![COMMON, COMMON, COMMON, COMMON, OTHER];
    groups.extend(if name == "worker" {
        [DEPLOY; 2]
    } else {
        [LIMITS, &[]]
    });
    if name != "job" {
        groups.push(SERVER);
    }
    if has_own_network {
        groups.push(NETWORK);
    }
    if has_own_network && name != "worker" {
        groups.extend([SINGLE, &SINGLE[..1], &SINGLE[..1]]);
    }
    groups.concat()
}
