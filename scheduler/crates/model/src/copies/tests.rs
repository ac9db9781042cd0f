//! Checks the rules of the record in every state that the transitions can reach on three nodes.

use super::*;

const NOW: Timestamp = Timestamp::EPOCH;

type Transition = (&'static str, fn(&mut Copies, &NodeId));

const TRANSITIONS: [Transition; 21] = [
    ("limit_to", |copies, node| {
        copies.limit_to([node.clone()].into())
    }),
    ("place", |copies, node| copies.place(node, NOW)),
    ("claim", |copies, _| copies.claim()),
    ("add_own", |copies, node| copies.add_own(node, true, NOW)),
    ("record_writer", Copies::record_writer),
    ("add_mount_point", Copies::add_mount_point),
    ("share", |copies, _| copies.share()),
    ("confirm", |copies, _| copies.confirm()),
    ("expect_again", |copies, _| copies.expect_again(NOW)),
    ("observe present", |copies, node| copies.observe(node, true)),
    ("observe absent", |copies, node| copies.observe(node, false)),
    ("move_to", |copies, node| copies.move_to(node, NOW)),
    ("release_predecessor", |copies, _| {
        copies.release_predecessor()
    }),
    ("abort_transfer", Copies::abort_transfer),
    ("adopt", Copies::adopt),
    ("retire_own", |copies, _| copies.retire_own()),
    ("delete_former", |copies, _| copies.delete_former()),
    ("cancel_deletions", |copies, _| copies.cancel_deletions()),
    ("lose", |copies, node| copies.lose(node, "gone")),
    ("lose_candidate", |copies, node| {
        copies.lose_candidate(node, "gone")
    }),
    ("discard", |copies, _| copies.discard()),
];

#[test]
fn no_transition_breaks_a_rule() {
    let nodes = ["a", "b", "c"].map(NodeId::new);
    let (mut pending, mut seen) = (vec![Copies::default()], BTreeSet::new());
    while let Some(before) = pending.pop() {
        if !seen.insert(format!("{before:?}")) {
            continue;
        }
        for (name, transition) in TRANSITIONS {
            for node in &nodes {
                let mut after = before.clone();
                transition(&mut after, node);
                check(name, &before, &after);
                if after != before {
                    pending.push(after);
                }
            }
        }
    }
}

fn check(name: &str, before: &Copies, after: &Copies) {
    let limits = after.nodes(CopyKind::is_primary).count() + usize::from(after.vacancy.is_some());
    assert!(limits <= 1, "{name}: {before:?} to {after:?}");
    for node in after.nodes(|kind| kind == CopyKind::Obsolete) {
        let may_delete = match before.on(node) {
            None => name == "abort_transfer",
            Some(CopyKind::Former) => name == "delete_former",
            Some(kind) => matches!(kind, CopyKind::Predecessor | CopyKind::Obsolete),
        };
        assert!(may_delete, "{name}: {before:?} to {after:?}");
    }
}

#[test]
fn a_global_service_keeps_the_source_of_a_move_but_does_not_revive_an_obsolete_copy() {
    let [a, b, c] = ["a", "b", "c"].map(NodeId::new);
    let mut copies = Copies::expected_on(&a, NOW);
    copies.move_to(&b, NOW);
    copies.abort_transfer(&c);
    copies.add_own(&a, true, NOW);
    copies.add_own(&c, true, NOW);
    copies.release_predecessor();
    assert_eq!(copies.on(&a), Some(CopyKind::Own { is_written: true }));
    assert_eq!(copies.on(&c), Some(CopyKind::Obsolete));
}
