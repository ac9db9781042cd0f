//! Measures how fast the control plane places containers:
//! `cargo bench --profile dist --bench placement`.
//!
//! | part | what is real | what is not |
//! |---|---|---|
//! | placing | one manager: decisions, its log, its state, every node's assignment | its disk takes no time, nodes send nothing |
//! | at rest | the same, full | the same |
//! | durable | three managers that reach consensus, each with a file it waits for (`fdatasync`) | no network between them, no encryption |
//!
//! Bytes are the bytes requested from the allocator, which counts them. The swarmkit figures come
//! from a different program, measured with its own benchmark and store (HEAD of 2025, go 1.27.3,
//! two shared CPUs), without consensus or network. They are compared with `decided`, which covers
//! the same work here plus writing the log entry. Times are wall-clock times, with CPU times
//! alongside for shared machines.
//!
//! A node's assignment is built when it is sent: `told` ends once the nodes to notify are known,
//! and the line below shows how long it takes for one node.
//!
//! `SECONDS=n` limits how long a case may deploy (100). If that is
//! not enough, the figures cover what was deployed by then, and the output says so. `NODES=…`,
//! `SERVICES=…`, `REPLICAS=…` (comma-separated, one case each) replace the cases.

#![allow(
    unsafe_code,
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::cast_precision_loss,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

#[path = "placement/durable.rs"]
mod durable;
#[path = "placement/memory.rs"]
mod memory;
#[path = "placement/world.rs"]
mod world;

use std::time::{Duration, Instant};

use wharfie_model::task::{TaskState, TaskStatus};
use wharfie_model::task_report::Report;

use self::world::{Manager, Took, Wishes};

#[derive(Clone, Copy)]
struct Case {
    nodes: usize,
    services: usize,
    replicas: u32,
    wishes: Wishes,
}

/// swarmkit's results, in placements per wall-clock second.
const SWARMKIT: [(Case, f64); 2] = [
    (case(1_000, 10, 1_000, Wishes::Plain), 3_846.0),
    (case(1_000, 10, 1_000, Wishes::Spread), 3_822.0),
];

const fn case(nodes: usize, services: usize, replicas: u32, wishes: Wishes) -> Case {
    Case {
        nodes,
        services,
        replicas,
        wishes,
    }
}

fn main() {
    let limit = std::env::var("SECONDS").map_or(100, |it| it.parse().expect("SECONDS is a number"));
    let limit = Duration::from_secs(limit);
    println!(
        "| nodes | services × replicas | wishes | decided/s | per CPU second | × swarmkit | \
         told/s | one more service | bytes a task | in the whole manager |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    for case in cases() {
        run(&case, limit);
    }
    println!();
    durable::run();
}

fn cases() -> Vec<Case> {
    let numbers = |name: &str| -> Option<Vec<usize>> {
        let text = std::env::var(name).ok()?;
        Some(text.split(',').map(|it| it.parse().unwrap()).collect())
    };
    let sizes: Vec<(usize, usize, usize)> = if let Some(nodes) = numbers("NODES") {
        let services = numbers("SERVICES").expect("SERVICES beside NODES");
        let replicas = numbers("REPLICAS").expect("REPLICAS beside NODES");
        let sizes = nodes.into_iter().zip(services).zip(replicas);
        sizes
            .map(|((nodes, services), replicas)| (nodes, services, replicas))
            .collect()
    } else {
        vec![(1_000, 10, 1_000), (1_000, 100, 1_000)]
    };
    let wishes = [Wishes::Plain, Wishes::Constrained, Wishes::Spread];
    sizes
        .into_iter()
        .flat_map(|(nodes, services, replicas)| {
            wishes.map(|wishes| case(nodes, services, replicas as u32, wishes))
        })
        .collect()
}

fn run(case: &Case, limit: Duration) {
    let before = memory::bytes();
    let mut manager = Manager::new(case.nodes);
    let empty = memory::bytes() - before;
    let mut took = Took::default();
    // Deploy ten services per stack, one stack after another, as users do.
    let names: Vec<String> = (0..case.services).map(|it| format!("s{it}")).collect();
    let began = Instant::now();
    let mut services = 0;
    for (number, names) in names.chunks(10).enumerate() {
        if began.elapsed() > limit {
            println!("| the time was over after {services} services |");
            break;
        }
        services += names.len();
        took.add(manager.deploy(&format!("stack{number}"), names, case.replicas, case.wishes));
    }
    let tasks = manager.placed();
    let all = services * case.replicas as usize;
    assert_eq!(tasks, all, "all have a node");
    let one = manager.deploy("last", &["one".to_owned()], 1, case.wishes);
    let whole = (memory::bytes() - before - empty) / tasks;
    let rest = rest(&mut manager);
    let state = manager.into_state();
    let alone =
        (memory::bytes() - before).saturating_sub(world::bytes_of_nodes(case.nodes)) / tasks;
    drop(state);
    let rate = |time: Duration| tasks as f64 / time.as_secs_f64();
    let same = |(it, _): &&(Case, f64)| {
        let size = |it: &Case| (it.nodes, it.services, it.replicas, it.wishes);
        size(it) == size(case)
    };
    let ratio = SWARMKIT.iter().find(same);
    let ratio = ratio.map_or("".to_owned(), |(_, theirs)| {
        format!("{:.0}", rate(took.decided) / theirs)
    });
    println!(
        "| {} | {} × {} | {} | {:.0} | {:.0} | {ratio} | {:.0} | {} | {alone} | {whole} |",
        case.nodes,
        case.services,
        case.replicas,
        case.wishes.words(),
        rate(took.decided),
        rate(took.decided_cpu),
        rate(took.all),
        shown(one.all),
    );
    println!("{rest}");
}

/// Measures the CPU time of three events: heartbeats from all nodes with no changes, a node
/// reporting what is already known, and one task making progress.
fn rest(manager: &mut Manager) -> String {
    let heartbeats = manager.cpu(|manager| manager.hear_of_all());
    let tick = manager.cpu(Manager::tick);
    let task = manager.some_task();
    let node = task.node.clone().unwrap();
    let report = |status: TaskStatus| Report {
        tasks: vec![(task.id.clone(), status)],
        ..Report::default()
    };
    let known = report(task.status.clone());
    let nothing = manager.cpu(|manager| manager.report(&node, known));
    let running = TaskStatus::new(TaskState::Running, manager.now, "");
    let news = report(running);
    let one = manager.cpu(|manager| manager.report(&node, news));
    let assignment = manager.cpu(|manager| drop(manager.assignment(&node)));
    format!(
        "|  at rest | heartbeats of all {} | a tick {} | a report without news {} | with news {} | \
         what a node is told, put together {} |",
        shown(heartbeats),
        shown(tick),
        shown(nothing),
        shown(one),
        shown(assignment),
    )
}

fn shown(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1000.0)
}
