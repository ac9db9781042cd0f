//! States drawn as text, for tests. Each line is one run: `c running exit=3 health=healthy on=net`.
#![allow(clippy::unwrap_used, reason = "a wrong drawing fails its test")]

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use wharfie_model::fencing::Autonomy;
use wharfie_model::id::{ContainerId, NetworkId, ServiceId, TaskId};
use wharfie_model::lease::Leases;
use wharfie_model::network::{Attachment, Network, NetworkSpec};
use wharfie_model::rollout::Rollout;
use wharfie_model::service::{AnonymousVolumes, Service, ServiceMode, ServiceSpec};
use wharfie_model::slot::{Cause, Slot, Successor};
use wharfie_model::task::{
    DesiredState, Health, StopRequest, Task, TaskState, TaskStatus, WaitsFor,
};
use wharfie_model::time::Timestamp;

use crate::state::{Batch, Change, State};

/// Creates one standalone container for each name; a repeated name is a later run of the container.
pub fn draw(shorthand: &str) -> State {
    let mut changes = Vec::new();
    let lines = shorthand
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    for (number, line) in lines.enumerate() {
        let (name, words) = line.split_once(' ').unwrap();
        changes.push(Change::SetService(Arc::new(service(name))));
        let task = task(name, number, words);
        let networks = task.attachments.iter();
        changes.extend(networks.map(|attachment| Change::SetNetwork(network(attachment))));
        changes.push(Change::SetTask(Arc::new(task)));
    }
    let mut state = State::default();
    let batch = Batch {
        changes,
        ..Batch::default()
    };
    state.apply(&batch).unwrap();
    with_slots(state)
}

/// Adds the slots of drawn tasks. The first container of a slot is its owner, and a later one its successor.
pub fn with_slots(mut state: State) -> State {
    let mut slots = BTreeMap::new();
    for task in state
        .tasks
        .values()
        .filter(|task| task.desired != DesiredState::Remove)
    {
        let known = state.slot(&task.service, task.slot);
        let new = || {
            known.map_or_else(
                || Slot::new(task.service.clone(), task.slot),
                |row| Slot::clone(row),
            )
        };
        let slot = slots.entry((&task.service, task.slot)).or_insert_with(new);
        if *slot.owner.get_or_insert_with(|| task.container.clone()) != task.container {
            slot.successor = Some(Successor {
                container: task.container.clone(),
                cause: Cause::Update,
            });
        }
    }
    let batch = Batch {
        base: state.version,
        changes: slots
            .into_values()
            .map(Arc::new)
            .map(Change::SetSlot)
            .collect(),
        ..Batch::default()
    };
    state.apply(&batch).unwrap();
    state
}

/// Returns a standalone service at its first version.
pub fn service(name: &str) -> Service {
    let mut spec = ServiceSpec {
        name: name.into(),
        mode: ServiceMode::Standalone { auto_remove: false },
        ..ServiceSpec::default()
    };
    Arc::make_mut(&mut spec.container).image = "bb:1".into();
    Service {
        id: ServiceId::new(name),
        stack: None,
        spec: Arc::new(spec),
        version: 1,
        versions: BTreeMap::new(),
        stop: StopRequest::default(),
        removal: None,
        rollout: Rollout::default(),
        anonymous_volumes: AnonymousVolumes::TakeOver,
        virtual_addresses: BTreeMap::new(),
        virtual_addresses_ipv6: BTreeMap::new(),
        slot_addresses: BTreeMap::new(),
        spare_attachments: BTreeMap::new(),
        restart: None,
        rebalance: None,
        job: None,
        scaling_steps: Vec::new(),
        interruption: None,
        created_at: Timestamp::EPOCH,
        updated_at: Timestamp::EPOCH,
        revision: 0,
    }
}

/// Returns the network of an attachment, with the same name and id.
fn network(attachment: &Attachment) -> Arc<Network> {
    let address = attachment.address;
    Arc::new(Network {
        id: attachment.network.clone(),
        spec: NetworkSpec {
            name: attachment.network.to_string(),
            ..NetworkSpec::default()
        },
        stack: None,
        subnet: address.into(),
        gateway: address,
        ipv6: None,
        vni: 0,
        node_addresses: BTreeMap::new(),
        node_addresses_ipv6: BTreeMap::new(),
        leases: Leases::default(),
        removing: false,
        successor: None,
        created_at: Timestamp::EPOCH,
    })
}

/// Returns a new task in the first slot of the service `name`. Tasks sort by `number`.
pub fn new_task(name: &str, number: usize) -> Task {
    Task {
        id: TaskId::new(format!("{number:04}")),
        container: ContainerId::new(name),
        service: ServiceId::new(name),
        slot: 1,
        name: name.into(),
        version: 1,
        node: None,
        desired: DesiredState::Running,
        stop: None,
        status: TaskStatus::new(TaskState::New, second(1), "as drawn"),
        attachments: Vec::new(),
        waits_for: WaitsFor::default(),
        replaces: None,
        former_ports: Default::default(),
        failures: 0,
        restarts: 0,
        failed_nodes: 0,
        autonomy: Autonomy::Full,
        stopped_as_unhealthy: None,
        inherited_hostname: None,
        resources: BTreeMap::new(),
        start_after: Timestamp::EPOCH,
        created_at: second(1),
        container_created_at: second(1),
    }
}

fn second(second: u64) -> Timestamp {
    Timestamp::from_nanos(second * 1_000_000_000)
}

fn task(name: &str, number: usize, words: &str) -> Task {
    let mut task = new_task(name, number);
    for word in words.split_whitespace() {
        match word.split_once('=') {
            None => task.status.state = serde_json::from_value(word.into()).unwrap(),
            Some(("exit", code)) => task.status.exit_code = code.parse().ok(),
            Some(("desired", desired)) => {
                task.desired = serde_json::from_value(desired.into()).unwrap();
            }
            Some(("name", name)) => task.name = name.into(),
            Some(("on", network)) => task.attachments.push(Attachment {
                network: NetworkId::new(network),
                address: Ipv4Addr::LOCALHOST.into(),
                ipv6: None,
                mac: String::new(),
            }),
            Some(("health", status)) => {
                task.status.health = Some(Box::new(Health {
                    status: serde_json::from_value(status.into()).unwrap(),
                    failing_streak: 0,
                    retries: 3,
                    last_probe: None,
                    is_paused: false,
                    healthy_after: None,
                    was_healthy: true,
                }));
            }
            Some(_) => unreachable!("{word}"),
        }
    }
    if task.status.state >= TaskState::Running && task.status.state != TaskState::Rejected {
        task.status.started_at = Some(second(2));
    }
    if task.status.state.is_terminal() {
        task.status.finished_at = Some(second(3));
    }
    task
}
