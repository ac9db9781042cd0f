//! Cluster tests. The shorthand `a:manager b:worker:down` describes a cluster, starting with the
//! node that created it.

use std::collections::{BTreeMap, BTreeSet};

use wharfie_model::cluster::{CertificateAuthority, ClusterSettings};
use wharfie_model::node::AddressPool;
use wharfie_model::time::Timestamp;
use wharfie_model::volume::{Volume, VolumeSpec};

use super::*;
use crate::state::Batch;
use crate::state::draft::IdGenerator;

fn address(last: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last], 2377))
}

fn cluster() -> Cluster {
    Cluster {
        id: "c1".into(),
        epoch: 0,
        certificate_authority: CertificateAuthority {
            certificate: "certificate".into(),
            private_key: Secret::new("key"),
            retiring: Vec::new(),
            id: String::new(),
            cross_certificates: Vec::new(),
        },
        worker_token: Secret::new("worker's"),
        manager_token: Secret::new("manager's"),
        settings: ClusterSettings::default(),
        created: Timestamp::EPOCH,
    }
}

fn joining(name: &str, role: Role) -> JoiningNode {
    JoiningNode {
        description: NodeDescription {
            hostname: format!("host-{name}"),
            ..NodeDescription::default()
        },
        role,
        address: address(name.bytes().fold(0, u8::wrapping_add)),
        public_key: format!("key of {name}"),
        availability: Availability::Active,
    }
}

