//! Raft messages between managers: a message that was decoded is encoded to an equal message.
//!
//! The messages are not applied. Raft trusts its members, and only managers get past TLS.

use scheduler::raft::Message;
use scheduler::raft::codec::{decode, encode};

use super::Target;

pub(super) const TARGET: Target = Target {
    name: "raft-message",
    check,
    seeds,
    mutants: 5000,
    ..Target::DEFAULT
};

fn seeds() -> Vec<Vec<u8>> {
    let plain = Message {
        from: 1,
        to: u64::MAX,
        term: 3,
        context: vec![1, 2].into(),
        ..Message::default()
    };
    let mut append = plain.clone();
    append.mut_entries().push_default().data = b"batch".to_vec().into();
    let mut snapshot = plain.clone();
    let metadata = snapshot.mut_snapshot().mut_metadata();
    metadata.mut_conf_state().voters = vec![1, 2, 3];
    let seeds = [plain, append, snapshot].map(|message| encode(&message).unwrap());
    // An entry that adds the learner 5.
    let change = b"\x3a\x0a\x08\x02\x22\x06\x12\x04\x08\x02\x10\x05".to_vec();
    [&seeds[..], &[change]].concat()
}

fn check(input: &[u8]) {
    if let Ok(message) = decode(input) {
        let again = decode(&encode(&message).unwrap()).unwrap();
        // `==` would also compare how the library stores unknown fields.
        assert_eq!(format!("{again:?}"), format!("{message:?}"));
    }
}
