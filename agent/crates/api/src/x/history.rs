//! `GET /x/history`: resource usage of nodes and containers over the last 24 hours, for
//! `stats --since` and views.
//!
//! | parameter | meaning | default |
//! |---|---|---|
//! | `since`, `until` | Unix seconds, RFC 3339, or a duration such as `90m` before now | an hour ago, now |
//! | `step` | seconds between two points; at most 500 points are returned | a sixtieth of the time range |
//! | `stack` | only containers of this stack | all |
//! | `service`, repeatable | only containers of these services | all |
//!
//! A manager queries all nodes; a worker reports only its own data. Points are encoded as arrays
//! because there are many of them. A point covers the step that ends at its timestamp, and steps
//! without data have no point. The resolution is 15 seconds for the last hour and one minute before
//! that.
//!
//! ```text
//! {"step": 60,
//!  "nodes": [{"name": "alpha", "cpu_millis": 4000, "memory": 16777216000,
//!    "points": [[1766278440, 1210, 3865470566], …],               time, thousandths of a CPU, bytes of memory
//!    "containers": [{"name": "shop-web-1", "stack": "shop", "service": "web",
//!      "points": [[1766278440, [12, 8388608, 0, 0, 0, 0]], …],    time, [thousandths of a CPU, bytes of memory,
//!                                                                  received, sent, read, written in this step]
//!      "total": [12, 8388608, 0, 0, 0, 0],                        average CPU, highest memory, sums
//!      "highest_cpu_millis": 80}]}],
//!  "silent_nodes": ["beta"]}                                       did not respond, so their history is missing
//! ```

use std::time::Duration;

use futures::future::join_all;
use scheduler::state::State;
use url::form_urlencoded;
use wharfie_api_types::x::history::{HistoryAnswer, NodeHistory, NodeSeries};
use wharfie_host::monitoring::history::SeriesQuery;
use wharfie_model::id::NodeId;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;
use wharfie_sys::time_format::{self, unix_seconds};

use crate::endpoint::body::Json;
use crate::error::bad_request;
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::{Context, EngineError, proxy};

/// Timeout for a node to read its history. One day of data for a thousand containers takes a second
/// or two.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_RANGE: Duration = Duration::from_secs(60 * 60);
const DEFAULT_POINTS: u64 = 60;
const MAX_POINTS: u64 = 500;

/// `GET /x/history`
pub(super) async fn history(
    context: &Context,
    request: &ApiRequest,
) -> ApiResult<Json<HistoryAnswer>> {
    let query = query(request, wall_time())?;
    let state = context.state();
    let (state, query) = (&state, &query);
    let nodes = state.nodes.values().map(|node| async move {
        let series = if node.id == context.node {
            read(context, query.clone()).await
        } else {
            fetch(context, state, &node.id, query).await
        };
        let name = node.name().to_owned();
        series
            .ok_or_else(|| name.clone())
            .map(|series| NodeHistory {
                name,
                cpu_millis: node.description.cpu_millis,
                memory: node.description.memory,
                series,
            })
    });
    let mut answer = HistoryAnswer {
        step: query.step,
        ..HistoryAnswer::default()
    };
    for node in join_all(nodes).await {
        match node {
            Ok(node) => answer.nodes.push(node),
            Err(silent) => answer.silent_nodes.push(silent),
        }
    }
    answer.nodes.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Json(answer))
}

/// `GET /x/host/history`
pub(super) async fn host_history(
    context: &Context,
    request: &ApiRequest,
) -> ApiResult<Json<NodeSeries>> {
    let query = query(request, wall_time())?;
    Ok(Json(read(context, query).await.unwrap_or_default()))
}

/// Reads this node's history. Returns `None` only when the node is shutting down.
async fn read(context: &Context, query: SeriesQuery) -> Option<NodeSeries> {
    let history = context.history.clone();
    let read = tasks::spawn_blocking(move || history.read(&query, wall_time()));
    read.await.ok()
}

