//! Checks that the cluster reaches the user's goal once the faults are repaired. During a fault, it
//! must replace the stateless containers of a lost node, and must not run a store twice.

use crate::history::{Container, Goal, History, Snapshot, Status};
use crate::schedule::MANAGERS;
use crate::stack::Service;

pub(super) fn check(history: &History) -> Vec<String> {
    history.snapshots.iter().flat_map(deviations).collect()
}

pub(crate) fn deviations(snapshot: &Snapshot) -> Vec<String> {
    let Some(goal) = &snapshot.goal else {
        return during_fault(snapshot);
    };
    let mut deviations = of_containers(goal, &snapshot.containers);
    match &snapshot.status {
        Some(status) => deviations.extend(of_status(goal, status)),
        None => deviations.push("the cluster reports no status".to_owned()),
    }
    for ((service, host), answer) in &snapshot.probes {
        if answer.as_ref().ok() != goal.versions.get(service) {
            deviations.push(format!("{service} through node{host} responds {answer:?}"));
        }
    }
    deviations
}

/// Compares the running containers with the goal.
pub(crate) fn of_containers(goal: &Goal, containers: &[Container]) -> Vec<String> {
    let mut deviations = Vec::new();
    for (service, version) in &goal.versions {
        let hosts = hosts_of(containers, *service);
        let is_placed = match (service, goal.volume_host) {
            (Service::Web, _) => hosts.len() == goal.replicas,
            (Service::Edge, _) => hosts.iter().eq(&goal.members),
            (Service::Named, Some(host)) => hosts == [host],
            _ => hosts.len() == 1,
        };
        if !is_placed || !hosts.iter().all(|host| goal.members.contains(host)) {
            deviations.push(format!("{service} runs on the hosts {hosts:?}"));
        }
        let is_outdated = |it: &&Container| it.service == *service && it.version != *version;
        if let Some(container) = containers.iter().find(is_outdated) {
            deviations.push(format!("{container:?} should have version {version}"));
        }
    }
    deviations
}

fn during_fault(snapshot: &Snapshot) -> Vec<String> {
    let hosts = |service| hosts_of(&snapshot.containers, service);
    let doubled = Service::stores().filter(|store| hosts(*store).len() > 1);
    let mut deviations: Vec<String> = doubled.map(|it| format!("{it} runs twice")).collect();
    let mut working = hosts(Service::Web);
    working.retain(|host| !snapshot.faulty.contains(host));
    if snapshot
        .failover
        .is_some_and(|replicas| working.len() < replicas)
    {
        deviations.push(format!("web has not failed over: it runs on {working:?}"));
    }
    deviations
}

fn of_status(goal: &Goal, status: &Status) -> Vec<String> {
    let mut deviations = Vec::new();
    let mut said: Vec<String> = (status.nodes.iter())
        .map(|node| {
            let role = match node.manager_status.as_str() {
                "" => "worker",
                "Leader" | "Reachable" => "manager",
                other => other,
            };
            let (name, status) = (&node.hostname, &node.status);
            format!("{name} {status} {} {role}", node.availability)
        })
        .collect();
    said.sort();
    let line = |host: &usize| {
        let role = if *host < MANAGERS {
            "manager"
        } else {
            "worker"
        };
        format!("node{host} Ready Active {role}")
    };
    if !goal.members.iter().map(line).eq(said.iter().cloned()) {
        deviations.push(format!("the nodes are {said:?}"));
    }
    let unsettled = status.why.iter().filter(|why| why.phase != "settled");
    deviations.extend(unsettled.map(|it| format!("{} is {}: {}", it.service, it.phase, it.reason)));
    let unwell = status.ps.iter().filter(|it| it.health != "healthy");
    deviations.extend(unwell.map(|listed| format!("`ps --all` shows {listed:?}")));
    deviations
}

fn hosts_of(containers: &[Container], service: Service) -> Vec<usize> {
    let own = containers.iter().filter(|it| it.service == service);
    own.map(|container| container.host).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::testing::{container, expect};
    use crate::history::Node;
    use crate::stack::Service::{Named, Web};

    /// Checks a converged cluster of one host after an edit.
    #[track_caller]
    fn check_with(edit: impl FnOnce(&mut Snapshot), expected: &[&str]) {
        let node = Node {
            hostname: "node0".to_owned(),
            status: "Ready".to_owned(),
            availability: "Active".to_owned(),
            manager_status: "Leader".to_owned(),
            ..Node::default()
        };
        let mut snapshot = Snapshot {
            containers: vec![container(Web, 0, "a"), container(Named, 0, "b")],
            status: Some(Status {
                nodes: vec![node],
                ..Status::default()
            }),
            goal: Some(Goal {
                members: [0].into(),
                versions: [(Web, 1), (Named, 1)].into(),
                replicas: 1,
                volume_host: Some(0),
            }),
            probes: [((Web, 0), Ok(1))].into(),
            ..Snapshot::default()
        };
        edit(&mut snapshot);
        let mut history = History::default();
        history.snapshots.push(snapshot);
        expect(&check(&history), expected);
    }

    #[test]
    fn finds_missing_misplaced_and_outdated_containers() {
        check_with(|_| {}, &[]);
        check_with(|it| drop(it.containers.remove(0)), &["web runs on"]);
        check_with(|it| it.containers[1].host = 1, &["named runs on"]);
        check_with(
            |it| it.containers[0].version = 0,
            &["should have version 1"],
        );
    }

    #[test]
    fn finds_a_port_or_a_node_that_has_not_recovered() {
        check_with(
            |it| it.probes = [((Web, 0), Err("refused".to_owned()))].into(),
            &["web through node0"],
        );
        check_with(
            |it| it.status.as_mut().unwrap().nodes[0].status = "Down".to_owned(),
            &["node0 Down"],
        );
        check_with(|it| it.status = None, &["no status"]);
    }

    #[test]
    fn the_replicas_of_a_lost_node_start_elsewhere() {
        let lose = |host| {
            move |it: &mut Snapshot| {
                (it.goal, it.failover, it.faulty) = (None, Some(1), [host].into());
            }
        };
        check_with(lose(1), &[]);
        check_with(lose(0), &["has not failed over"]);
    }

    #[test]
    fn a_store_never_runs_twice_even_during_a_fault() {
        let double = |it: &mut Snapshot| {
            it.goal = None;
            it.containers.push(container(Named, 1, "c"));
        };
        check_with(double, &["named runs twice"]);
    }
}
