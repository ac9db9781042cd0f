//! Derives from a seed what the users do and what goes wrong.
//!
//! A schedule is a sequence of rounds. In a round, the actions start together, and the faults
//! strike while they run. Each round ends with a repaired cluster that has converged. A round with
//! one action and no fault is a *planned change*, for which wharfie promises the most.

use std::fmt;
use std::time::Duration;

use crate::stack::{Definition, Service, Stack};
use crate::support::random::Random;

/// Hosts 0 to 2 are managers, and the others are workers.
pub(crate) const MANAGERS: usize = 3;
pub(crate) const HOSTS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    pub(crate) seed: u64,
    /// The manager that has the project directory.
    pub(crate) home: usize,
    pub(crate) stack: Stack,
    pub(crate) rounds: Vec<Round>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) number: usize,
    pub(crate) actions: Vec<Action>,
    /// Sorted by kind.
    pub(crate) faults: Vec<Fault>,
    /// The time from the start of the actions to the faults.
    pub(crate) delay: Duration,
    /// The minimum time from the faults to their repair.
    pub(crate) outage: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Runs `plan` and `up` with these definitions, and this many replicas of `web`.
    Update(Vec<Definition>, Option<usize>),
    Scale(usize),
    /// Deploys a definition, and then rolls it back.
    Rollback(Definition),
    Restart(Service),
    /// Drains a host until it is empty, and then activates it.
    Drain(usize),
    /// Spreads the containers over the hosts again.
    Rebalance,
    /// Moves the named volume to a host.
    Move(usize),
    Backup(Backup),
    /// Restores the named volume from the latest backup.
    Restore,
    /// Prunes all unused objects on every host.
    Prune,
    /// Drains the spare host, and takes it out of the cluster.
    Remove,
    /// Joins the spare host again, in its former role.
    Join,
    /// Restarts the nodes one by one, on the binary under test.
    Upgrade,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Backup {
    Volume,
    PausedVolume,
    Cluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) target: Target,
}

/// What happens to a host. Faults strike in this order and are repaired in reverse, because the
/// network faults need every host to be on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    /// The host loses contact with the other hosts, but not with the clients.
    Isolate,
    /// The host and this one lose contact with the other hosts.
    SplitWith(usize),
    /// The host and this one lose contact with each other.
    CutFrom(usize),
    /// The host's packets to the other hosts are lost.
    Mute,
    /// The other hosts' packets to the host are lost.
    Deafen,
    Unplug,
    /// The link has this many kilobits per second, and packets queue for up to two seconds.
    Delay(u32),
    FillDisk,
    /// The wall clock jumps by this many seconds, and the repair sets it right.
    JumpClock(i64),
    KillContainers,
    KillNode,
    PauseNode,
    PowerOff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Host(usize),
    /// The leader at the start of the round.
    Leader,
    /// The host that runs this store at the start of the round.
    HostOf(Service),
    Everyone,
}

impl Schedule {
    /// Generates up to 20 rounds. Every fourth seed is short.
    pub(crate) fn generate(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let home = random.index(MANAGERS);
        let spare = (home + 1 + random.index(HOSTS - 1)) % HOSTS;
        let stack = Stack::generate(spare, &mut random);
        let mut generator = Generator {
            random,
            spare,
            is_spare_out: false,
            has_backup: false,
        };
        let count = [3, 10, 15, 20][(seed % 4) as usize];
        Self {
            seed,
            home,
            stack,
            rounds: (1..=count).map(|number| generator.round(number)).collect(),
        }
    }
}

impl Round {
    pub(crate) fn is_planned(&self) -> bool {
        self.faults.is_empty() && self.actions.len() == 1
    }
}

struct Generator {
    random: Random,
    spare: usize,
    is_spare_out: bool,
    has_backup: bool,
}

impl Generator {
    fn round(&mut self, number: usize) -> Round {
        let (actions, faults) = match self.random.index(20) {
            0..7 => (1, 0),
            7..9 => (2, 0),
            9..11 => (0, 1),
            11..16 => (1, 1),
            16..18 => (1, 2),
            _ => (2, 1),
        };
        // Two actions of one group would contradict each other, which leaves nothing to expect.
        let groups = [Self::stack_action, Self::volume_action, Self::node_action];
        let first = *self.random.pick(&[0, 0, 1, 2]);
        let second = (first + 1 + self.random.index(2)) % groups.len();
        let actions = if (actions, faults) == (1, 0) && self.random.happens(120) {
            vec![Action::Upgrade]
        } else {
            let chosen = [first, second].into_iter().take(actions);
            chosen.map(|group| groups[group](self, number)).collect()
        };
        let mut faults: Vec<Fault> = (0..faults).map(|_| self.fault()).collect();
        faults.sort_by_key(|fault| fault.kind);
        let longest_delay = *self.random.pick(&[200, 1000, 3000]);
        Round {
            number,
            actions,
            faults,
            delay: Duration::from_millis(self.random.between(0, longest_delay)),
            // A node is suspect after 2.5 seconds, and down after 5.
            outage: Duration::from_secs(*self.random.pick(&[1, 3, 5, 8, 8, 12])),
        }
    }

