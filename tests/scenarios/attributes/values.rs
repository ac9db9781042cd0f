//! Runs each value of each attribute that has a fixed set of values.
//!
//! A [`Choice`] is a service with a placeholder for the value, and the outcome of each value. The
//! services of one topic run as one stack, except for those that must be refused. [`coverage`]
//! checks that the choices leave out no value of the schema.

mod cluster;
mod coverage;
mod images;
mod lifecycle;
mod mounts;
mod networks;
mod process;

use std::fmt::Write as _;
use std::fs;
use std::time::Instant;

use super::{CGROUP, Look, PROJECT, see, service};
use crate::support::{Host, PATIENCE, Ran, binary, try_until};

/// An attribute, and what each of its values does.
///
/// In all texts, `VALUE` stands for the value, `NAME` for the service, and `PORT` and `SUBNET` for
/// free ones. Commands on the host run in the project's directory. A service that mentions `/diary`
/// shares that directory with the host. Whitespace in what is seen counts as one space.
pub(super) struct Choice {
    /// The row of `docs/reference/compose.md`, as in [`Case::proves`](super::Case::proves).
    pub(super) attribute: &'static str,
    /// The body of the service, as in [`Case::yaml`](super::Case::yaml).
    yaml: &'static str,
    /// Top-level sections, and the body of the entry `NAME` in each. For `services`, the entry is
    /// `NAME-other`.
    declares: &'static [(&'static str, &'static str)],
    /// A shell command on the host before `up`.
    before: &'static str,
    /// A shell command on the host after `up`.
    after: &'static str,
    look: Look,
    outcomes: &'static [(&'static str, Outcome)],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The container runs, and this is seen.
    Shows(&'static str),
    /// `up` fails with this message.
    Refused(&'static str),
}

/// The outcome of a value that is valid Compose, but that wharfie does not run.
const UNSUPPORTED: Outcome = Outcome::Refused("is not supported yet");

/// The value that leaves out the lines with `VALUE`.
const ABSENT: &str = "(absent)";

/// The defaults of a choice.
const PLAIN: Choice = Choice {
    attribute: "",
    yaml: "",
    declares: &[],
    before: "",
    after: "",
    look: Look::Log,
    outcomes: &[],
};

/// Returns the choices of all topics.
pub(super) fn choices() -> impl Iterator<Item = &'static Choice> {
    let topics = [
        cluster::CHOICES,
        images::BUILDS,
        images::PULLS,
        lifecycle::ATTACH,
        lifecycle::ENDS,
        lifecycle::STARTS,
        lifecycle::UPDATES,
        lifecycle::WATCH,
        mounts::CHOICES,
        mounts::PROPAGATION,
        networks::CHOICES,
        networks::IPVLAN,
        process::CHOICES,
        process::CGROUP_V1,
        process::NAMESPACES,
        process::REMAPPED,
    ];
    topics.into_iter().flatten()
}

/// One value of a choice.
struct Run<'a> {
    choice: &'a Choice,
    value: &'static str,
    outcome: Outcome,
    number: usize,
}

impl Run<'_> {
    fn name(&self) -> String {
        format!("s{}", self.number)
    }

    fn fill(&self, text: &str) -> String {
        let is_kept = |line: &&str| self.value != ABSENT || !line.contains("VALUE");
        let lines: Vec<&str> = text.lines().filter(is_kept).collect();
        (lines.join("\n").replace("VALUE", self.value))
            .replace("NAME", &self.name())
            .replace("SUBNET", &format!("10.99.{}.0/24", self.number))
            .replace("PORT", &(8000 + self.number).to_string())
    }

    /// Returns the run's entries in the file, each with its section.
    fn entries(&self) -> Vec<(&'static str, String)> {
        let name = self.name();
        let mut entries = vec![("services", self.service(&name, self.choice.yaml))];
        for &(section, body) in self.choice.declares {
            let entry = match section {
                "services" => self.service(&format!("{name}-other"), body),
                _ => format!("  {name}: {}\n", self.fill(body)),
            };
            entries.push((section, entry));
        }
        entries
    }

    fn service(&self, name: &str, template: &str) -> String {
        let mut yaml = self.fill(template);
        if template.contains("/diary") {
            yaml.push_str("\nvolumes: ['./diary:/diary']");
        }
        // A network takes longer to connect than the container takes to start.
        let wants_network = ["network", "ports", "endpoint_mode"];
        if !wants_network.iter().any(|word| template.contains(word)) {
            yaml.push_str("\nnetwork_mode: none");
        }
        service(name, yaml.trim_start())
    }

    /// Runs a script of the choice, if it has one, and stops at the first failure.
    fn act(&self, host: &Host, script: &str) {
        if !script.is_empty() {
            in_project(host, &format!("set -e; {}", self.fill(script))).succeeds();
        }
    }

    /// Compares what is seen with what is expected.
    fn check(&self, host: &Host, expected: &str) -> Result<(), String> {
        let seen = match self.choice.look {
            Look::Inside(line) => {
                let line = format!("{CGROUP} {}", self.fill(line));
                output(host.exec(PROJECT, &self.name(), &line))
            }
            Look::Host(line) => {
                let pid =
                    format!("wharfie container inspect -f '{{{{.State.Pid}}}}' {PROJECT}-NAME-1");
                let line = line.replace("$PID", &format!("$({pid})"));
                output(in_project(host, &self.fill(&line)))
            }
            Look::Inspect(_) | Look::Log => see(host, &self.name(), &self.choice.look),
        };
        let (words, expected): (Vec<&str>, _) =
            (seen.split_whitespace().collect(), self.fill(expected));
        if words.join(" ") == expected {
            return Ok(());
        }
        Err(self.complaint(&expected, &seen))
    }

    fn complaint(&self, expected: &str, seen: &str) -> String {
        let (attribute, value, name) = (self.choice.attribute, self.value, self.name());
        format!("{attribute}: {value} ({name})\n--- expected\n{expected}\n--- seen\n{seen}\n\n")
    }
}

