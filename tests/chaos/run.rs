//! Runs a schedule, and judges the history after each round.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use tempfile::TempDir;

use crate::history::{Change, Command, Plan, Restore};
use crate::schedule::{HOSTS, Round, Schedule};
use crate::stack::Service;
use crate::support::soak;
use crate::world::World;
use crate::{action, check, clients, fault, observe};

/// How long the cluster must stay unchanged after a fault. A node may be marked down up to 5 seconds
/// after its last heartbeat, even if the fault is over by then.
const STEADY: Duration = Duration::from_secs(6);

/// A run that had a violation.
pub(crate) struct Failure {
    /// How many rounds had ended.
    pub(crate) rounds: usize,
    /// The name of the first check that failed.
    pub(crate) check: String,
    /// The schedule, the timeline and the violations.
    pub(crate) report: String,
}

/// Runs a schedule until the first round with a violation.
pub(crate) fn run(schedule: &Schedule) -> Result<(), Failure> {
    let world = World::new(schedule);
    let date = world
        .testbed
        .read()
        .cluster
        .switch()
        .shell("date -u +%T.%3N");
    world.note(format!("the nodes' logs say {}", date.stdout.trim()));
    let switch = world.testbed.read().cluster.switch().pid();
    let outcome = thread::scope(|scope| {
        let on_switch = scope.spawn(|| {
            let network = fs::File::open(format!("/proc/{switch}/ns/net")).unwrap();
            setns(network, CloneFlags::CLONE_NEWNET).unwrap();
            play(&world, schedule)
        });
        (on_switch.join()).unwrap_or_else(|_| Err("the test panicked".to_owned()))
    });
    let seed = schedule.seed;
    let summary = world.history.lock().summary();
    let seconds = world.now().as_secs();
    soak::report(&format!("chaos: seed {seed}: {seconds} s, {summary}"));
    let timeline = world.history.lock().timeline();
    let rounds = world.history.lock().changes.len();
    let outcome = outcome.map_err(|violations| {
        let evidence = save_evidence(&world, seed);
        format!(
            "{violations}\nThe nodes' logs are in {}.",
            evidence.display()
        )
    });
    // A host that is dropped compares its machine with the state at boot, and panics if they differ.
    let dropped = catch_unwind(AssertUnwindSafe(|| drop(world)));
    let outcome = outcome.and(dropped.map_err(|_| "a host is damaged; see above".to_owned()));
    if outcome.is_ok() {
        eprintln!("{timeline}");
    }
    outcome.map_err(|violations| Failure {
        rounds,
        check: violations
            .chars()
            .take_while(|it| !":\n".contains(*it))
            .collect(),
        report: format!("{schedule}\n{timeline}\n{violations}"),
    })
}

fn play(world: &World, schedule: &Schedule) -> Result<(), String> {
    with_threads(world, 0..HOSTS, clients::watch_node, || {
        action::resolve_doubt(world);
        observe::converge(world, Duration::ZERO);
        judge(world)?;
        with_threads(world, Service::ALL, clients::use_service, || {
            // The stores need something to lose.
            sleep(Duration::from_secs(1));
            (schedule.rounds.iter()).try_for_each(|round| play_round(world, round))
        })?;
        world.persist(|| world.command(world.home, "down --volumes").has_succeeded());
        observe::leftovers(world);
        judge(world)
    })
}

/// Runs `work`, and meanwhile one thread for each subject.
fn with_threads<T: Send>(
    world: &World,
    subjects: impl IntoIterator<Item = T>,
    thread: fn(&World, T, &AtomicBool),
    work: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = SetOnDrop(is_over);
        for subject in subjects {
            scope.spawn(move || thread(world, subject, is_over));
        }
        work()
    })
}

