//! Refuses durations that no Compose file can have. Pure.
//!
//! A client can send any JSON. The scheduler and the nodes add durations to each other and to times, and an overflow would
//! stop every manager that reads the stored definition. The check goes by the serialized form, so that it covers new
//! attributes too.

use serde::Serialize;
use serde_json::Value;

use crate::error::{EngineError, bad_request};

/// 292 years, the limit of Go's durations and so of Docker's.
const MAX_SECONDS: u64 = i64::MAX.unsigned_abs() / 1_000_000_000;

/// Checks every duration in a definition.
///
/// # Errors
///
/// Returns a 400 error that names the attribute.
pub(super) fn check(definition: &impl Serialize) -> Result<(), EngineError> {
    // Every `up` is checked, and building the tree of values takes most of that time.
    match serde_json::to_string(definition) {
        Ok(text) if !has_long_seconds(&text) => Ok(()),
        Ok(_) | Err(_) => search(definition),
    }
}

/// Returns whether a number of seconds has as many digits as the limit, or more.
fn has_long_seconds(json: &str) -> bool {
    let digits = |rest: &str| rest.bytes().take_while(u8::is_ascii_digit).count();
    (json.split("\"secs\":").skip(1)).any(|rest| digits(rest) > MAX_SECONDS.ilog10() as usize)
}

fn search(definition: &impl Serialize) -> Result<(), EngineError> {
    let value = serde_json::to_value(definition).map_err(|error| bad_request(error.to_string()))?;
    match too_long(&value, "") {
        Some(name) => Err(bad_request(format!("`{name}` is longer than 292 years"))),
        None => Ok(()),
    }
}

fn too_long<'a>(value: &'a Value, name: &'a str) -> Option<&'a str> {
    match value {
        Value::Object(fields) => match fields.get("secs").and_then(Value::as_u64) {
            Some(seconds) if seconds > MAX_SECONDS && fields.contains_key("nanos") => Some(name),
            _ => fields.iter().find_map(|(key, value)| too_long(value, key)),
        },
        Value::Array(items) => items.iter().find_map(|item| too_long(item, name)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use wharfie_model::service::UpdatePolicy;

    use super::*;

    #[test]
    fn a_duration_has_the_same_limit_as_in_a_file() {
        let following = |interval| {
            let policy = UpdatePolicy {
                follow: Some(interval),
                ..UpdatePolicy::default()
            };
            check(&[policy]).map_err(|error| error.to_string())
        };
        assert_eq!(
            following(Duration::from_nanos(i64::MAX.unsigned_abs())),
            Ok(())
        );
        let error = following(Duration::MAX).unwrap_err();
        assert_eq!(error, "`follow` is longer than 292 years");
    }

    #[test]
    fn skipping_the_search_changes_no_result() {
        let powers = (0..20).map(|exponent| 10_u64.pow(exponent));
        for limit in powers.chain([MAX_SECONDS, u64::MAX - 1]) {
            for seconds in limit - 1..=limit + 1 {
                let durations = [Duration::ZERO, Duration::from_secs(seconds)];
                assert_eq!(check(&durations).is_ok(), search(&durations).is_ok());
                assert_eq!(check(&durations).is_ok(), seconds <= MAX_SECONDS);
            }
        }
    }
}
