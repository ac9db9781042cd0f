//! Hides stored variables from the tokens and the web UI sessions that may read the cluster, and in the history.
//!
//! Definitions contain the values, and so can errors. All fields are searched except names, so that a value such as
//! `production` does not keep a client from finding things. What a container prints stays as it is.

use futures::StreamExt as _;
use http::{Response, header};
use hyper::body::Body as _;
use serde_json::Value;
use wharfie_model::variables::{MASKED, Mask};
use wharfie_sys::body::{self, Body};

use crate::Context;
use crate::error::EngineError;
use crate::response::ApiResult;

/// The fields of Docker's API and of wharfie's own that identify something or have a fixed set of values, in lowercase.
const NAMES: &str = "availability by cause changed condition container desired digest health host id image key kind mode name \
                     names node outcome phase protocol reference repodigests repotags role service services stack state type \
                     url urls";

/// Applies the variables of one stack, or of all, to a JSON response. A stream has one value in each chunk.
pub(crate) async fn response(
    context: &Context,
    stack: Option<String>,
    response: Response<Body>,
) -> ApiResult {
    let kind = response.headers().get(header::CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind.as_bytes().ends_with(b"json")) {
        return Ok(response);
    }
    let states = context.watch();
    let redact = move |bytes: bytes::Bytes| {
        let variables = states.borrow().variables.clone();
        let rows =
            (variables.values()).filter(|it| stack.as_ref().is_none_or(|name| *name == it.stack));
        let mask = Mask::new(rows.flat_map(|it| it.all()));
        let parsed = (!mask.is_empty()).then(|| serde_json::from_slice::<Value>(&bytes));
        let Some(Ok(mut value)) = parsed else {
            return bytes;
        };
        hide(&mask, &mut value, true);
        format!("{value}\n").into()
    };
    let (mut parts, content) = response.into_parts();
    if content.size_hint().exact().is_none() {
        let chunks = content.into_data_stream().map(move |it| it.map(&redact));
        return Ok(Response::from_parts(parts, Body::from_stream(chunks)));
    }
    let bytes = body::collect(content, usize::MAX).await;
    let bytes = bytes.map_err(|error| EngineError::Internal(error.to_string()))?;
    parts.headers.remove(header::CONTENT_LENGTH);
    Ok(Response::from_parts(parts, Body::from(redact(bytes))))
}

fn hide(mask: &Mask, value: &mut Value, is_free_text: bool) {
    match value {
        Value::String(text) if is_free_text => {
            *text = match text.split_once('=') {
                Some((name, _)) if mask.has_name(name) => format!("{name}={MASKED}"),
                Some(_) | None => mask.apply(text),
            };
        }
        Value::Array(items) => items.iter_mut().for_each(|it| hide(mask, it, is_free_text)),
        Value::Object(fields) => {
            for (key, field) in fields {
                let is_name = key.starts_with("com.docker.")
                    || NAMES.split(' ').any(|it| it.eq_ignore_ascii_case(key));
                hide(mask, field, !is_name);
            }
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_hidden_in_free_text_but_not_in_names() {
        let container = |stage: &str, pin: &str| {
            json!({"Name": "/production-db-1", "Config": {
                "Env": [format!("PIN={pin}"), format!("URL=db://{stage}@db"), "OTHER=1"],
                "User": stage,
                "Healthcheck": {"Test": ["check", stage]},
                "Labels": {"com.docker.compose.project": "production", "stage": stage},
            }})
        };
        let mut value = container("production", "1");
        let mask = Mask::new([("STAGE", "production"), ("PIN", "1")]);
        hide(&mask, &mut value, true);
        assert_eq!(value, container(MASKED, MASKED));
    }
}