async fn fetch(
    context: &Context,
    state: &State,
    node: &NodeId,
    query: &SeriesQuery,
) -> Option<NodeSeries> {
    let target = proxy::node_target(context, state, node)?;
    let path = format!("/x/host/history?{}", parameters(query));
    let answer = proxy::get_json(context, &target, &path);
    match tokio::time::timeout(NODE_TIMEOUT, answer).await {
        Ok(Ok(series)) => Some(series),
        Ok(Err(error)) => {
            tracing::debug!(%node, %error, "cannot get the history of a node");
            None
        }
        Err(_) => None,
    }
}

fn query(request: &ApiRequest, now: Timestamp) -> Result<SeriesQuery, EngineError> {
    let params = &request.params;
    let time = |name: &str| match params.get(name) {
        None => Ok(None),
        Some(text) => time_format::parse(text, now)
            .map(Some)
            .ok_or_else(|| bad_request(format!("invalid value for \"{name}\": {text}"))),
    };
    let hour_ago = || {
        let nanos = now
            .as_nanos()
            .saturating_sub(DEFAULT_RANGE.as_nanos() as u64);
        Timestamp::from_nanos(nanos)
    };
    let since = time("since")?.unwrap_or_else(hour_ago);
    let until = time("until")?.unwrap_or(now);
    let range = until.since(since).as_secs();
    let step = params
        .number("step")?
        .and_then(|step| u64::try_from(step).ok());
    let step = step.unwrap_or_else(|| range.div_ceil(DEFAULT_POINTS));
    Ok(SeriesQuery {
        since,
        until,
        step: step.max(range.div_ceil(MAX_POINTS)).max(1),
        stack: params.get("stack").map(str::to_owned),
        services: params.all("service").map(str::to_owned).collect(),
    })
}

/// Formats the query parameters for another node, whose clock may differ.
fn parameters(query: &SeriesQuery) -> String {
    let mut parameters = form_urlencoded::Serializer::new(String::new());
    parameters
        .append_pair("since", &unix_seconds(query.since).to_string())
        .append_pair("until", &unix_seconds(query.until).to_string())
        .append_pair("step", &query.step.to_string())
        .extend_pairs(query.stack.iter().map(|stack| ("stack", stack)))
        .extend_pairs(query.services.iter().map(|service| ("service", service)));
    parameters.finish()
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;
    use wharfie_sys::body::Body;

    /// Checks the query parsed from the parameters at second 100,000:
    /// `SINCE UNTIL STEP STACK SERVICES`.
    #[track_caller]
    fn check(parameters_text: &str, expected: &str) {
        let uri = format!("/x/history?{parameters_text}");
        let request = Request::builder().uri(uri).body(Body::empty()).unwrap();
        let now = Timestamp::EPOCH.plus(Duration::from_secs(100_000));
        let query = |request| query(&ApiRequest::new(request).unwrap(), now).unwrap();
        let parsed = query(request);
        let text = format!(
            "{} {} {} {} {}",
            unix_seconds(parsed.since),
            unix_seconds(parsed.until),
            parsed.step,
            parsed.stack.as_deref().unwrap_or("-"),
            parsed.services.join("+"),
        );
        assert_eq!(text, expected);
        // Another node parses the same query.
        let uri = format!("/x/host/history?{}", parameters(&parsed));
        let request = Request::builder().uri(uri).body(Body::empty()).unwrap();
        assert_eq!(query(request), parsed);
    }

    #[test]
    fn the_number_of_points_is_bounded() {
        check("", "96400 100000 60 - ");
        check("since=10m&step=15", "99400 100000 15 - ");
        check("since=24h&step=1", "13600 100000 173 - ");
        check("since=1&until=2&step=0", "1 2 1 - ");
        check(
            "since=99000&stack=a%26b&service=web&service=db",
            "99000 100000 17 a&b web+db",
        );
    }
}
