//! Changes a plugin on all nodes. The request waits for the nodes that are ready; the others catch up later.
//! If a node that is not drained cannot pull or start the plugin, the change is undone everywhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use scheduler::control_plane::Command;
use tokio::time::{Instant, sleep};
use wharfie_api_types::docker::plugin::PluginStatus;
use wharfie_model::node::{Availability, Node, NodeState};
use wharfie_model::plugin::{Plugin, id_of};
use wharfie_sys::tasks;

use crate::error::EngineError;
use crate::{Context, proxy};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Includes the download.
const TIMEOUT: Duration = Duration::from_mins(15);
/// A node that has just died is marked as down sooner than this.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Answer {
    /// Its name.
    pub(super) node: String,
    is_drained: bool,
    statuses: Result<BTreeMap<String, PluginStatus>, EngineError>,
}

impl Answer {
    /// Returns `None` while the node has not tried this revision.
    pub(super) fn result(&self, id: &str, revision: Option<&String>) -> Option<Result<(), String>> {
        let status = match &self.statuses {
            Ok(statuses) => statuses.get(id).cloned().unwrap_or_default(),
            Err(error) => return Some(Err(error.to_string())),
        };
        (status.revision.as_ref() == revision).then(|| status.error.map_or(Ok(()), Err))
    }
}

pub(super) async fn survey(context: &Context) -> Vec<Answer> {
    let state = context.state();
    let mut answers = Vec::new();
    for node in state
        .nodes
        .values()
        .filter(|it| it.state() == NodeState::Ready)
    {
        answers.push(ask(context, node));
    }
    join_all(answers).await
}

async fn ask(context: &Context, node: &Node) -> Answer {
    let statuses = match proxy::node_target(context, &context.state(), &node.id) {
        Some(target) => proxy::get_json(context, &target, "/x/host/plugins").await,
        None => Ok(context.plugins.statuses()),
    };
    Answer {
        node: node.name().to_owned(),
        is_drained: node.availability == Availability::Drain,
        statuses,
    }
}

/// Goes on if the client disconnects.
pub(super) async fn change(
    context: &Arc<Context>,
    name: &str,
    old: Option<&Plugin>,
    new: Option<Plugin>,
) -> Result<(), EngineError> {
    let (context, name, old) = (context.clone(), name.to_owned(), old.cloned());
    let must_work = new.as_ref().is_some_and(|new| {
        new.is_enabled || old.as_ref().is_none_or(|old| old.digest != new.digest)
    });
    let changed = tasks::spawn(async move {
        let revision = commit(
            &context,
            &name,
            old.as_ref().map(|it| it.revision.clone()),
            new,
        )
        .await?;
        let result = wait(&context, &name, revision.as_ref()).await;
        if result.is_err() && must_work {
            let revision = commit(&context, &name, revision, old).await?;
            // The first error is the one to report.
            let _ = wait(&context, &name, revision.as_ref()).await;
        }
        result
    });
    changed
        .await
        .map_err(|error| EngineError::internal(&error))?
}

/// Returns the new revision.
async fn commit(
    context: &Context,
    name: &str,
    expected: Option<String>,
    plugin: Option<Plugin>,
) -> Result<Option<String>, EngineError> {
    let plugin = plugin.map(|it| {
        Box::new(Plugin {
            revision: hex::encode(rand::random::<[u8; 8]>()),
            ..it
        })
    });
    let revision = plugin.as_ref().map(|it| it.revision.clone());
    context
        .command(Command::SetPlugin {
            name: name.to_owned(),
            expected,
            plugin,
        })
        .await?;
    context.manager.read_index().await?;
    Ok(revision)
}

async fn wait(context: &Context, name: &str, revision: Option<&String>) -> Result<(), EngineError> {
    let (id, start, mut all_answered) = (id_of(name), Instant::now(), Instant::now());
    let failed = |node: &str, error: &str| {
        EngineError::Conflict(format!("plugin {name} failed on node {node}: {error}"))
    };
    while context.state().plugins.get(name).map(|it| &it.revision) == revision {
        let (answers, mut pending) = (survey(context).await, None);
        if answers.iter().all(|it| it.statuses.is_ok()) {
            all_answered = Instant::now();
        }
        for answer in answers {
            match answer.result(&id, revision) {
                Some(Ok(())) => {}
                Some(Err(_)) if answer.is_drained => {}
                Some(Err(error))
                    if answer.statuses.is_ok() || all_answered.elapsed() > UNREACHABLE_TIMEOUT =>
                {
                    return Err(failed(&answer.node, &error));
                }
                Some(Err(_)) | None => pending = Some(answer.node),
            }
        }
        match pending {
            None => return Ok(()),
            Some(node) if start.elapsed() > TIMEOUT => {
                return Err(failed(&node, "it was not ready in time"));
            }
            Some(_) => sleep(POLL_INTERVAL).await,
        }
    }
    Err(EngineError::Conflict(format!(
        "another command has changed plugin {name}"
    )))
}
