//! Encodes messages between members in the `raft` crate's protobuf format.
//!
//! The parser recurses into nested protobuf groups without a limit (RUSTSEC-2024-0437), so a short
//! message could overflow the stack. Raft messages have no groups, so a message that contains one
//! is rejected before it is parsed.

use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, EntryType, Message, MessageType};
use thiserror::Error;

use super::{Entry, EntryKind};

/// Errors of encoding and decoding.
#[derive(Debug, Error)]
pub enum CodecError {
    #[error("not a raft message")]
    Malformed { source: protobuf::ProtobufError },
    #[error("not a raft message: it contains a protobuf group")]
    Group,
}

/// The fields of a protobuf message that contain messages themselves.
struct Schema(&'static [(u32, &'static Schema)]);

const PLAIN: Schema = Schema(&[]);
const MESSAGE: Schema = Schema(&[(7, &PLAIN), (9, &SNAPSHOT)]);
const SNAPSHOT: Schema = Schema(&[(2, &SNAPSHOT_METADATA)]);
const SNAPSHOT_METADATA: Schema = Schema(&[(1, &PLAIN)]);
const MEMBER_CHANGE: Schema = Schema(&[(2, &PLAIN)]);

/// Encodes a message.
///
/// # Errors
///
/// Returns [`CodecError`] for a message of more than 2 GiB.
pub fn encode(message: &Message) -> Result<Vec<u8>, CodecError> {
    let wrong = |source| CodecError::Malformed { source };
    message.write_to_bytes().map_err(wrong)
}

/// Decodes a message.
///
/// # Errors
///
/// Returns [`CodecError`] if the bytes are not a raft message.
pub fn decode(bytes: &[u8]) -> Result<Message, CodecError> {
    if has_group(bytes, &MESSAGE) {
        return Err(CodecError::Group);
    }
    let parsed = Message::parse_from_bytes(bytes);
    let message = parsed.map_err(|source| CodecError::Malformed { source })?;
    // A membership change is an embedded message, which is parsed when it is committed.
    let has_bad_change = message.entries.iter().any(|entry| {
        entry.get_entry_type() != EntryType::EntryNormal && has_group(&entry.data, &MEMBER_CHANGE)
    });
    if has_bad_change {
        return Err(CodecError::Group);
    }
    Ok(message)
}

/// Searches for groups wherever the parser would. The parser rejects other malformed input itself.
fn has_group(mut bytes: &[u8], schema: &Schema) -> bool {
    while let Some(tag) = take_varint(&mut bytes) {
        let is_message = tag & 7 == 2;
        let length = match tag & 7 {
            0 => take_varint(&mut bytes).map(|_| 0),
            1 => Some(8),
            2 => take_varint(&mut bytes),
            3 | 4 => return true,
            5 => Some(4),
            _ => None,
        };
        let value = length.and_then(|length| bytes.split_at_checked(length as usize));
        let Some((value, rest)) = value else {
            return false;
        };
        let inner = schema.0.iter().find(|(field, _)| *field == tag >> 3);
        if inner.is_some_and(|(_, inner)| is_message && has_group(value, inner)) {
            return true;
        }
        bytes = rest;
    }
    false
}

/// Reads a varint. Drops bits above 32 like the parser does, so that both see the same fields.
fn take_varint(bytes: &mut &[u8]) -> Option<u32> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number as u32);
        }
    }
    None
}

/// Returns whether the message carries a snapshot, in which case its sender must report the
/// delivery.
pub fn carries_snapshot(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgSnapshot
}

/// Returns the membership change in an entry, if it has one. The older format is never proposed.
pub(super) fn change(entry: &Entry) -> Option<ConfChangeV2> {
    match entry.kind {
        EntryKind::Batch | EntryKind::Members => None,
        EntryKind::MembersV2 => ConfChangeV2::parse_from_bytes(&entry.data).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a field with an embedded message.
    fn field(number: u8, message: &[u8]) -> Vec<u8> {
        let mut bytes = vec![number << 3 | 2];
        let mut length = message.len();
        while length > 0x7f {
            bytes.push((length & 0x7f) as u8 | 0x80);
            length >>= 7;
        }
        bytes.push(length as u8);
        bytes.extend(message);
        bytes
    }

    #[test]
    fn refuses_nested_groups_instead_of_overflowing_the_stack() {
        // Field 20 begins a group, a million times.
        let deep = [0xa3, 0x01].repeat(1_000_000);
        let change = [field(4, &deep), vec![1 << 3, 2]].concat();
        for (place, bytes) in [
            ("message", deep.clone()),
            ("entry", field(7, &deep)),
            ("snapshot", field(9, &deep)),
            ("metadata", field(9, &field(2, &deep))),
            ("members", field(9, &field(2, &field(1, &deep)))),
            ("change", field(7, &change)),
            (
                "one of a change",
                field(7, &[field(4, &field(2, &deep)), vec![1 << 3, 2]].concat()),
            ),
        ] {
            assert!(matches!(decode(&bytes), Err(CodecError::Group)), "{place}");
        }
    }

    #[test]
    fn decodes_what_was_encoded() {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        message.term = u64::MAX;
        message.priority = -1;
        message.mut_entries().push(raft::eraftpb::Entry {
            // Data may look like anything, even a group.
            data: vec![0xa3; 300].into(),
            ..Default::default()
        });
        message.mut_snapshot().mut_metadata().index = 7;
        assert_eq!(decode(&encode(&message).unwrap()).unwrap(), message);
        assert!(matches!(decode(&[0x0f]), Err(CodecError::Malformed { .. })));
    }
}
