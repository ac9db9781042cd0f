use scheduler::control_plane::Reply;

use super::*;

fn not_leader(leader: Option<&str>) -> Attempt {
    Attempt::Answered(Err(CommandError::NotLeader {
        leader: leader.map(NodeId::new),
    }))
}

#[track_caller]
fn check(attempt: Attempt, redirects: u32, expected: &str) {
    let step = match next_step(&attempt, &NodeId::new("own"), redirects) {
        NextStep::Return => "return".to_owned(),
        NextStep::Redirect(node) => format!("ask {node}"),
        NextStep::Retry => "retry".to_owned(),
    };
    assert_eq!(step, expected);
}

#[test]
fn a_command_follows_redirects_but_not_in_circles() {
    check(not_leader(Some("b")), 0, "ask b");
    check(not_leader(Some("b")), MAX_REDIRECTS, "retry");
    check(not_leader(Some("own")), 1, "retry");
    check(not_leader(None), 0, "retry");
}

#[test]
fn a_command_with_an_unknown_outcome_is_sent_again() {
    check(Attempt::Lost, 1, "retry");
    check(Attempt::Answered(Err(CommandError::Stale)), 1, "retry");
    check(
        Attempt::Answered(Err(CommandError::CommitTimeout)),
        1,
        "retry",
    );
}

#[test]
fn a_full_disk_is_an_error_here_and_a_retry_on_the_leader() {
    let full = || {
        let reason = "no space left".to_owned();
        Attempt::Answered(Err(CommandError::DiskFull { reason }))
    };
    check(full(), 1, "retry");
    check(full(), 0, "return");
}

#[test]
fn answers_and_refusals_are_final() {
    let answer = Answer {
        reply: Reply::Done,
        revision: 7,
    };
    check(Attempt::Answered(Ok(answer)), 1, "return");
    let stack = "shop".to_owned();
    check(
        Attempt::Answered(Err(CommandError::UnknownStack { stack })),
        1,
        "return",
    );
    check(Attempt::Answered(Err(CommandError::NoQuorum)), 1, "return");
}

#[test]
fn answers_and_errors_keep_their_type_as_json() {
    let results: [Result<Answer, CommandError>; 3] = [
        Ok(Answer {
            reply: Reply::Done,
            revision: 7,
        }),
        Err(CommandError::UnknownContent {
            kind: "secret".into(),
            name: "key".to_owned(),
        }),
        Err(CommandError::NotLeader {
            leader: Some(NodeId::new("b")),
        }),
    ];
    for result in results {
        let json = serde_json::to_vec(&result).unwrap();
        let read: Result<Answer, CommandError> = serde_json::from_slice(&json).unwrap();
        assert_eq!(read, result);
    }
}

#[test]
fn a_timeout_without_a_leader_does_not_claim_that_nothing_was_changed() {
    let attempt = Attempt::Answered(Err(CommandError::NotLeader { leader: None }));
    assert!(matches!(
        timeout_error(attempt),
        CommandError::CommitTimeout
    ));
}
