//! Follows `volumes_from` and shared namespaces from one container to the next.

use std::collections::BTreeSet;

use wharfie_model::task::Task;

/// Depth limit for `volumes_from`: a container may share the volumes of another that in turn shares
/// them.
pub const MAX_SHARING_DEPTH: usize = 8;

/// Returns a task, and then each task that `next` leads to in at most [`MAX_SHARING_DEPTH`] steps.
///
/// Each task is visited once, because a few dozen services can have billions of paths between them.
pub(crate) fn reachable<'a, I: IntoIterator<Item = &'a Task>>(
    task: &'a Task,
    next: impl Fn(&'a Task) -> I,
) -> Vec<&'a Task> {
    let (mut found, mut seen, mut visited) = (vec![task], BTreeSet::new(), 0);
    for _ in 0..MAX_SHARING_DEPTH {
        let neighbors = found.iter().skip(visited).flat_map(|task| next(task));
        let added = Vec::from_iter(neighbors.filter(|other| seen.insert(&other.id)));
        visited = found.len();
        found.extend(added);
    }
    found
}
