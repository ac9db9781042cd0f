use super::*;
use scheduler::state::testing::draw;

fn state(version: u64, shorthand: &str) -> State {
    let mut state = draw(shorthand);
    state.version = version;
    state
}

fn open(directory: &tempfile::TempDir) -> Events {
    Events::open(directory.path())
}

/// Checks the past events and their versions: `ACTION VERSION/COMPLETE_VERSION`.
#[track_caller]
fn check(events: &Events, expected: &str) -> Subscription {
    let subscription = events.subscribe();
    let texts: Vec<String> = (subscription.past.iter())
        .map(|event| {
            format!(
                "{} {}/{}",
                event.action, event.version, event.complete_version
            )
        })
        .collect();
    assert_eq!(texts.join(", "), expected);
    subscription
}

#[test]
fn only_the_last_event_of_a_state_completes_its_version() {
    let directory = tempfile::tempdir().unwrap();
    let events = open(&directory);
    let (before, after) = (
        state(5, "c running"),
        state(8, "c complete exit=0\nd ready"),
    );
    events.begin(&before, Versions::Replicated);
    events.publish_diff(&before, &after, Versions::Replicated);
    events.image("sha256:1", "web", "pull");
    let subscription = check(&events, "create 8/5, die 8/8, pull 0/0");
    assert_eq!((subscription.complete_since, subscription.version), (5, 8));
}

#[test]
fn a_restart_keeps_events_unless_they_are_from_another_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let events = open(&directory);
    let (before, after) = (state(5, "c running"), state(8, "c complete exit=0"));
    events.begin(&before, Versions::Replicated);
    events.publish_diff(&before, &after, Versions::Replicated);
    assert_eq!(events.write_from(0), 1);

    let restarted = open(&directory);
    restarted.begin(&after, Versions::Replicated);
    let subscription = check(&restarted, "die 8/8");
    assert_eq!((subscription.complete_since, subscription.version), (8, 8));

    let joined = open(&directory);
    joined.begin(&state(3, ""), Versions::Replicated);
    assert_eq!(check(&joined, "").complete_since, 3);
}

#[test]
fn a_slow_reader_learns_how_many_events_it_has_missed() {
    let directory = tempfile::tempdir().unwrap();
    let events = open(&directory);
    for number in 0..HISTORY_LEN + 3 {
        events.image("sha256:1", &number.to_string(), "pull");
    }
    let next = events.next_events(1, 2);
    let names = next
        .events
        .iter()
        .map(|event| event.attributes["name"].as_str());
    assert_eq!(names.collect::<Vec<_>>(), ["3", "4"]);
    assert_eq!((next.missed, next.end), (2, 5));
    let end = *events.end().borrow();
    assert!(events.next_events(end, 2).events.is_empty());
}
