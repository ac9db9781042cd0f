use super::*;
use scheduler::state::testing::draw;
use scheduler::state::{Batch, Change};
use wharfie_model::id::TaskId;
use wharfie_model::task::{DesiredState, StopRequest};

/// Checks the actions, in order, between two states given in shorthand.
#[track_caller]
fn check(before: &str, after: &str, expected: &str) {
    let events = diff(&draw(before), &draw(after));
    let actions: Vec<_> = events
        .iter()
        .map(|event| match event.attributes.get("exitCode") {
            Some(code) => format!("{} {}({code})", event.actor, event.action),
            None => format!("{} {}", event.actor, event.action),
        })
        .collect();
    assert_eq!(actions.join(", "), expected, "{before} => {after}");
}

#[test]
fn each_container_lifecycle_step_emits_an_event() {
    check("", "c ready", "c create");
    check("c ready", "c running", "c start");
    check("c running", "c complete exit=0", "c die(0)");
    check("c running", "c shutdown exit=143", "c die(143), c stop");
    check("c complete exit=0", "", "c destroy");
}

#[test]
fn skipped_steps_between_two_states_emit_events() {
    check("", "c failed exit=3", "c create, c start, c die(3)");
    check("c running", "", "c die(137), c destroy");
}

#[test]
fn each_signal_emits_one_kill_event() {
    let mut state = draw("c running");
    let mut signals_after = |request: StopRequest| {
        let before = state.clone();
        let change = Change::Desire(TaskId::new("0000"), DesiredState::Remove, Some(request));
        let batch = Batch {
            base: before.version,
            changes: vec![change],
            ..Batch::default()
        };
        state.apply(&batch).unwrap();
        let events = diff(&before, &state);
        Vec::from_iter(events.iter().map(|it| it.attributes["signal"].clone()))
    };
    assert_eq!(signals_after(StopRequest::default()), ["15"]);
    let removal = StopRequest {
        keeps_log: true,
        ..StopRequest::default()
    };
    assert!(signals_after(removal).is_empty());
    let kill = StopRequest {
        signal: Some("SIGKILL".to_owned()),
        ..StopRequest::default()
    };
    assert_eq!(signals_after(kill), ["9"]);
}

#[test]
fn a_restart_does_not_create_a_container() {
    check("c failed exit=1", "c failed exit=1\nc running", "c start");
}

#[test]
fn health_emits_an_event_after_the_first_result() {
    check("c running", "c running health=starting", "");
    check(
        "c running health=starting",
        "c running health=healthy",
        "c health_status: healthy",
    );
    check(
        "c running health=healthy",
        "c running health=unhealthy",
        "c health_status: unhealthy",
    );
}

#[test]
fn a_rename_emits_an_event() {
    check("c running", "c running name=d", "c rename");
}

#[test]
fn a_running_container_is_connected_and_disconnected() {
    let (one, both) = (
        "c running\nd running on=n",
        "c running on=n\nd running on=n",
    );
    check(one, both, "n connect");
    check(both, one, "n disconnect");
}

#[test]
fn equal_states_have_no_events() {
    check("c running\nd ready", "c running\nd ready", "");
}

#[test]
fn name_and_image_are_attributes() {
    let events = diff(&draw(""), &draw("c ready"));
    let attributes = &events[0].attributes;
    assert_eq!(attributes.get("name").map(String::as_str), Some("c"));
    assert_eq!(attributes.get("image").map(String::as_str), Some("bb:1"));
}
