//! Tells the user that a new, empty volume has the name of earlier data in the backup repository.

use std::collections::BTreeSet;
use std::time::Duration;

use scheduler::state::State;
use tokio::time::timeout;
use wharfie_backup::choice::{At, VolumeSnapshots};
use wharfie_model::backup::SnapshotList;
use wharfie_model::stack::Stack;

use super::{repository, restic};
use crate::Context;
use crate::error::EngineError;

/// A deployment does not depend on the repository.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the warnings for the volumes with `backup` that a deployment of the `selected` services creates.
pub(in crate::x) async fn warnings(
    context: &Context,
    state: &State,
    stack: &Stack,
    selected: &BTreeSet<String>,
) -> Vec<String> {
    let new = new_volumes(state, stack, selected);
    if new.is_empty() || state.repository.is_none() {
        return Vec::new();
    }
    let list = match list(context, state).await {
        Ok(list) => list,
        Err(error) => {
            let names = Vec::from_iter(new).join(", ");
            return vec![format!(
                "cannot tell whether the backup repository has earlier data of {names}: {error}"
            )];
        }
    };
    let mut names = BTreeSet::from_iter(list.snapshots.iter().flat_map(|it| it.contents.keys()));
    names.retain(|name| {
        !state.volumes.contains_key(*name) && new.iter().any(|it| matches(it, name))
    });
    let warning = |name: &String| {
        let (list, status) = (&list, None);
        let earlier = VolumeSnapshots { list, name, status }.others(&At::Latest);
        format!(
            "volume {name} starts empty, but the backup repository has earlier data with this name: {}. To use it, run `wharfie volume restore --at ID {name}`",
            earlier.join("; ")
        )
    };
    names.into_iter().map(warning).collect()
}

/// Returns names, and the templates of the names of services that are new.
fn new_volumes<'a>(
    state: &State,
    stack: &'a Stack,
    selected: &BTreeSet<String>,
) -> BTreeSet<&'a str> {
    let mut new = Vec::new();
    for service in selected.iter().filter_map(|name| stack.services.get(name)) {
        let mounted = stack.volumes.values().filter(|it| {
            service
                .container
                .named_volumes()
                .any(|name| name == it.name)
        });
        new.extend(mounted.filter(|it| !state.volumes.contains_key(&it.name)));
        if state.service_named(&stack.name, &service.name).is_none() {
            new.extend(service.volume_templates.values());
        }
    }
    new.retain(|it| it.backup.is_some() && !it.external);
    new.into_iter().map(|it| it.name.as_str()).collect()
}

async fn list(context: &Context, state: &State) -> Result<SnapshotList, EngineError> {
    let restic = restic(context, &repository(state)?.access)?;
    let listed = timeout(LIST_TIMEOUT, restic.snapshots()).await;
    Ok(listed.map_err(|_| EngineError::Unavailable("it has not responded in time".into()))??)
}

/// Returns whether a template such as `data-{{.Task.Slot}}` can give this name.
fn matches(template: &str, name: &str) -> bool {
    match template.split_once("{{").zip(template.rsplit_once("}}")) {
        Some(((prefix, _), (_, suffix))) => name
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.ends_with(suffix)),
        None => template == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_matches_its_instances() {
        assert!(matches("data", "data") && !matches("data", "data-1"));
        assert!(matches("db-{{.Task.Slot}}-data", "db-2-data"));
        assert!(!matches("db-{{.Task.Slot}}-data", "db-2-log"));
    }
}