    fn stack_action(&mut self, version: usize) -> Action {
        let random = &mut self.random;
        let (service, replicas) = (*random.pick(&Service::ALL), 2 + random.index(4));
        match random.index(10) {
            0..5 => {
                let mut services = Service::ALL.to_vec();
                services.retain(|other| *other == service || random.happens(500));
                let define = |service| Definition::generate(service, version, random);
                let definitions = services.into_iter().map(define).collect();
                Action::Update(definitions, random.happens(300).then_some(replicas))
            }
            5..8 => {
                let mut definition = Definition::generate(service, version, random);
                definition.is_broken = random.happens(500);
                Action::Rollback(definition)
            }
            8 => Action::Scale(replicas),
            _ => Action::Restart(service),
        }
    }

    fn volume_action(&mut self, _: usize) -> Action {
        match self.random.index(10) {
            0..3 => Action::Move((self.spare + 1 + self.random.index(HOSTS - 1)) % HOSTS),
            3..5 => Action::Prune,
            5..9 if self.has_backup => Action::Restore,
            _ => {
                self.has_backup = true;
                let kinds = [Backup::Volume, Backup::PausedVolume, Backup::Cluster];
                Action::Backup(*self.random.pick(&kinds))
            }
        }
    }

    fn node_action(&mut self, round: usize) -> Action {
        let host = self.random.index(HOSTS);
        let is_absent = self.is_spare_out && host == self.spare;
        if !is_absent && self.random.happens(500) {
            // By then, earlier rounds have left the hosts uneven.
            if round.is_multiple_of(3) {
                return Action::Rebalance;
            }
            return Action::Drain(host);
        }
        self.is_spare_out = !self.is_spare_out;
        if self.is_spare_out {
            Action::Remove
        } else {
            Action::Join
        }
    }

    fn fault(&mut self) -> Fault {
        let random = &mut self.random;
        let other = random.index(HOSTS);
        let seconds = *random.pick(&[3, 45, 3600, 86_400]) * *random.pick(&[-1, 1]);
        let kinds = [
            FaultKind::Isolate,
            FaultKind::SplitWith(other),
            FaultKind::CutFrom(other),
            FaultKind::Mute,
            FaultKind::Deafen,
            FaultKind::Unplug,
            FaultKind::Delay(*random.pick(&[32, 128])),
            FaultKind::FillDisk,
            FaultKind::FillDisk,
            FaultKind::JumpClock(seconds),
            FaultKind::JumpClock(-seconds),
            FaultKind::KillContainers,
            FaultKind::KillNode,
            FaultKind::KillNode,
            FaultKind::PauseNode,
            FaultKind::PowerOff,
            FaultKind::PowerOff,
            FaultKind::PowerOff,
        ];
        let kind = *random.pick(&kinds);
        let stores: Vec<Service> = Service::stores().collect();
        let target = match random.index(10) {
            0 if matches!(kind, FaultKind::PowerOff | FaultKind::KillNode) => Target::Everyone,
            0..4 => Target::Leader,
            4..6 => Target::HostOf(Service::Named),
            6..8 => Target::HostOf(*random.pick(&stores)),
            _ => Target::Host(random.index(HOSTS)),
        };
        Fault { kind, target }
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seed, home, spare) = (self.seed, self.home, self.stack.spare);
        writeln!(f, "seed {seed}: project on node{home}, spare node{spare}")?;
        writeln!(
            f,
            "round 0: deploy {}",
            list(self.stack.definitions.values())
        )?;
        (self.rounds.iter()).try_for_each(|round| writeln!(f, "{round}"))
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts: Vec<String> = self.actions.iter().map(Action::to_string).collect();
        for Fault { kind, target } in &self.faults {
            let (delay, outage) = (self.delay, self.outage);
            parts.push(format!(
                "{kind:?} on {target:?} after {delay:?} for {outage:?}"
            ));
        }
        write!(f, "round {}: {}", self.number, parts.join(" + "))
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Update(definitions, None) => write!(f, "Update({})", list(definitions)),
            Self::Update(definitions, Some(replicas)) => {
                write!(f, "Update({}, {replicas} replicas)", list(definitions))
            }
            Self::Rollback(definition) => write!(f, "Rollback({definition})"),
            other => write!(f, "{other:?}"),
        }
    }
}

fn list<'a>(definitions: impl IntoIterator<Item = &'a Definition>) -> String {
    let texts: Vec<String> = (definitions.into_iter().map(Definition::to_string)).collect();
    texts.join(", ")
}

#[test]
fn a_seed_determines_its_schedule() {
    assert_eq!(Schedule::generate(1), Schedule::generate(1));
    assert_ne!(Schedule::generate(1).rounds, Schedule::generate(5).rounds);
}

#[test]
fn thirty_seeds_have_every_action_and_every_fault() {
    let text: String = (0..30)
        .map(|it| Schedule::generate(it).to_string())
        .collect();
    let words = "Update Scale Rollback(broken Restart Drain Move Backup Restore Prune Remove Join \
                 Upgrade Rebalance Isolate SplitWith CutFrom Mute Deafen Unplug Delay FillDisk JumpClock \
                 KillContainers KillNode PauseNode PowerOff Everyone";
    for word in words.split(' ') {
        assert!(text.contains(word), "{word}");
    }
}
