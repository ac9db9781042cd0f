//! Adds and removes Git sources, records their progress, and detects drift.
//!
//! The leader reads the repository and runs `up`. Its reports count only for the generation and the commit that the record
//! names, so work that a pause, a replacement or another leader has overtaken changes nothing.

mod command;

use std::sync::Arc;

use wharfie_model::deployment::{Deployment, DeploymentOutcome};
use wharfie_model::source::{Baseline, FinishedSync, RunningSync, Source, SourceStatus};

pub use self::command::{SourceCommand, SyncReport};
use super::command::Reply;
use super::error::CommandError;
use super::history;
use crate::state::{Change, Draft, State};

/// The object kind used in error messages.
const KIND: &str = "source";
/// After this many, a commit has failed. It may be what stops the leaders.
const MAX_INTERRUPTIONS: u32 = 3;

/// Returns how the stack differs from what its source last deployed, or `None` if it does not.
pub fn drift(state: &State, source: &Source) -> Option<String> {
    let baseline = source.status.baseline?;
    let stack = state.stacks.get(&source.name);
    let known: Vec<&Arc<Deployment>> = history::deployments(state, &source.name).collect();
    let (Some(newest), true) = (known.last(), stack.is_some_and(|it| it.removal.is_none())) else {
        return Some("the stack was removed".to_owned());
    };
    let deployed = known.iter().find(|it| baseline_of(it) == baseline);
    if deployed.is_none_or(|deployed| !history::is_same(&deployed.definition, &newest.definition)) {
        let (number, by) = (newest.number, &newest.by);
        return Some(format!("changed by {by} in deployment {number}"));
    }
    // Stopping or removing a service adds nothing to the history.
    newest.definition.services.keys().find_map(|name| {
        let service = state.service_named(&source.name, name);
        match service.filter(|service| service.removal.is_none()) {
            None => Some(format!("service {name} was removed")),
            Some(service) if !state.has_stopped_slots(&service.id) => None,
            Some(_) => Some(format!("service {name} was stopped")),
        }
    })
}

/// Returns the last commit that was deployed successfully, even if no sync has waited for its rollout to complete.
pub fn deployed_commit(state: &State, source: &Source) -> Option<String> {
    let status = &source.status;
    let is_complete = history::deployments(state, &source.name).any(|deployment| {
        status.baseline == Some(baseline_of(deployment))
            && deployment.outcome == DeploymentOutcome::Completed
    });
    let completed = status.unconfirmed.as_ref().filter(|_| is_complete);
    completed.or(status.deployed.as_ref()).cloned()
}

/// Returns the source with its polls, webhooks and unfinished work stopped.
pub fn paused(source: &Source, generation: u64) -> Source {
    let mut source = source.clone();
    source.is_paused = true;
    source.generation = generation;
    let status = &mut source.status;
    status.answered = status.requested;
    if let Some(running) = status.running.take() {
        // The stack may no longer match the last commit, so that one must not count as tried.
        let begun = status.baseline.filter(|_| running.is_rolling_out);
        status.last = begun.map(|begun| FinishedSync {
            commit: running.commit,
            at: begun.at,
            request: 0,
            error: Some("the source was paused during the rollout".to_owned()),
            was_paused: true,
            log: String::new(),
        });
    }
    source
}

pub(super) fn execute(
    draft: &mut Draft<'_>,
    name: String,
    command: SourceCommand,
) -> Result<Reply, CommandError> {
    // No two batches have the same version, so a generation is not reused even after a removal.
    let next_generation = draft.state().version;
    let known = draft.state().sources.get(&name).map(|it| (**it).clone());
    let kind = KIND.into();
    let source = match (command, known) {
        (SourceCommand::Add { replace: false, .. }, Some(_)) => {
            return Err(CommandError::ContentExists { kind, name });
        }
        (SourceCommand::Add { spec, secrets, .. }, known) => Source {
            name,
            spec: *spec,
            secrets: *secrets,
            generation: next_generation,
            is_paused: false,
            status: forced(known.map(|it| it.status).unwrap_or_default()),
        },
        (_, None) => return Err(CommandError::UnknownContent { kind, name }),
        (SourceCommand::Remove, Some(_)) => {
            draft.push(Change::RemoveSource(name));
            return Ok(Reply::Done);
        }
        (SourceCommand::Pause, Some(source)) => paused(&source, next_generation),
        (SourceCommand::Sync, Some(source)) => Source {
            status: forced(source.status),
            ..source
        },
        (SourceCommand::Check, Some(source)) if source.is_paused => return Ok(Reply::Done),
        (SourceCommand::Check | SourceCommand::Resume, Some(mut source)) => {
            // An interrupted commit is finished, unless someone has changed the stack since, as by a rollback.
            if source.is_paused && drift(draft.state(), &source).is_none() {
                source.status.last.take_if(|last| last.was_paused);
            }
            source.is_paused = false;
            source.status.requested += 1;
            source
        }
        (SourceCommand::Report { generation, report }, Some(mut source)) => {
            if generation != source.generation {
                return Err(overtaken(&name));
            }
            record(draft, &mut source, report)?;
            source
        }
    };
    draft.push(Change::SetSource(Arc::new(source)));
    Ok(Reply::Done)
}

