use super::*;

/// `members` are `1 2 3 +4` with the leader first and `+` for learners, `ready` are those that are steady
/// and caught up. The expected step is `learn 4`, `promote 2 3`, `remove 1`, `transfer 2`, or nothing.
#[track_caller]
fn check(members: &str, wanted: &str, ready: &str, expected: &str) {
    let numbers = |text: &str, learner: bool| -> Vec<u64> {
        text.split_whitespace()
            .filter(|word| word.starts_with('+') == learner)
            .map(|word| word.trim_matches('+').parse().unwrap())
            .collect()
    };
    let group = Members {
        voters: numbers(members, false),
        learners: numbers(members, true),
        ..Members::default()
    };
    let leader = group.voters[0];
    let wanted = numbers(wanted, false).into_iter().collect();
    let all = numbers(ready, false)
        .into_iter()
        .chain(numbers(ready, true));
    let progress = all.map(|id| {
        let progress = MemberProgress {
            matched: 1000,
            steady: true,
        };
        (id, progress)
    });
    let words = |word: &str, ids: &BTreeSet<u64>| {
        let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
        (!ids.is_empty()).then(|| format!("{word} {}", ids.join(" ")))
    };
    let step = match next_step(leader, &group, &wanted, &progress.collect(), 1000) {
        None => String::new(),
        Some(MembershipStep::Transfer(to)) => format!("transfer {to}"),
        Some(MembershipStep::Change(change)) => {
            let parts = [
                words("learn", &change.learn),
                words("promote", &change.promote),
                words("remove", &change.remove),
            ];
            parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
        }
    };
    assert_eq!(step, expected, "{members} / {wanted:?} / {ready}");
}

#[test]
fn a_new_member_is_a_learner_first() {
    check("1", "1 2", "", "learn 2");
    check("1 +2", "1 2", "", "");
    check("1 +2", "1 2", "+2", "promote 2");
    check("1", "1 2 3", "", "learn 2 3");
}

#[test]
fn grows_to_odd_numbers_of_voters() {
    check("1 +2 +3", "1 2 3", "+2", "");
    check("1 +2 +3", "1 2 3", "+2 +3", "promote 2 3");
    check("1 2 3 +4 +5", "1 2 3 4 5", "2 3 +4", "");
    check("1 2 3 +4 +5", "1 2 3 4 5", "2 3 +4 +5", "promote 4 5");
    check("1 2 3 +4", "1 2 3 4", "2 3 +4", "promote 4");
}

#[test]
fn a_leaving_leader_transfers_the_leadership() {
    check("1 2 3", "2 3", "2 3", "transfer 2");
    check("1 2 3", "2 3", "3", "transfer 3");
    check("1 2", "2", "", "");
    check("2 1", "2", "1", "remove 1");
}

#[test]
fn removes_only_voters_that_the_quorum_does_not_need() {
    check("1 2 3", "1 2", "2", "remove 3");
    check("1 2 3", "1 2", "3", "");
    check("1 2 3", "1 2 3", "", "");
    check("1 2 +3", "1 3", "2 +3", "promote 3, remove 2");
}

#[test]
fn without_desired_members_nothing_changes() {
    check("1 2 3", "", "2 3", "");
}

#[test]
fn the_remaining_and_the_current_voters_need_a_quorum() {
    let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<u64>>();
    let three = set(&[1, 2, 3]);
    assert!(keeps_quorum_without(&three, &set(&[1, 2, 3]), &set(&[3])));
    assert!(keeps_quorum_without(&three, &set(&[1, 2]), &set(&[3])));
    assert!(!keeps_quorum_without(&three, &set(&[1, 3]), &set(&[3])));
    assert!(
        !keeps_quorum_without(&set(&[1]), &set(&[1]), &set(&[1])),
        "the last voter"
    );
    assert!(
        !keeps_quorum_without(&three, &set(&[1]), &set(&[2, 3])),
        "the current quorum"
    );
}
