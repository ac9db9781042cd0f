//! Translates the progress of a pull, push, load or import into Docker's messages.
//!
//! Source: github.com/moby/moby, `pkg/jsonmessage/jsonmessage.go`.

use bytes::Bytes;
use wharfie_api_types::docker::progress::{
    ErrorDetail, ProgressDetail, ProgressMessage, PushResult,
};
use wharfie_image::{LayerState, ProgressEvent};
use wharfie_model::quantity::plural;
use wharfie_syntax::human::decimal_sum;

use crate::response;
use crate::sorted::Sorted;

/// An event as one line of Docker's progress stream.
pub(super) fn line(event: ProgressEvent) -> Bytes {
    response::json_line(&Sorted(message(event)))
}

fn message(event: ProgressEvent) -> ProgressMessage {
    let empty = ProgressMessage::default();
    match event {
        ProgressEvent::Status { id, text } => ProgressMessage {
            status: text,
            id: id.unwrap_or_default(),
            ..empty
        },
        ProgressEvent::Stream(stream) => ProgressMessage { stream, ..empty },
        ProgressEvent::Pushed {
            tag,
            media_type,
            digest,
            size,
        } => ProgressMessage {
            detail: Some(ProgressDetail::default()),
            aux: Some(PushResult {
                tag,
                media_type,
                digest: digest.to_string(),
                size,
            }),
            ..empty
        },
        ProgressEvent::Error(message) => ProgressMessage {
            error: message.clone(),
            error_detail: Some(ErrorDetail {
                code: None,
                message,
            }),
            ..empty
        },
        ProgressEvent::Layer { id, state } => ProgressMessage {
            id,
            ..layer_message(&state)
        },
    }
}

fn layer_message(state: &LayerState) -> ProgressMessage {
    let plain = |status: &str| ProgressMessage {
        status: status.to_owned(),
        detail: Some(ProgressDetail::default()),
        ..ProgressMessage::default()
    };
    let bar = |status: &str, current: u64, total: u64| ProgressMessage {
        progress: bar(current, total),
        detail: Some(ProgressDetail {
            current: Some(current),
            total: Some(total),
        }),
        ..plain(status)
    };
    match *state {
        LayerState::Waiting => plain("Pulling fs layer"),
        LayerState::AlreadyExists => plain("Already exists"),
        LayerState::Downloading { current, total } => bar("Downloading", current, total),
        LayerState::Retrying { after } => plain(&format!(
            "Retrying in {}",
            plural(after.as_secs().max(1), "second")
        )),
        LayerState::Downloaded => plain("Download complete"),
        LayerState::Extracting { current, total } => bar("Extracting", current, total),
        LayerState::Complete => plain("Pull complete"),
        LayerState::Preparing => plain("Preparing"),
        LayerState::Pushing { current, total } => bar("Pushing", current, total),
        LayerState::OnRegistry => plain("Layer already exists"),
        LayerState::Mounted { ref repository } => plain(&format!("Mounted from {repository}")),
        LayerState::Pushed => plain("Pushed"),
    }
}

/// Draws `[=====>     ]  1.5MB/3MB`, 50 characters wide.
fn bar(current: u64, total: u64) -> String {
    if total == 0 || current > total {
        return decimal_sum(current);
    }
    let done = usize::try_from(current.saturating_mul(50) / total)
        .unwrap_or(50)
        .min(50);
    let arrow = if done == 50 { "" } else { ">" };
    let rest = 50 - done - arrow.len();
    format!(
        "[{}{arrow}{}] {}/{}",
        "=".repeat(done),
        " ".repeat(rest),
        decimal_sum(current),
        decimal_sum(total)
    )
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[track_caller]
    fn check(event: &ProgressEvent, expected: &str) {
        assert_eq!(
            serde_json::to_value(message(event.clone())).unwrap(),
            serde_json::from_str::<Value>(expected).unwrap()
        );
    }

    #[test]
    fn events_use_docker_wording() {
        let layer = |state| ProgressEvent::Layer {
            id: "abcdef123456".into(),
            state,
        };
        check(
            &layer(LayerState::Downloading {
                current: 500,
                total: 1_234_567,
            }),
            r#"{"status":"Downloading","progressDetail":{"current":500,"total":1234567},
                "progress":"[>                                                 ] 500B/1.235MB","id":"abcdef123456"}"#,
        );
        check(
            &layer(LayerState::Complete),
            r#"{"status":"Pull complete","progressDetail":{},"id":"abcdef123456"}"#,
        );
        check(
            &ProgressEvent::Stream("Loaded image: a:1\n".into()),
            r#"{"stream":"Loaded image: a:1\n"}"#,
        );
        check(
            &ProgressEvent::Error("no".into()),
            r#"{"errorDetail":{"message":"no"},"error":"no"}"#,
        );
        check(
            &ProgressEvent::Status {
                id: Some("latest".into()),
                text: "Pulling from library/busybox".into(),
            },
            r#"{"status":"Pulling from library/busybox","id":"latest"}"#,
        );
    }

    #[test]
    fn the_bar_handles_unknown_complete_and_huge_totals() {
        assert_eq!(bar(5, 0), "5B");
        assert_eq!(bar(10, 10).len(), "[] 10B/10B".len() + 50);
        let _ = bar(u64::MAX, u64::MAX);
    }
}