/// Notes that a source has just deployed a commit.
///
/// # Errors
///
/// Returns [`CommandError`] if the source no longer wants that commit. A former leader must not undo its successor's work.
pub(super) fn record_deployment(
    draft: &mut Draft<'_>,
    name: &str,
    commit: &str,
) -> Result<(), CommandError> {
    let source = draft.state().sources.get(name);
    let mut source = (**source.ok_or_else(|| overtaken(name))?).clone();
    let running = source.status.running.as_mut();
    let running = running.filter(|running| running.commit == commit);
    running.ok_or_else(|| overtaken(name))?.is_rolling_out = true;
    source.status.deployed = deployed_commit(draft.state(), &source);
    source.status.unconfirmed = Some(commit.to_owned());
    let newest = history::deployments(draft.state(), name).last();
    source.status.baseline = newest.map(|it| baseline_of(it));
    draft.push(Change::SetSource(Arc::new(source)));
    Ok(())
}

fn record(draft: &Draft<'_>, source: &mut Source, report: SyncReport) -> Result<(), CommandError> {
    let status = &mut source.status;
    match report {
        SyncReport::Unchanged { request } => {
            status.fetch_error = None;
            status.answered = status.answered.max(request);
        }
        SyncReport::Skipped { request, commit } => {
            status.skipped = Some(commit);
            return record(draft, source, SyncReport::Unchanged { request });
        }
        SyncReport::FetchFailed { request, error } => {
            status.fetch_error = Some(error);
            status.answered = status.answered.max(request);
        }
        SyncReport::Started {
            commit,
            paths_digest,
        } => {
            status.fetch_error = None;
            (status.paths_digest, status.skipped) = (paths_digest, None);
            let resumed = status.running.take().filter(|it| it.commit == commit);
            status.running = Some(RunningSync {
                commit,
                is_rolling_out: false,
                interruptions: resumed.map_or(0, |it| it.interruptions),
            });
        }
        SyncReport::Interrupted => {
            let Some(running) = &mut status.running else {
                return Ok(());
            };
            running.interruptions += 1;
            if running.interruptions >= MAX_INTERRUPTIONS {
                let failed = SyncReport::Finished {
                    request: status.requested,
                    commit: running.commit.clone(),
                    error: Some(format!(
                        "the leader stopped {MAX_INTERRUPTIONS} times while it was deploying this commit"
                    )),
                    log: String::new(),
                };
                return record(draft, source, failed);
            }
        }
        SyncReport::Finished {
            request,
            commit,
            error,
            log,
        } => {
            if status.running.take().is_none_or(|it| it.commit != commit) {
                return Err(overtaken(&source.name));
            }
            status.answered = status.answered.max(request);
            status.unconfirmed.take_if(|it| *it == commit);
            if error.is_none() {
                status.deployed = Some(commit.clone());
            }
            status.last = Some(FinishedSync {
                commit,
                at: draft.now,
                request,
                error,
                was_paused: false,
                log,
            });
        }
    }
    Ok(())
}

fn forced(mut status: SourceStatus) -> SourceStatus {
    status.requested += 1;
    status.forced = status.requested;
    if let Some(running) = &mut status.running {
        running.interruptions = 0;
    }
    status
}

fn baseline_of(deployment: &Deployment) -> Baseline {
    Baseline {
        number: deployment.number,
        at: deployment.at,
    }
}

fn overtaken(name: &str) -> CommandError {
    CommandError::SyncOvertaken {
        name: name.to_owned(),
    }
}

#[cfg(test)]
mod tests;
