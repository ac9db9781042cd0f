//! Random sequences of deployments, commands and failures, which interrupt each other at any point.
//!
//! ```text
//! up ─► steps ─► the nodes recover ─► check ─► up with a good file ─► check
//!
//! PROPTEST_CASES=100000 PROPTEST_RNG_SEED=2 cargo test -p scheduler --lib sequences
//! ```

mod checks;
mod pre_start;
mod run;

use proptest::prelude::*;
use proptest::sample::select;

use self::run::Run;
use super::fleet::Fate;

/// The parts of the file that no step changes, in the shorthand of [`stack`](crate::control_plane::tests::world::stack).
#[derive(Clone, Debug)]
struct Settings {
    web: &'static str,
    /// The dependency of `web` on `db`.
    needs: &'static str,
    db: &'static str,
    /// `None` until a step adds a migration.
    migration: Option<&'static str>,
    /// The seconds that a container takes to stop.
    stop_seconds: u64,
}

/// An action in a sequence. A new image either has a fate, or works.
#[derive(Clone, Copy, Debug)]
enum Action {
    UpdateWeb(Option<Fate>),
    UpdateDb(Option<Fate>),
    /// A new version of `web` with its migration. A migration without a fate runs until the end of
    /// the steps.
    Migrate(Option<Fate>),
    /// All three services at once. The fate applies to `db`.
    UpdateAll(Option<Fate>),
    SameFile,
    PreviousFile,
    RollBack,
    RollBackWeb,
    Promote,
    Abort,
    Pause,
    Resume,
    Stop,
    Start,
    /// `down`, immediately followed by a deployment of the same file.
    DownAndUp,
    Restart(&'static str),
    Backup,
    /// The number selects among the running containers of `web`.
    Crash(usize),
    BecomeUnhealthy(usize),
    LoseNode(&'static str),
    Drain(&'static str),
    RecoverNodes,
    Rebalance,
    /// Requests to the domain of `web`, with the percentages of errors of the canary and the others.
    Request([u64; 2]),
}

/// The time until the next action.
#[derive(Clone, Copy, Debug)]
enum Pause {
    Decisions(usize),
    Seconds(u64),
}

fn settings() -> impl Strategy<Value = Settings> {
    let web = select(vec![
        "",
        "x3",
        "global",
        "volume data",
        "start-first",
        "x3 start-first one-by-one",
        "x3 start-first or-else rollback",
        "x3 one-by-one or-else rollback",
        "x3 canary 1",
        "x3 canary 1 promoted-after 30",
        "x3 canary 2 start-first or-else rollback",
    ]);
    let needs = select(vec![
        "",
        "needs db:started",
        "needs db:started+restart",
        "needs db:started borrows db",
        "needs db:started inside db",
    ]);
    let db = select(vec!["", "monitor 6", "monitor 6 or-else rollback"]);
    let migration = select(vec![None, Some(""), Some("job 1/1")]);
    let all = (web, needs, db, migration, select(vec![0, 5]));
    let all = all.prop_filter(
        "a global service cannot join one container",
        |(web, needs, ..)| *web != "global" || !needs.ends_with(" db"),
    );
    all.prop_map(|(web, needs, db, migration, stop_seconds)| Settings {
        web,
        needs,
        db,
        migration,
        stop_seconds,
    })
}

fn action() -> impl Strategy<Value = Action> {
    use Fate::{Completes, Crashes, Hangs, Missing, Unhealthy};
    let server = || {
        let failure = select(vec![Missing, Crashes, Hangs, Unhealthy]);
        proptest::option::of(failure)
    };
    let migration = select(vec![Some(Completes), None, Some(Crashes), Some(Missing)]);
    let node = || select(vec!["n1", "n2", "n3"]);
    let command = select(vec![
        Action::SameFile,
        Action::PreviousFile,
        Action::RollBack,
        Action::RollBackWeb,
        Action::Promote,
        Action::Abort,
        Action::Pause,
        Action::Resume,
        Action::Stop,
        Action::Start,
        Action::DownAndUp,
        Action::Restart("web"),
        Action::Restart("db"),
        Action::Backup,
        Action::RecoverNodes,
    ]);
    prop_oneof![
        4 => server().prop_map(Action::UpdateWeb),
        1 => server().prop_map(Action::UpdateDb),
        2 => migration.prop_map(Action::Migrate),
        1 => server().prop_map(Action::UpdateAll),
        8 => command,
        2 => (0..4usize).prop_map(Action::Crash),
        1 => (0..4usize).prop_map(Action::BecomeUnhealthy),
        1 => node().prop_map(Action::LoseNode),
        1 => node().prop_map(Action::Drain),
        2 => Just(Action::Rebalance),
    ]
}

fn pause() -> impl Strategy<Value = Pause> {
    prop_oneof![
        select(vec![900, 60, 7, 3, 0]).prop_map(Pause::Seconds),
        (0..6usize).prop_map(Pause::Decisions),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_stack_recovers_from_any_sequence(
        settings in settings(),
        steps in proptest::collection::vec((action(), pause()), 2..9),
    ) {
        Run::check(settings, &steps);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_stack_with_traffic_rules_recovers_from_any_sequence(
        web in select(vec![
            "x3 canary 1 traffic 10%",
            "x3 canary 1 traffic 10% promoted-after 30",
            "x3 canary 2 traffic 50% promoted-after 5 start-first or-else pause",
        ]),
        steps in proptest::collection::vec((action_or_requests(), pause()), 2..9),
    ) {
        let settings = Settings { web, needs: "", db: "", migration: None, stop_seconds: 0 };
        Run::check(settings, &steps);
    }
}

fn action_or_requests() -> impl Strategy<Value = Action> {
    prop_oneof![
        3 => action(),
        1 => Just(Action::UpdateWeb(None)),
        2 => select(vec![[0, 0], [100, 0], [50, 50]]).prop_map(Action::Request),
    ]
}

#[test]
fn a_migration_waits_for_a_database_that_was_lost_during_its_update() {
    let settings = Settings {
        web: "",
        needs: "",
        db: "monitor 6 or-else rollback",
        migration: None,
        stop_seconds: 0,
    };
    let steps = [
        (Action::UpdateDb(Some(Fate::Crashes)), Pause::Seconds(900)),
        (Action::UpdateWeb(None), Pause::Decisions(2)),
        (Action::LoseNode("n1"), Pause::Seconds(900)),
        (Action::Migrate(Some(Fate::Completes)), Pause::Seconds(900)),
    ];
    Run::check(settings, &steps);
}

#[test]
fn a_job_that_was_once_lost_with_its_node_still_waits_for_its_database() {
    let settings = Settings {
        web: "",
        needs: "",
        db: "",
        migration: Some("job 1/1"),
        stop_seconds: 0,
    };
    let steps = [
        (Action::UpdateDb(None), Pause::Decisions(3)),
        (Action::LoseNode("n2"), Pause::Seconds(900)),
        (Action::UpdateAll(Some(Fate::Missing)), Pause::Seconds(900)),
    ];
    Run::check(settings, &steps);
}

#[test]
fn a_sidecar_that_was_lost_during_its_owners_update_waits_for_its_migration() {
    let settings = Settings {
        web: "start-first",
        needs: "needs db:started inside db",
        db: "monitor 6",
        migration: None,
        stop_seconds: 0,
    };
    let steps = [
        (Action::UpdateDb(None), Pause::Seconds(3)),
        (Action::LoseNode("n1"), Pause::Seconds(900)),
        (Action::Migrate(Some(Fate::Completes)), Pause::Seconds(60)),
        (Action::Migrate(Some(Fate::Completes)), Pause::Seconds(900)),
    ];
    Run::check(settings, &steps);
}