fn play_round(world: &World, round: &Round) -> Result<(), String> {
    world.note(round.to_string());
    (world.is_planned).store(round.is_planned(), Ordering::Relaxed);
    let (start, before) = (world.now(), observe::containers(world));
    let strikes = fault::aim(world, &round.faults, &before);
    let plan = act(world, round, &strikes);
    action::resolve_doubt(world);
    let steady = if strikes.is_empty() {
        Duration::ZERO
    } else {
        STEADY
    };
    observe::converge(world, steady);
    let members = world.intent.lock().members.clone();
    *world.entry_points.lock() = members;

    let (span, after) = (world.since(start), observe::containers(world));
    let mut history = world.history.lock();
    let is_open = |it: &&mut Restore| !it.is_acknowledged && span.contains(it.span);
    for restore in history.restores.iter_mut().filter(is_open) {
        restore.span.end = span.end;
    }
    let mut touches = fault::touches(&strikes, &before);
    touches.extend((round.actions.iter()).flat_map(|it| action::touches(it, &before)));
    history.changes.push(Change {
        span,
        is_planned: round.is_planned(),
        // A store has one container, and the other services have several.
        interrupts: touches.iter().copied().filter(|it| it.is_store()).collect(),
        touches,
        plan,
        before,
        after,
    });
    drop(history);
    let unreadable = observe::read_stores(world);
    judge(world).and(unreadable)
}

/// Performs the actions of a round while its faults come and go.
fn act(world: &World, round: &Round, strikes: &[fault::Strike]) -> Option<Plan> {
    thread::scope(|scope| {
        let start = |action| scope.spawn(move || action::perform(world, action));
        let actions: Vec<_> = round.actions.iter().map(start).collect();
        if !strikes.is_empty() {
            // After a panic, the actions must not wait for a repair.
            let _repaired = ClearFaults(world);
            sleep(round.delay);
            fault::inject(world, strikes);
            sleep(round.outage);
            // Waiting for the truth would turn every short fault into a long one.
            if round.outage > STEADY {
                // An update that has failed halfway promises no number of replicas.
                let is_idle = actions.iter().all(|action| action.is_finished())
                    && !world.intent.lock().is_in_doubt;
                observe::during_fault(world, is_idle && fault::calls_for_failover(strikes));
            }
            fault::repair(world, strikes);
        }
        let plans = actions.into_iter().filter_map(|it| it.join().unwrap());
        plans.last()
    })
}

fn judge(world: &World) -> Result<(), String> {
    observe::mounts(world);
    let violations = check::violations(&world.history.lock());
    violations
        .is_empty()
        .then_some(())
        .ok_or(violations.join("\n"))
}

/// Saves the nodes' logs and the cluster's own account, and returns the directory.
fn save_evidence(world: &World, seed: u64) -> PathBuf {
    let (prefix, parent) = (format!("chaos-{seed}-"), env!("CARGO_TARGET_TMPDIR"));
    // A seed may fail several times, each in its own way.
    let directory = TempDir::with_prefix_in(prefix, parent).unwrap().keep();
    for host in 0..HOSTS {
        let log = world.testbed.read().cluster.host(host).agent_log();
        fs::write(directory.join(format!("node{host}.log")), log).unwrap();
    }
    let ask = |line| {
        let ran = world.query(world.home, line);
        format!("$ wharfie {line}\n{}{}\n", ran.stdout, ran.stderr)
    };
    let lines = ["node ls", "ps --all", "why", "rollout history", "volume ls"];
    fs::write(directory.join("status.txt"), lines.map(ask).concat()).unwrap();
    let history = world.history.lock();
    let output = |it: &Command| format!("{it}\n{}{}\n", it.stdout, it.stderr);
    let commands: String = history.commands.iter().map(output).collect();
    fs::write(directory.join("commands.txt"), commands).unwrap();
    directory
}

/// Ends the threads even if the run panics.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Marks all hosts as repaired.
struct ClearFaults<'a>(&'a World);

impl Drop for ClearFaults<'_> {
    fn drop(&mut self) {
        self.0.faulty.lock().clear();
    }
}
