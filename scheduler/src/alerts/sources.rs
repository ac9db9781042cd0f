//! Alerts for Git sources that have stopped deploying. Nobody watches a terminal for those.

use wharfie_model::alert::Alert;
use wharfie_model::commit::short_commit;
use wharfie_model::source::Source;

use super::alert;
use crate::control_plane::history;
use crate::state::State;

/// `updates` are the alerts for failed updates, which are not repeated.
pub(super) fn failed(state: &State, updates: &[Alert]) -> Vec<Alert> {
    let active = state.sources.values().filter(|source| !source.is_paused);
    let problem =
        |source: &Source| unreadable(source).or_else(|| failed_commit(state, source, updates));
    active.filter_map(|source| problem(source)).collect()
}

fn unreadable(source: &Source) -> Option<Alert> {
    let title = format!("Source {} cannot read its repository", source.name);
    Some(alert(
        key(source),
        title,
        source.status.fetch_error.as_ref()?,
    ))
}

fn failed_commit(state: &State, source: &Source, updates: &[Alert]) -> Option<Alert> {
    let (name, last) = (&source.name, source.status.last.as_ref()?);
    let error = last.error.as_ref().filter(|_| !last.was_paused)?;
    let newest = history::deployments(state, name).last();
    let is_reported = (newest.and_then(|it| it.commit.as_ref()))
        .is_some_and(|it| it.id == last.commit)
        && updates.iter().any(|it| it.key == format!("update/{name}"));
    let title = format!(
        "Source {name} cannot deploy commit {}",
        short_commit(&last.commit)
    );
    (!is_reported).then(|| Alert {
        occurred_at: Some(last.at),
        ..alert(key(source), title, error)
    })
}

fn key(source: &Source) -> String {
    format!("source/{}", source.name)
}
