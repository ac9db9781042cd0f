//! Writes JSON objects with their keys in sorted order.
//!
//! `docker inspect` prints a response as it arrives, and a webhook's signature covers its body. Sorting makes both
//! independent of the order in which a type declares its fields.

use serde::ser::Error as _;
use serde::{Serialize, Serializer};

/// Serializes a body with the keys of all its objects sorted.
pub struct Sorted<T>(pub T);

impl<T: Serialize> Serialize for Sorted<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value = serde_json::to_value(&self.0).map_err(S::Error::custom)?;
        value.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use wharfie_api_types::docker::container::TopResponse;

    use super::*;

    #[test]
    fn sorts_the_keys_of_nested_objects() {
        let text = serde_json::to_string(&Sorted([TopResponse::default()])).unwrap();
        assert_eq!(text, r#"[{"Processes":[],"Titles":[]}]"#);
    }
}