/// Executes a command on a state, and applies its changes.
fn decide<T>(
    state: &mut State,
    act: impl FnOnce(&mut Draft<'_>) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    let mut ids = IdGenerator::new([1; 32]);
    let voters = voters(state);
    let mut draft = Draft::new(state, &mut ids, Timestamp::from_nanos(5)).with_voters(voters);
    let outcome = act(&mut draft)?;
    let batch = Batch {
        base: state.version,
        changes: draft.into_changes(),
        ..Batch::default()
    };
    state.apply(&batch).unwrap();
    Ok(outcome)
}

/// Returns voters in which all managers vote and the ready ones are reachable.
fn voters(state: &State) -> Voters {
    let is_ready = |node: &&Arc<Node>| node.status == NodeStatus::Ready;
    Voters {
        all: managers(state).map(|node| raft_id(&node.id)).collect(),
        reachable: managers(state)
            .filter(is_ready)
            .map(|node| raft_id(&node.id))
            .collect(),
    }
}

fn drawn(shorthand: &str) -> State {
    let mut state = State::default();
    for (index, node) in shorthand.split_whitespace().enumerate() {
        let mut words = node.split(':');
        let name = words.next().unwrap();
        let role = match words.next().unwrap() {
            "manager" => Role::Manager,
            _ => Role::Worker,
        };
        let id = NodeId::new(name);
        decide(&mut state, |draft| {
            let description = joining(name, role).description;
            if index == 0 {
                register_node(draft, id.clone(), description)?;
                return init(draft, cluster(), &id, address(1), "key of a".into());
            }
            join(draft, id.clone(), joining(name, role))?;
            match words.next() {
                Some("down") => Ok(Reply::Done),
                _ => register_node(draft, id.clone(), description),
            }
        })
        .unwrap();
    }
    state
}

fn shown(state: &State) -> String {
    let node = |row: &Arc<Node>| {
        let down = match row.status {
            NodeStatus::Ready => "",
            NodeStatus::Down => ":down",
        };
        format!("{}:{}{down}", row.id, row.role)
    };
    let nodes: Vec<_> = state.nodes.values().map(node).collect();
    nodes.join(" ")
}

/// Checks the cluster after a command, or the command's error.
#[track_caller]
fn check(
    shorthand: &str,
    act: impl FnOnce(&mut Draft<'_>) -> Result<Reply, CommandError>,
    expected: &str,
) {
    let mut state = drawn(shorthand);
    let text = match decide(&mut state, act) {
        Ok(_) => shown(&state),
        Err(error) => error.to_string(),
    };
    assert_eq!(text, expected);
}

fn role(
    name: &'static str,
    role: Role,
) -> impl FnOnce(&mut Draft<'_>) -> Result<Reply, CommandError> {
    move |draft| {
        let change = NodeUpdate {
            role: Some(role),
            ..NodeUpdate::default()
        };
        update(draft, name, &change)
    }
}

fn rm(
    name: &'static str,
    force: Force,
) -> impl FnOnce(&mut Draft<'_>) -> Result<Reply, CommandError> {
    move |draft| remove(draft, name, force)
}

fn go(
    name: &'static str,
    force: Force,
) -> impl FnOnce(&mut Draft<'_>) -> Result<Reply, CommandError> {
    move |draft| leave(draft, &NodeId::new(name), force)
}

#[test]
fn a_cluster_is_initialized_once() {
    let again =
        |draft: &mut Draft<'_>| init(draft, cluster(), &NodeId::new("a"), address(1), "k".into());
    check("a:manager", again, "this host is already part of a cluster");
}

#[test]
fn a_new_node_is_down_until_its_first_heartbeat() {
    let joining = |draft: &mut Draft<'_>| join(draft, NodeId::new("b"), joining("b", Role::Worker));
    check("a:manager", joining, "a:manager b:worker:down");
    check("a:manager b:worker", joining, "a:manager b:worker");
}

#[test]
fn joining_again_keeps_the_availability() {
    let mut state = drawn("a:manager");
    let drained = || JoiningNode {
        availability: Availability::Drain,
        ..joining("b", Role::Worker)
    };
    let id = || NodeId::new("b");
    decide(&mut state, |draft| join(draft, id(), drained())).unwrap();
    assert_eq!(state.nodes[&id()].availability, Availability::Drain);
    let active = NodeUpdate {
        availability: Some(Availability::Active),
        ..NodeUpdate::default()
    };
    decide(&mut state, |draft| update(draft, "b", &active)).unwrap();
    // The node retries the request because the first response was lost.
    decide(&mut state, |draft| join(draft, id(), drained())).unwrap();
    assert_eq!(state.nodes[&id()].availability, Availability::Active);
}

#[test]
fn refuses_the_id_of_another_or_a_removed_node() {
    let thief = |draft: &mut Draft<'_>| join(draft, NodeId::new("b"), joining("x", Role::Manager));
    check(
        "a:manager b:worker",
        thief,
        "node `host-b` is already part of the cluster, with a different key",
    );
    let ghost = |draft: &mut Draft<'_>| {
        remove(draft, "b", Force::Yes)?;
        join(draft, NodeId::new("b"), joining("b", Role::Worker))
    };
    check(
        "a:manager b:worker",
        ghost,
        "node `b` was removed from the cluster",
    );
}

fn addresses(state: &State) -> String {
    let address = |row: &Arc<Node>| match row.address {
        Some(address) => format!("{}@{}", row.id, address.ip()),
        None => row.id.to_string(),
    };
    let nodes: Vec<_> = state.nodes.values().map(address).collect();
    nodes.join(" ")
}

#[test]
fn a_node_cannot_take_the_address_of_a_node_that_is_up() {
    let mut state = drawn("a:manager b:worker c:worker");
    let taken = Err(CommandError::NodeAddressTaken {
        address: address(b'b').ip(),
        holder: "host-b".into(),
    });
    let other_port = JoiningNode {
        address: SocketAddr::new(address(b'b').ip(), 2378),
        ..joining("x", Role::Worker)
    };
    assert_eq!(
        decide(&mut state, |draft| join(
            draft,
            NodeId::new("x"),
            other_port
        )),
        taken
    );
    let (b, c) = (NodeId::new("b"), NodeId::new("c"));
    assert_eq!(
        decide(&mut state, |draft| set_address(
            draft,
            &c,
            address(b'b'),
            None
        )),
        taken
    );
    // The leader has found `c` at that address.
    decide(&mut state, |draft| {
        set_address(draft, &c, address(b'b'), Some(&b))
    })
    .unwrap();
    assert_eq!(addresses(&state), "a@10.0.0.1 b c@10.0.0.98");
}

#[test]
fn a_reinstalled_host_gets_the_address_of_its_former_node() {
    let mut state = drawn("a:manager b:worker:down");
    let reinstalled = JoiningNode {
        address: address(b'b'),
        ..joining("x", Role::Worker)
    };
    decide(&mut state, |draft| {
        join(draft, NodeId::new("x"), reinstalled)
    })
    .unwrap();
    assert_eq!(addresses(&state), "a@10.0.0.1 b x@10.0.0.98");
}

#[test]
fn a_repeated_join_does_not_move_a_node() {
    let mut state = drawn("a:manager b:worker");
    let replay = JoiningNode {
        address: address(200),
        ..joining("b", Role::Worker)
    };
    decide(&mut state, |draft| join(draft, NodeId::new("b"), replay)).unwrap();
    assert_eq!(addresses(&state), "a@10.0.0.1 b@10.0.0.98");
}

#[test]
fn a_node_cannot_announce_the_wireguard_key_of_another() {
    let mut state = drawn("a:manager b:worker c:worker");
    let mut announce = |name: &str| {
        let mut description = joining(name, Role::Worker).description;
        description.wireguard_key = "ab".repeat(32);
        decide(&mut state, |draft| {
            register_node(draft, NodeId::new(name), description)
        })
    };
    announce("b").unwrap();
    announce("b").unwrap();
    let holder = "host-b".to_owned();
    assert_eq!(announce("c"), Err(CommandError::NodeKeyTaken { holder }));
}

#[test]
fn a_hostname_does_not_capture_the_short_id_of_another_node() {
    let mut state = drawn("abc1:manager x:worker");
    let mut node = joining("y", Role::Worker);
    node.description.hostname = "abc".into();
    decide(&mut state, |draft| join(draft, NodeId::new("y"), node)).unwrap();
    let error = find_node(&state, "abc").unwrap_err();
    assert_eq!(error.to_string(), "`abc` is ambiguous: it matches abc1, y");
}

#[test]
fn refuses_to_register_an_unknown_node() {
    let stranger =
        |draft: &mut Draft<'_>| register_node(draft, NodeId::new("x"), NodeDescription::default());
    check("a:manager", stranger, "there is no node `x`");
}

#[test]
fn refuses_to_join_a_standalone_host() {
    let mut state = State::default();
    let refused = decide(&mut state, |draft| {
        join(draft, NodeId::new("b"), joining("b", Role::Worker))
    });
    assert_eq!(refused, Err(CommandError::NoCluster));
}

#[test]
fn changes_roles_only_with_a_quorum() {
    use Role::{Manager, Worker};
    check(
        "a:manager b:worker",
        role("b", Manager),
        "a:manager b:manager",
    );
    check(
        "a:manager b:manager",
        role("b", Worker),
        "a:manager b:worker",
    );
    check(
        "a:manager b:worker",
        role("a", Worker),
        "node `host-a` is the last manager of its cluster",
    );
    // One of the two remaining managers is down.
    check(
        "a:manager b:manager c:manager:down",
        role("b", Worker),
        "without node `host-b` the cluster has no quorum: 1 manager would be reachable, but it needs 2",
    );
    check(
        "a:manager b:manager c:manager:down",
        role("c", Worker),
        "a:manager b:manager c:worker:down",
    );
}

#[test]
fn removes_a_node_that_is_down_or_by_force() {
    check(
        "a:manager b:worker",
        rm("b", Force::No),
        "node `host-b` is not down",
    );
    check("a:manager b:worker:down", rm("b", Force::No), "a:manager");
    check("a:manager b:worker", rm("b", Force::Yes), "a:manager");
    check(
        "a:manager b:manager:down",
        rm("b", Force::No),
        "node `host-b` is a manager",
    );
    check(
        "a:manager b:manager:down c:manager",
        rm("b", Force::Yes),
        "a:manager c:manager",
    );
    check(
        "a:manager",
        rm("a", Force::Yes),
        "node `host-a` is the last manager of its cluster",
    );
}

/// Demotes `b`, when only some of the managers `a`, `b` and `c` vote or are reachable.
#[track_caller]
fn check_voters(all: &[&str], reachable: &[&str], expected: &str) {
    let state = drawn("a:manager b:manager c:manager");
    let numbers = |names: &[&str]| {
        names
            .iter()
            .map(|name| raft_id(&NodeId::new(*name)))
            .collect()
    };
    let voters = Voters {
        all: numbers(all),
        reachable: numbers(reachable),
    };
    let mut ids = IdGenerator::new([1; 32]);
    let mut draft = Draft::new(&state, &mut ids, Timestamp::EPOCH).with_voters(voters);
    let outcome = role("b", Role::Worker)(&mut draft);
    let text = outcome.map_or_else(|error| error.to_string(), |_| "demoted".to_owned());
    assert_eq!(text, expected);
}

#[test]
fn the_quorum_counts_actual_voters() {
    check_voters(&["a", "b", "c"], &["a", "b", "c"], "demoted");
    check_voters(
        &["a", "b", "c"],
        &["a", "b"],
        "without node `host-b` the cluster has no quorum: 1 manager would be reachable, but it needs 2",
    );
    // It does not vote yet.
    check_voters(&["a"], &["a"], "demoted");
    // The others do not vote yet.
    check_voters(
        &["b"],
        &["b"],
        "without node `host-b` the cluster has no quorum: 0 managers would be reachable, but it needs 1",
    );
}

#[test]
fn a_manager_leaves_by_force_and_the_last_one_dissolves_the_cluster() {
    check("a:manager b:worker", go("b", Force::No), "a:manager");
    check(
        "a:manager b:manager c:manager",
        go("b", Force::No),
        "node `host-b` is a manager",
    );
    check(
        "a:manager b:manager c:manager",
        go("b", Force::Yes),
        "a:manager b:worker c:manager",
    );
    check(
        "a:manager b:manager",
        go("b", Force::Yes),
        "a:manager b:worker",
    );
    // One of the two remaining managers is down.
    check(
        "a:manager b:manager c:manager:down",
        go("b", Force::Yes),
        "without node `host-b` the cluster has no quorum: 1 manager would be reachable, but it needs 2",
    );
    // Both voters are needed to remove one.
    check(
        "a:manager b:manager",
        rm("b", Force::Yes),
        "node `host-b` is a manager that the others need for their quorum",
    );
    check(
        "a:manager b:manager",
        role("b", Role::Worker),
        "a:manager b:worker",
    );
    let mut state = drawn("a:manager b:worker");
    decide(&mut state, go("a", Force::Yes)).unwrap();
    assert_eq!(shown(&state), "a:manager");
    assert!(state.cluster.is_none());
    assert!(state.nodes[&NodeId::new("a")].address.is_none());
}

#[test]
fn a_leaving_manager_is_removed_after_losing_its_vote() {
    let mut state = drawn("a:manager b:manager");
    let mut ask = |votes: &[&str]| {
        let numbers = votes.iter().map(|id| raft_id(&NodeId::new(*id)));
        let all: BTreeSet<u64> = numbers.collect();
        let voters = Voters {
            reachable: all.clone(),
            all,
        };
        let mut ids = IdGenerator::new([1; 32]);
        let mut draft = Draft::new(&state, &mut ids, Timestamp::EPOCH).with_voters(voters);
        let reply = leave(&mut draft, &NodeId::new("b"), Force::Yes).unwrap();
        let (changes, _) = draft.into_parts();
        let batch = Batch {
            base: state.version,
            changes,
            ..Batch::default()
        };
        state.apply(&batch).unwrap();
        (reply, shown(&state))
    };
    let demoted = (Reply::NodeDemoted, "a:manager b:worker".to_owned());
    assert_eq!(ask(&["a", "b"]), demoted);
    assert_eq!(ask(&["a", "b"]), demoted);
    assert_eq!(ask(&["a"]).1, "a:manager");
}

#[test]
fn finds_nodes_by_id_hostname_or_unambiguous_prefix() {
    let state = drawn("abc1:manager abd2:worker");
    let find = |name: &str| match find_node(&state, name) {
        Ok(row) => row.id.to_string(),
        Err(error) => error.to_string(),
    };
    assert_eq!(find("abc1"), "abc1");
    assert_eq!(find("abd"), "abd2");
    assert_eq!(find("host-abd2"), "abd2");
    assert_eq!(find("ab"), "`ab` is ambiguous: it matches abc1, abd2");
    assert_eq!(find("x"), "there is no node `x`");
    assert_eq!(find(""), "there is no node ``");
}

#[test]
fn sets_and_removes_labels() {
    let mut state = drawn("a:manager");
    let mut change = |set: &[(&str, &str)], removed: &[&str]| {
        let labels = NodeUpdate {
            set_labels: set
                .iter()
                .map(|(k, v)| ((*k).into(), (*v).into()))
                .collect(),
            remove_labels: removed
                .iter()
                .map(|label| (*label).to_owned())
                .collect::<BTreeSet<_>>(),
            ..NodeUpdate::default()
        };
        decide(&mut state, |draft| update(draft, "a", &labels))?;
        Ok::<BTreeMap<_, _>, CommandError>(state.nodes[&NodeId::new("a")].labels.clone())
    };
    change(&[("disk", "ssd"), ("rack", "1")], &[]).unwrap();
    let left = change(&[("disk", "hdd")], &["rack", "nothing"]).unwrap();
    assert_eq!(
        left,
        BTreeMap::from([("disk".to_owned(), "hdd".to_owned())])
    );
    assert!(matches!(
        change(&[("", "x")], &[]),
        Err(CommandError::InvalidLabel { .. })
    ));
}

#[test]
fn unbinds_and_reports_the_volumes_of_a_removed_node() {
    let mut state = drawn("a:manager b:worker:down");
    let volume = |name: &str, removing| {
        let spec = VolumeSpec {
            name: name.into(),
            ..VolumeSpec::default()
        };
        let mut volume = Volume::new(spec, None, Timestamp::EPOCH);
        volume.copies.place(&NodeId::new("b"), Timestamp::EPOCH);
        volume.removing = removing;
        Change::SetVolume(Arc::new(volume))
    };
    let removed = decide(&mut state, |draft| {
        draft.push(volume("data", false));
        draft.push(volume("old", true));
        remove(draft, "b", Force::Yes)
    });
    let Ok(Reply::NodeRemoved { lost, .. }) = removed else {
        panic!("{removed:?}");
    };
    assert_eq!(
        lost.iter().map(|data| data.name()).collect::<Vec<_>>(),
        ["data"]
    );
    assert!(state.volumes["data"].node().is_none());
    assert!(!state.volumes["old"].copies.is_lost());
}

#[test]
fn each_role_has_its_own_token() {
    let mut state = drawn("a:manager");
    decide(&mut state, |draft| {
        rotate_token(draft, Role::Worker, Secret::new("new"))
    })
    .unwrap();
    let cluster = state.cluster.unwrap();
    let role = |secret: &str| cluster.role_of(&Secret::new(secret));
    assert_eq!(role("new"), Some(Role::Worker));
    assert_eq!(role("worker's"), None);
    assert_eq!(role("manager's"), Some(Role::Manager));
    assert_eq!(role(""), None);
    assert!(!format!("{cluster:?}").contains("manager's"));
}

fn new_ca() -> CertificateAuthority {
    CertificateAuthority {
        id: "new".into(),
        certificate: "new certificate".into(),
        ..cluster().certificate_authority
    }
}

fn rotates(replaces: &'static str) -> impl FnOnce(&mut Draft<'_>) -> Result<Reply, CommandError> {
    move |draft| {
        let worker_token = Secret::new("other worker's");
        let manager_token = Secret::new("other manager's");
        rotate_ca(draft, replaces, new_ca(), worker_token, manager_token)
    }
}

/// Returns the trusted CAs after a node has reported the CA of its certificate.
fn trusted_after_report(state: &mut State, node: &str, ca: &str) -> Vec<String> {
    let mut description = state.nodes[&NodeId::new(node)].description.clone();
    description.ca = ca.into();
    decide(state, |draft| {
        register_node(draft, NodeId::new(node), description)?;
        crate::reconcile::reconcile(draft);
        Ok(Reply::Done)
    })
    .unwrap();
    let cluster = state.cluster.as_ref().unwrap();
    cluster.certificate_authority.trusted()
}

#[test]
fn trusts_the_old_ca_until_all_reachable_nodes_have_new_certificates() {
    let mut state = drawn("a:manager b:worker c:worker:down");
    decide(&mut state, rotates("certificate")).unwrap();
    let cluster = state.cluster.clone().unwrap();
    assert_eq!(cluster.role_of(&Secret::new("worker's")), None);
    assert_eq!(
        cluster.role_of(&Secret::new("other worker's")),
        Some(Role::Worker)
    );
    let both = ["new certificate", "certificate"];
    assert_eq!(trusted_after_report(&mut state, "a", ""), both);
    assert_eq!(trusted_after_report(&mut state, "a", "new"), both);
    assert_eq!(
        trusted_after_report(&mut state, "b", "new"),
        ["new certificate"]
    );
}

#[test]
fn a_rotation_never_skips_a_manager() {
    let mut state = drawn("a:manager b:manager:down");
    let refusal = decide(&mut state, rotates("certificate")).unwrap_err();
    let node = "host-b".to_owned();
    assert_eq!(refusal, CommandError::RotationNeedsManager { node });

    let mut state = drawn("a:manager b:manager");
    decide(&mut state, rotates("certificate")).unwrap();
    decide(&mut state, |draft| {
        let node = Node {
            status: NodeStatus::Down,
            ..Node::clone(&draft.state().nodes[&NodeId::new("b")])
        };
        set(draft, node);
        Ok(Reply::Done)
    })
    .unwrap();
    assert_eq!(trusted_after_report(&mut state, "a", "new").len(), 2);
    assert_eq!(trusted_after_report(&mut state, "b", "new").len(), 1);
}

#[test]
fn only_the_first_holder_of_a_key_can_replace_it() {
    let mut state = drawn("a:manager b:worker");
    let node = NodeId::new("b");
    let old = state.nodes[&node].public_key.clone();
    let mut rotate = |new: &str| {
        decide(&mut state, |draft| {
            rotate_node_key(draft, &node, &old, new.into())
        })
        .is_ok()
    };
    assert_eq!(
        ["first", "second", "first"].map(&mut rotate),
        [true, false, true]
    );
    assert_eq!(state.nodes[&node].public_key, "first");
}

#[test]
fn refuses_to_replace_an_outdated_ca() {
    let mut state = drawn("a:manager");
    let refused = decide(&mut state, rotates("another certificate"));
    assert_eq!(refused.unwrap_err(), CommandError::CaChanged);
}

#[test]
fn automatic_subnets_come_from_the_pools_of_the_cluster() {
    let mut state = drawn("a:manager");
    let pool = AddressPool {
        base: "2.0.0.0/16".parse().unwrap(),
        size: 26,
    };
    let update = ClusterUpdate {
        address_pools: Some(vec![pool]),
        ..ClusterUpdate::default()
    };
    decide(&mut state, |draft| update_settings(draft, &update)).unwrap();
    let subnet = crate::reconcile::allocate::subnet::choose(&state, "new").unwrap();
    assert_eq!(subnet.to_string(), "2.0.0.0/26");
}

#[test]
fn the_timeouts_follow_the_heartbeat_interval() {
    let settings = ClusterSettings::default().with_heartbeat(2000);
    assert_eq!(settings.down_after_millis, 10_000);
    assert_eq!(
        ClusterSettings::default().with_heartbeat(1000),
        ClusterSettings::default()
    );
    assert_eq!(
        ClusterSettings::default()
            .with_heartbeat(0)
            .heartbeat_millis,
        200
    );
}
