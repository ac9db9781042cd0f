//! `GET /x/audit`: the audit log, oldest entry first, and with `follow` the entries that arrive later.
//!
//! The response comes from this node's own copy, so it needs no quorum. If entries may be missing, a header says so.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use http::HeaderValue;
use wharfie_api_types::header::STALE_HEADER;
use wharfie_api_types::x::audit::{AuditEntry, AuditResult};
use wharfie_cluster::audit::{AuditLog, Positions};
use wharfie_model::node::{NodeStatus, Role};
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::{tasks, time_format};

use crate::Context;
use crate::endpoint::body::Lines;
use crate::error::{EngineError, bad_request};
use crate::filters::Filters;
use crate::query::Params;
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};

/// Past entries are sorted in memory.
const MAX_ENTRIES: usize = 100_000;
const FILTERS: [&str; 6] = ["action", "node", "origin", "result", "target", "user"];

/// The entries that a client wants.
struct Selection {
    since: Timestamp,
    until: Option<Timestamp>,
    filters: Filters,
    /// The number of past entries.
    tail: usize,
}

pub(super) async fn list(context: &Context, request: &ApiRequest) -> ApiResult<Lines<AuditEntry>> {
    let selection = Arc::new(Selection::parse(&request.params, wall_time())?);
    let is_following = request.params.flag("follow");
    if is_following && selection.until.is_some() {
        return Err(bad_request("`follow` cannot be combined with `until`"));
    }
    let log = context.audit.clone();
    let mut warnings = gaps(context);
    // A client sees its own previous request.
    if let Err(error) = log.flush().await {
        warnings.push(format!("this node cannot write its audit log: {error}"));
    }
    let ends = log.ends().borrow().clone();
    let past = tasks::blocking({
        let (log, selection, ends) = (log.clone(), selection.clone(), ends.clone());
        move || read_past(&log, &selection, &ends)
    });
    let unreadable = |error| EngineError::Internal(format!("cannot read the audit log: {error}"));
    let past = past.await.map_err(unreadable)?;
    if past.len() == MAX_ENTRIES {
        warnings.push(format!(
            "only the last {MAX_ENTRIES} entries are shown; use --until for earlier ones"
        ));
    }

    let (body_tx, response) = response::stream("application/x-ndjson");
    let mut response = response::written_by(response, async move {
        let (mut entries, mut sent) = (past, ends);
        loop {
            for entry in entries.iter().filter(|entry| selection.includes(entry)) {
                if body_tx.send(response::json_line(entry)).await.is_err() {
                    return Ok(());
                }
            }
            if !is_following {
                return Ok(());
            }
            entries = tokio::select! {
                entries = read_next(&log, &mut sent) => entries?,
                () = body_tx.closed() => return Ok(()),
            };
        }
    });
    if !warnings.is_empty() {
        let fallback = HeaderValue::from_static("some audit entries may be missing");
        let warning = HeaderValue::from_str(&warnings.join("; ")).unwrap_or(fallback);
        response.headers_mut().insert(STALE_HEADER, warning);
    }
    Ok(Lines(response, std::marker::PhantomData))
}

/// Describes the entries that this node may lack.
fn gaps(context: &Context) -> Vec<String> {
    if context.membership.role() == Some(Role::Worker) {
        let warning = "this node is a worker: only managers get the audit entries of other nodes";
        return vec![warning.to_owned()];
    }
    if context.manager.raft_status().borrow().leader.is_none() {
        let warning =
            "this manager has no leader: the latest entries of other nodes may be missing";
        return vec![warning.to_owned()];
    }
    let state = context.state();
    let down = (state.nodes.values()).filter(|node| node.status == NodeStatus::Down);
    let names: Vec<&str> = down.map(|node| node.name()).collect();
    if names.is_empty() {
        return Vec::new();
    }
    let names = names.join(", ");
    vec![format!(
        "the latest entries of nodes that are down may be missing: {names}"
    )]
}

/// Returns the latest selected entries up to `ends`, oldest first. Blocks.
fn read_past(
    log: &AuditLog,
    selection: &Selection,
    ends: &Positions,
) -> io::Result<Vec<AuditEntry>> {
    let first = AuditLog::sequence_at(selection.since);
    let mut entries = Vec::new();
    for (stream, end) in ends.iter() {
        let limit = entries.len() + selection.tail;
        log.scan(stream, end, |entry| {
            if entry.sequence < first || entries.len() == limit {
                return ControlFlow::Break(());
            }
            if selection.includes(&entry) {
                entries.push(entry);
            }
            ControlFlow::Continue(())
        })?;
        sort(&mut entries);
        entries.drain(..entries.len().saturating_sub(selection.tail));
    }
    Ok(entries)
}

