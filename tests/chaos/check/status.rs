//! Checks that `ps` and `why` tell the truth, which is what the kernel says is running.
//!
//! Reports take time to arrive, so the run repeats a snapshot until it passes. A snapshot that
//! fails in the history was therefore wrong for minutes.

use std::collections::BTreeSet;

use crate::history::{Container, History, Listed, Snapshot, Status, Why};
use crate::stack::Service;

pub(super) fn check(history: &History) -> Vec<String> {
    history.snapshots.iter().flat_map(untruths).collect()
}

pub(crate) fn untruths(snapshot: &Snapshot) -> Vec<String> {
    let Some(status) = &snapshot.status else {
        return Vec::new();
    };
    let mut untruths = Vec::new();
    for listed in status.ps.iter().filter(|it| is_running(it)) {
        if !snapshot.containers.iter().any(|it| describes(listed, it)) {
            untruths.push(format!("`ps` shows {listed:?}, which is not running"));
        }
    }
    for container in &snapshot.containers {
        let is_shown = (status.ps.iter()).any(|it| is_running(it) && describes(it, container));
        if !is_shown && !snapshot.faulty.contains(&container.host) {
            untruths.push(format!("`ps` does not show {container:?} as running"));
        }
    }
    for why in &status.why {
        let found = untruths_of_why(snapshot, status, why).into_iter();
        untruths.extend(found.map(|text| format!("`why {}` {text}", why.service)));
    }
    untruths
}

fn untruths_of_why(snapshot: &Snapshot, status: &Status, why: &Why) -> Vec<String> {
    let mut untruths = Vec::new();
    let own = || (status.ps.iter()).filter(|it| it.service == why.service && is_running(it));
    // During an update, two containers with the same name count as one.
    let names: BTreeSet<&String> = own().map(|it| &it.name).collect();
    if why.running != names.len() {
        let (said, real) = (why.running, names.len());
        untruths.push(format!("counts {said} running, but there are {real}"));
    }
    if why.running < why.wanted && why.reason.is_empty() && why.waiting.is_empty() {
        untruths.push("gives no reason for the missing containers".to_owned());
    }
    // A global service does not wait for nodes that are down.
    let is_global = why.service == Service::Edge.to_string();
    if why.running < why.wanted && why.phase == "settled" && !is_global {
        untruths.push("calls the service settled, although containers are missing".to_owned());
    }
    let locations = why.data.iter().filter_map(|it| it.split_once(" is on "));
    for (data, node) in locations {
        if snapshot.goal.is_some() && own().any(|it| it.node != node) {
            untruths.push(format!(
                "says that {data} is on {node}, but it runs elsewhere"
            ));
        }
    }
    untruths
}

/// Returns whether `ps` claims that the container has processes.
fn is_running(listed: &Listed) -> bool {
    matches!(listed.state.as_str(), "running" | "paused")
}

fn describes(listed: &Listed, container: &Container) -> bool {
    listed.id == container.id
        && listed.service == container.service.to_string()
        && listed.node == format!("node{}", container.host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{container, expect};
    use crate::history::Goal;
    use crate::stack::Service::Bind;

    /// Checks a true snapshot of one container after an edit.
    #[track_caller]
    fn check_with(edit: impl FnOnce(&mut Snapshot, &mut Status), expected: &[&str]) {
        let mut snapshot = Snapshot {
            containers: vec![container(Bind, 1, "a")],
            goal: Some(Goal::default()),
            ..Snapshot::default()
        };
        let mut status = Status::default();
        status.ps.push(Listed {
            id: "a".to_owned(),
            service: "bind".to_owned(),
            node: "node1".to_owned(),
            state: "running".to_owned(),
            ..Listed::default()
        });
        status.why.push(Why {
            service: "bind".to_owned(),
            wanted: 1,
            running: 1,
            data: vec!["the data of `/a` is on node1".to_owned()],
            ..Why::default()
        });
        edit(&mut snapshot, &mut status);
        snapshot.status = Some(status);
        let mut history = History::default();
        history.snapshots.push(snapshot);
        expect(&check(&history), expected);
    }

    #[test]
    fn ps_shows_exactly_the_running_containers() {
        check_with(|_, _| {}, &[]);
        check_with(|it, _| it.containers.clear(), &["which is not running"]);
        check_with(
            |it, _| it.containers.push(container(Bind, 2, "b")),
            &["does not show"],
        );
    }

    #[test]
    fn a_faulty_host_may_hide_containers_but_not_invent_them() {
        let hide = |it: &mut Snapshot, _: &mut Status| {
            it.containers.push(container(Bind, 2, "b"));
            it.faulty.insert(2);
        };
        check_with(hide, &[]);
        let invent = |it: &mut Snapshot, _: &mut Status| {
            it.containers.clear();
            it.faulty.insert(1);
        };
        check_with(invent, &["which is not running"]);
    }

    #[test]
    fn why_counts_explains_and_locates() {
        check_with(|_, it| it.why[0].running = 2, &["counts 2"]);
        check_with(|_, it| it.why[0].wanted = 2, &["gives no reason"]);
        check_with(
            |_, it| it.why[0].data[0] = "it is on node2".to_owned(),
            &["runs elsewhere"],
        );
    }
}
