//! Derives the events of Git sources, which Docker lacks.
//!
//! | action | meaning |
//! |---|---|
//! | `create`, `update`, `remove`, `pause`, `unpause` | a user has changed the source |
//! | `deploy` | `commit` is live |
//! | `fail` | `commit` has failed or, without one, the repository cannot be read; `reason` says why |
//! | `recover` | the repository can be read again |

use std::collections::BTreeMap;

use scheduler::state::State;
use wharfie_api_types::x::event::{Event, EventType};
use wharfie_model::source::Source;

/// An action, and its attributes besides the name.
type Action = (&'static str, Vec<(&'static str, String)>);

pub(super) fn events(before: &State, after: &State) -> Vec<Event> {
    if before.sources.is_same(&after.sources) {
        return Vec::new();
    }
    let mut events = Vec::new();
    let mut push = |name: &str, (action, details): Action| {
        let details = details.into_iter().chain([("name", name.to_owned())]);
        let attributes: BTreeMap<_, _> = details
            .map(|(key, value)| (key.to_owned(), value))
            .collect();
        events.push(Event::of_state(
            after.at,
            EventType::Source,
            action,
            name,
            attributes,
        ));
    };
    for source in after.sources.values() {
        let old = before.sources.get(&source.name).map(AsRef::as_ref);
        for action in actions(old, source) {
            push(&source.name, action);
        }
    }
    for name in before.sources.keys() {
        if !after.sources.contains_key(name) {
            push(name, ("remove", Vec::new()));
        }
    }
    events
}

fn actions(old: Option<&Source>, new: &Source) -> Vec<Action> {
    let change = match old {
        None => Some("create"),
        Some(old) if old.spec != new.spec || old.secrets != new.secrets => Some("update"),
        Some(old) if old.is_paused == new.is_paused => None,
        Some(_) if new.is_paused => Some("pause"),
        Some(_) => Some("unpause"),
    };
    let mut actions: Vec<Action> = change.map(|it| (it, Vec::new())).into_iter().collect();
    let old = old.map(|old| &old.status);
    let had_fetch_error = old.is_some_and(|old| old.fetch_error.is_some());
    match (had_fetch_error, &new.status.fetch_error) {
        (false, Some(reason)) => actions.push(("fail", vec![("reason", reason.clone())])),
        (true, None) => actions.push(("recover", Vec::new())),
        (false, None) | (true, Some(_)) => {}
    }
    if let Some(last) = &new.status.last
        && old.is_none_or(|old| old.last.as_ref() != Some(last))
    {
        let commit = ("commit", last.commit.clone());
        actions.push(match &last.error {
            None => ("deploy", vec![commit]),
            Some(reason) => ("fail", vec![commit, ("reason", reason.clone())]),
        });
    }
    actions
}
