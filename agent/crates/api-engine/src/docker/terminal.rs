//! A client's terminal: its size and its detach keys.

use wharfie_api_types::detach::DetachKeys;

use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;

/// Parses the client's detach keys. An empty string yields Docker's default.
pub(super) fn parse_detach_keys(text: &str) -> Result<DetachKeys, EngineError> {
    if text.is_empty() {
        return Ok(DetachKeys::docker_default());
    }
    text.parse()
        .map_err(|error| bad_request(format!("Invalid detach keys ({text}) provided: {error}")))
}

/// Returns the rows and columns of a resize request.
pub(super) fn terminal_size(request: &ApiRequest) -> Result<(u16, u16), EngineError> {
    let dimension = |name: &str| {
        let number = request.params.number(name)?.unwrap_or_default();
        u16::try_from(number)
            .map_err(|_| bad_request(format!("invalid terminal size: {name}={number}")))
    };
    Ok((dimension("h")?, dimension("w")?))
}