/// Waits for entries after `sent`, and moves `sent` past them.
async fn read_next(log: &Arc<AuditLog>, sent: &mut Positions) -> io::Result<Vec<AuditEntry>> {
    let mut entries = Vec::new();
    for (stream, end) in log.wait_beyond(sent).await {
        entries.extend(log.read(&stream, sent.of(&stream), end).await?);
        sent.advance(&stream, end);
    }
    sort(&mut entries);
    Ok(entries)
}

fn sort(entries: &mut [AuditEntry]) {
    entries.sort_by_key(|entry| (entry.time, entry.sequence));
}

impl Selection {
    fn parse(params: &Params, now: Timestamp) -> Result<Self, EngineError> {
        let invalid =
            |name: &str, text: &str| bad_request(format!("invalid value for \"{name}\": {text}"));
        let time = |name: &str| {
            let parse = |text| time_format::parse(text, now).ok_or_else(|| invalid(name, text));
            params.get(name).map(parse).transpose()
        };
        let tail: usize = match params.get("tail") {
            None | Some("all") => MAX_ENTRIES,
            Some(text) => text.parse().map_err(|_| invalid("tail", text))?,
        };
        let filters = Filters::read(params, &FILTERS)?;
        filters.check_values("result", &AuditResult::ALL.map(AuditResult::as_str))?;
        Ok(Self {
            since: time("since")?.unwrap_or(Timestamp::EPOCH),
            until: time("until")?,
            filters,
            tail: tail.min(MAX_ENTRIES),
        })
    }

    fn includes(&self, entry: &AuditEntry) -> bool {
        let attempt = &entry.attempt;
        // `ci` selects `token ci`, and `stack` selects `stack.deploy`.
        let has = |key: &str, text: &str, separator: char| {
            self.filters.any(key, |wanted| {
                text == wanted || text.split(separator).any(|part| part == wanted)
            })
        };
        entry.time >= self.since
            && self.until.is_none_or(|until| entry.time <= until)
            && has("user", &attempt.user, ' ')
            && has("origin", &attempt.origin, ' ')
            && has("action", &attempt.action, '.')
            && has("target", &attempt.target, '/')
            && has("result", attempt.result.as_str(), ' ')
            && has("node", &entry.node, '.')
    }
}

#[cfg(test)]
mod tests {
    use wharfie_api_types::x::audit::Attempt;
    use wharfie_cluster::audit::Recorder;
    use wharfie_model::id::NodeId;

    use super::*;

    #[tokio::test]
    async fn entries_are_selected_across_streams() {
        let directory = tempfile::tempdir().unwrap();
        let (node, recorder) = (NodeId::new("1"), Recorder::default());
        let log = AuditLog::open(directory.path(), node, "alpha".to_owned(), recorder);
        for (user, action, target, status) in [
            ("root", "stack.deploy", "a", 200),
            ("token ci", "stack.deploy", "b", 403),
            ("token ci", "image.build", "c", 500),
            ("root", "stack.down", "d", 200),
        ] {
            let attempt = Attempt::new(user, "socket", action).on(target);
            log.recorder().record(attempt.answered(status));
        }
        log.flush().await.unwrap();
        let check = |query: &str| {
            let uri = format!("/?{}", query.replace('"', "%22")).parse().unwrap();
            let selection = Selection::parse(&Params::of(&uri), wall_time()).ok()?;
            let entries = read_past(&log, &selection, &log.ends().borrow()).unwrap();
            let targets = entries.into_iter().map(|entry| entry.attempt.target);
            Some(targets.collect::<String>())
        };
        assert_eq!(check("").unwrap(), "abcd");
        assert_eq!(check("tail=2&since=1h").unwrap(), "cd");
        assert_eq!(check("tail=0").unwrap(), "");
        assert_eq!(check("until=1h").unwrap(), "");
        assert_eq!(check(r#"filters={"user":["ci"]}"#).unwrap(), "bc");
        assert_eq!(
            check(r#"filters={"action":["stack"]}&tail=2"#).unwrap(),
            "bd"
        );
        assert_eq!(check(r#"filters={"result":["refused"]}"#).unwrap(), "b");
        assert_eq!(check(r#"filters={"result":["denied"]}"#), None);
        assert_eq!(check("tail=-1"), None);
    }
}
