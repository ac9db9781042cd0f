//! Shows each node's pulls while the node prepares a deployment.

use std::collections::BTreeMap;
use std::time::Duration;

use scheduler::status::PullStatus;
use wharfie_api_types::x::image::{NodeResult, failed_pull};
use wharfie_api_types::x::stack::Accepted;
use wharfie_client::{ApiError, Client, url};

use crate::progress::{EventStatus, Progress, ProgressEvent, pull_event};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits for a request, and reports the pulls of the stack's `images` meanwhile.
pub async fn with_progress(
    client: &Client,
    stack: &str,
    images: &[String],
    mut progress: Progress,
    request: impl Future<Output = Result<Accepted, ApiError>>,
) -> Result<Accepted, ApiError> {
    let mut shown = BTreeMap::new();
    let path = url("/x/images/pulls", &[("stack", stack)]);
    let polling = async {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            // The request reports a node that fails.
            let nodes: Vec<NodeResult<Vec<PullStatus>>> =
                client.get(&path).await.unwrap_or_default();
            for NodeResult { node, value, .. } in nodes {
                for pull in value
                    .iter()
                    .flatten()
                    .filter(|pull| images.contains(&pull.image))
                {
                    let event = ProgressEvent {
                        id: format!("Image {} on {node}", pull.image),
                        ..pull_event(pull)
                    };
                    if shown
                        .insert((node.clone(), pull.image.clone()), event.clone())
                        .as_ref()
                        != Some(&event)
                    {
                        progress.show(event);
                        progress.redraw();
                    }
                }
            }
        }
    };
    let result = tokio::select! {
        result = request => result,
        never = polling => never,
    };
    let accepted = result?;
    for ((node, image), ProgressEvent { id, .. }) in shown {
        let has_failed = accepted
            .warnings
            .iter()
            .any(|it| it.starts_with(&failed_pull(&node, &image)));
        let (text, status) = if has_failed {
            ("Interrupted", EventStatus::Warning)
        } else {
            ("Pulled", EventStatus::Done)
        };
        progress.show(ProgressEvent {
            id,
            text,
            status,
            details: String::new(),
            bytes: None,
        });
        progress.redraw();
    }
    Ok(accepted)
}
