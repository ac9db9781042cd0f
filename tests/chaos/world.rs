//! What the threads of a run share: the hosts, the user's intentions, and the history.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};

use crate::history::{Command, Expectation, Goal, History, Span};
use crate::schedule::{HOSTS, Schedule};
use crate::stack::Stack;
use crate::support::binary;
use crate::testbed::Testbed;

/// How long the cluster may take for anything while its nodes are responsive. It is far longer than
/// needed, since the machine may be busy.
const PATIENCE: Duration = Duration::from_secs(120);
/// The same limit while nodes keep stalling. A node that hangs looks like one without CPU time.
const PATIENCE_WITH_STALLS: Duration = Duration::from_secs(420);
/// The time limit of a command, which includes the faults during it.
const COMMAND_LIMIT: Duration = Duration::from_secs(240);
/// The exit code of timeout(1) when the time is up.
const TIMED_OUT: i32 = 124;

pub(crate) struct World {
    /// Only a fault or an upgrade locks it for writing. Nobody holds it while a command runs.
    pub(crate) testbed: RwLock<Testbed>,
    /// The manager that has the project directory.
    pub(crate) home: usize,
    pub(crate) intent: Mutex<Intent>,
    /// The hosts that clients send requests to.
    pub(crate) entry_points: Mutex<BTreeSet<usize>>,
    /// The hosts that have a fault.
    pub(crate) faulty: Mutex<BTreeSet<usize>>,
    /// Whether the current round is a planned change.
    pub(crate) is_planned: AtomicBool,
    pub(crate) history: Mutex<History>,
    started: Instant,
}

/// What the user wants, and knows.
pub(crate) struct Intent {
    pub(crate) stack: Stack,
    /// Whether a failed command has left it unknown which definitions are deployed.
    pub(crate) is_in_doubt: bool,
    pub(crate) members: BTreeSet<usize>,
    /// The host that the named volume was moved to.
    pub(crate) volume_host: Option<usize>,
    /// The file of the latest backup, and when it was made.
    pub(crate) backup: Option<(String, Span)>,
}

impl World {
    pub(crate) fn new(schedule: &Schedule) -> Self {
        Self {
            testbed: RwLock::new(Testbed::new(schedule.home)),
            home: schedule.home,
            intent: Mutex::new(Intent {
                stack: schedule.stack.clone(),
                is_in_doubt: true,
                members: (0..HOSTS).collect(),
                volume_host: None,
                backup: None,
            }),
            entry_points: Mutex::new((0..HOSTS).collect()),
            faulty: Mutex::default(),
            is_planned: AtomicBool::new(false),
            history: Mutex::default(),
            started: Instant::now(),
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the span that ends now.
    pub(crate) fn since(&self, start: Duration) -> Span {
        let end = self.now();
        Span { start, end }
    }

    pub(crate) fn note(&self, text: String) {
        self.history.lock().notes.push((self.now(), text));
    }

    pub(crate) fn goal(&self) -> Goal {
        let intent = self.intent.lock();
        let definitions = intent.stack.definitions.values();
        Goal {
            members: intent.members.clone(),
            versions: definitions.map(|it| (it.service, it.version)).collect(),
            replicas: intent.stack.replicas,
            volume_host: intent.volume_host,
        }
    }

    /// Runs a user's command on a host, and records it.
    pub(crate) fn command(&self, host: usize, line: &str) -> Command {
        self.command_expecting(Expectation::Success, host, line)
    }

    pub(crate) fn command_expecting(
        &self,
        expectation: Expectation,
        host: usize,
        line: &str,
    ) -> Command {
        let command = Command {
            expectation,
            ..self.query(host, line)
        };
        self.history.lock().commands.push(command.clone());
        command
    }

    /// Runs a command on a host, without recording it.
    pub(crate) fn query(&self, host: usize, line: &str) -> Command {
        let start = self.now();
        let testbed = self.testbed.read();
        let mut command = testbed.cluster.host(host).command("timeout");
        command
            .args([&COMMAND_LIMIT.as_secs().to_string(), binary()])
            .args(line.split(' '))
            .env("COMPOSE_PROJECT_NAME", "app")
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let child = command.spawn().unwrap();
        drop(testbed);
        let output = child.wait_with_output().unwrap();
        Command {
            span: self.since(start),
            host,
            line: line.to_owned(),
            expectation: Expectation::Success,
            code: Some(output.status.code().unwrap_or(-1)).filter(|code| *code != TIMED_OUT),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Returns whether a wait that began at this time has failed.
    pub(crate) fn is_out_of_patience(&self, since: Duration) -> bool {
        let history = self.history.lock();
        let stalls = history.stalls.iter().map(|(_, span)| span.end);
        let responsive_since = stalls.fold(since, Duration::max);
        let now = self.now();
        now > responsive_since + PATIENCE || now > since + PATIENCE_WITH_STALLS
    }

    /// Repeats an attempt until it succeeds, and returns whether it did. Time with a fault does not
    /// count against [`PATIENCE`].
    pub(crate) fn persist(&self, mut attempt: impl FnMut() -> bool) -> bool {
        let (mut since, mut pause) = (self.now(), Duration::from_millis(200));
        while !attempt() {
            if !self.faulty.lock().is_empty() {
                since = self.now();
            } else if self.is_out_of_patience(since) || self.is_damaged() {
                return false;
            }
            std::thread::sleep(pause);
            pause = (pause * 3 / 2).min(Duration::from_secs(2));
        }
        true
    }

    /// Returns whether a host has lost its own mounts, after which waiting is pointless.
    fn is_damaged(&self) -> bool {
        let testbed = self.testbed.read();
        (0..HOSTS).any(|host| !testbed.changed_mounts(host, false).is_empty())
    }
}

impl Command {
    pub(crate) fn has_succeeded(&self) -> bool {
        self.code == Some(0)
    }
}
