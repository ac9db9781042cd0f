//! Versions of Swarm's objects, with which an update detects that the object has changed since the
//! client read it.

use serde::Serialize;
use wharfie_model::sha256::Sha256;

use crate::error::EngineError;
use crate::sorted::Sorted;

/// Returns a number that changes whenever the object does. Clients send it back with their updates.
/// It has 31 bits so that it fits every client's integer type.
pub fn version_of(object: &impl Serialize) -> u64 {
    let json = serde_json::to_vec(&Sorted(object));
    let digest = Sha256::digest(json.expect("versioned objects only have string keys"));
    let bytes = digest.iter().take(4);
    bytes.fold(0, |number, byte| number << 8 | u64::from(*byte)) >> 1
}

/// Returns the error for an update to a definition that has changed since the client read it. Tools
/// that retry match on Docker's wording.
pub fn out_of_sequence() -> EngineError {
    EngineError::Internal("rpc error: code = Unknown desc = update out of sequence".into())
}
