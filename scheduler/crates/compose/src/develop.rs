//! `develop.watch`: the actions that `wharfie watch` takes when local files change.

use std::collections::BTreeMap;
use std::path::PathBuf;

use wharfie_model::container::Hook;

use super::ServiceBuild;
use super::document::{Entry, Node};
use super::project::Project;

/// One entry of `develop.watch`.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchTrigger {
    /// A local directory or file.
    pub path: PathBuf,
    /// The service's build, whose `.dockerignore` applies to the files in its context.
    pub build: Option<ServiceBuild>,
    pub action: WatchAction,
    /// The path in the container to which files are synced.
    pub target: Option<String>,
    /// Patterns as in a `.dockerignore`, relative to `path`. If there are any, other files are ignored.
    pub include: Vec<String>,
    /// Patterns of ignored files; a later pattern with `!` re-includes files.
    pub ignore: Vec<String>,
    /// Whether to sync all files on startup.
    pub initial_sync: bool,
    /// The command of [`WatchAction::SyncExec`].
    pub exec: Option<Hook>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchAction {
    Rebuild,
    Restart,
    Sync,
    SyncRestart,
    SyncExec,
}

impl WatchAction {
    /// Returns whether changed files are copied into the containers.
    pub fn syncs_files(self) -> bool {
        match self {
            Self::Sync | Self::SyncRestart | Self::SyncExec => true,
            Self::Rebuild | Self::Restart => false,
        }
    }
}

impl Project {
    /// Returns the `develop.watch` entries of each active service that has any.
    pub fn watch_triggers(&self) -> BTreeMap<String, Vec<WatchTrigger>> {
        let services = self.model.get("services").into_iter();
        services
            .flat_map(Node::entries)
            .filter_map(|(name, entry)| {
                let list = entry.node.get("develop")?.get("watch")?;
                let triggers: Vec<_> = (list.items().iter())
                    .filter_map(|node| trigger(node, self.builds.get(name), &self.environment))
                    .collect();
                (!triggers.is_empty()).then(|| (name.to_owned(), triggers))
            })
            .collect()
    }
}

fn trigger(
    node: &Node,
    build: Option<&ServiceBuild>,
    variables: &BTreeMap<String, String>,
) -> Option<WatchTrigger> {
    let text = |key: &str| node.get_str(key).map(str::to_owned);
    let action = match node.get_str("action")? {
        "rebuild" => WatchAction::Rebuild,
        "restart" => WatchAction::Restart,
        "sync+restart" => WatchAction::SyncRestart,
        "sync+exec" => WatchAction::SyncExec,
        _ => WatchAction::Sync,
    };
    Some(WatchTrigger {
        path: text("path")?.into(),
        build: build.cloned(),
        action,
        target: text("target"),
        include: texts(node, "include"),
        ignore: texts(node, "ignore"),
        initial_sync: node.get_bool("initial_sync").unwrap_or(false),
        exec: node.get("exec").map(|node| hook(node, variables)),
    })
}

/// Builds a hook. A variable without a value inherits the project's value, if any.
fn hook(node: &Node, variables: &BTreeMap<String, String>) -> Hook {
    let text = |key: &str| node.get_str(key).map(str::to_owned);
    let environment = node.get("environment").into_iter().flat_map(Node::entries);
    let variable = |(name, entry): (&str, &Entry)| {
        let value = entry.node.as_str().map(str::to_owned);
        (
            name.to_owned(),
            value.or_else(|| variables.get(name).cloned()),
        )
    };
    Hook {
        command: texts(node, "command"),
        user: text("user"),
        privileged: node.get_bool("privileged").unwrap_or(false),
        working_dir: text("working_dir"),
        environment: environment.map(variable).collect(),
    }
}

fn texts(node: &Node, key: &str) -> Vec<String> {
    let items = node.get(key).map(Node::items).unwrap_or_default();
    items
        .iter()
        .filter_map(Node::as_str)
        .map(str::to_owned)
        .collect()
}