/// Runs every value of these choices, and checks the outcomes and the machine.
#[track_caller]
fn run(host: &Host, choices: &[Choice]) {
    let values =
        (choices.iter()).flat_map(|choice| choice.outcomes.iter().map(move |it| (choice, *it)));
    let runs = values
        .enumerate()
        .map(|(number, (choice, (value, outcome)))| Run {
            choice,
            value,
            outcome,
            number,
        });
    let runs: Vec<Run<'_>> = runs.collect();
    let project = host.path(PROJECT);
    fs::create_dir_all(project.join("diary")).unwrap();
    // The commands of the choices call the program under test by its name.
    if fs::create_dir(project.join("bin")).is_ok() {
        std::os::unix::fs::symlink(binary(), project.join("bin/wharfie")).unwrap();
    }
    for run in &runs {
        run.act(host, run.choice.before);
    }

    let mut wrong = String::new();
    let mut accepted = Vec::new();
    for run in runs {
        match run.outcome {
            Outcome::Shows(_) => accepted.push(run),
            Outcome::Refused(message) => wrong.extend(check_refusal(host, &run, message).err()),
        }
    }
    if !accepted.is_empty() {
        wrong.push_str(&check_together(host, &accepted));
    }
    assert!(wrong.is_empty(), "{wrong}");
}

/// Runs the values as one stack, and describes the outcomes that are wrong.
fn check_together(host: &Host, runs: &[Run<'_>]) -> String {
    let up = host.compose(PROJECT, &file(runs), "up -d");
    host.is_undamaged();
    up.succeeds();
    for run in runs {
        run.act(host, run.choice.after);
    }
    let deadline = Instant::now() + PATIENCE;
    let mut wrong = String::new();
    for run in runs {
        if let Outcome::Shows(expected) = run.outcome {
            wrong.extend(try_until(deadline, || run.check(host, expected)).err());
        }
    }
    in_project(host, "wharfie down -v -t0").succeeds();
    wrong
}

fn check_refusal(host: &Host, run: &Run<'_>, message: &str) -> Result<(), String> {
    let up = host.compose(PROJECT, &file(std::slice::from_ref(run)), "up -d");
    host.wharfie(&format!("-p {PROJECT} down -v -t0"));
    let message = run.fill(message);
    if up.code == 1 && up.stderr.contains(&message) {
        return Ok(());
    }
    Err(run.complaint(&message, &up.to_string()))
}

fn file(runs: &[Run<'_>]) -> String {
    let mut entries: Vec<_> = runs.iter().flat_map(Run::entries).collect();
    entries.sort_by_key(|(section, _)| *section);
    let mut text = String::new();
    for section in entries.chunk_by(|one, other| one.0 == other.0) {
        writeln!(text, "{}:", section[0].0).unwrap();
        text.extend(section.iter().map(|(_, entry)| entry.as_str()));
    }
    text
}

fn in_project(host: &Host, script: &str) -> Ran {
    let project = host.path(PROJECT);
    let project = project.display();
    host.shell(&format!("cd {project}; PATH={project}/bin:$PATH; {script}"))
}

fn output(ran: Ran) -> String {
    ran.stdout + &ran.stderr
}
