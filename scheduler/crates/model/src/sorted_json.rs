//! Serializes JSON with the keys of every object in sorted order.
//!
//! The bytes of manifests, image configs and attestations determine their digests, and scripts read the CLI's JSON output.
//! Sorting makes both independent of the order in which a type declares its fields.

use serde::Serialize;
use serde_json::Value;

/// Converts a document to a JSON value, which keeps its keys sorted.
///
/// # Panics
///
/// Panics if the document has a map whose keys are not strings, or a path that is not UTF-8. Convert paths to strings first.
pub fn to_value(document: &impl Serialize) -> Value {
    serde_json::to_value(document).expect("a document has only string keys and no paths")
}

/// Serializes a document without whitespace. It panics in the same cases as [`to_value`].
pub fn to_vec(document: &impl Serialize) -> Vec<u8> {
    to_value(document).to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a dependency enables the `preserve_order` feature of `serde_json`, which would change digests.
    #[test]
    fn sorts_the_keys_of_nested_objects() {
        #[derive(Serialize)]
        struct Pair<T> {
            second: T,
            first: u8,
        }
        let second = Pair {
            second: 3,
            first: 2,
        };
        let bytes = to_vec(&Pair { second, first: 1 });
        assert_eq!(bytes, br#"{"first":1,"second":{"first":2,"second":3}}"#);
    }
}
