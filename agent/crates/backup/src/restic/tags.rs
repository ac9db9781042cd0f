//! Stores the description of a [`Snapshot`] in restic's tags.
//!
//! | tag | meaning |
//! |---|---|
//! | `wharfie` | the snapshot is ours |
//! | `cluster:ID` | the cluster that has taken it |
//! | `NAME`, `NAME@SERIES` | a volume, and the time at which its data began, in nanoseconds |
//! | `NAME=BYTES` | its size, which restic 0.14 does not record |

use serde::Deserialize;
use wharfie_model::backup::{CLUSTER_STATE, Snapshot, cluster_id};
use wharfie_model::time::Timestamp;
use wharfie_sys::time_format;

use super::process::ResticError;

pub(super) const TAG: &str = "wharfie";
const CLUSTER_PREFIX: &str = "cluster:";

/// An element of `restic snapshots --json`.
#[derive(Deserialize)]
pub(super) struct Listed {
    short_id: String,
    time: String,
    #[serde(default)]
    hostname: String,
    tags: Vec<String>,
}

/// Returns the options of `restic backup`.
pub(super) fn options(snapshot: &Snapshot) -> Vec<String> {
    let time = time_format::rfc3339(snapshot.at)
        .replace('T', " ")
        .replace('Z', "");
    let mut tags = vec![
        TAG.to_owned(),
        format!("{CLUSTER_PREFIX}{}", snapshot.cluster),
    ];
    for (name, series) in &snapshot.contents {
        tags.extend([name.clone(), format!("{name}@{}", series.as_nanos())]);
    }
    tags.extend((snapshot.sizes.iter()).map(|(name, bytes)| format!("{name}={bytes}")));
    vec![
        format!("--host={}", snapshot.node),
        format!("--time={time}"),
        format!("--tag={}", tags.join(",")),
    ]
}

pub(super) fn read(listed: Listed) -> Result<Snapshot, ResticError> {
    let mut snapshot = Snapshot {
        at: time_format::parse(&listed.time, Timestamp::EPOCH)
            .ok_or(ResticError::Output(listed.time))?,
        id: listed.short_id,
        node: printable(&listed.hostname),
        ..Snapshot::default()
    };
    for tag in listed.tags.iter().map(|it| printable(it)) {
        let number_after = |separator| {
            let (name, number) = tag.split_once(separator)?;
            Some((name.to_owned(), number.parse::<u64>().ok()?))
        };
        let series = number_after('@').map(|(name, it)| (name, Timestamp::from_nanos(it)));
        snapshot.contents.extend(series);
        snapshot.sizes.extend(number_after('='));
        if let Some(id) = tag.strip_prefix(CLUSTER_PREFIX) {
            id.clone_into(&mut snapshot.cluster);
        }
    }
    if let Some(series) = snapshot.contents.get(CLUSTER_STATE) {
        snapshot.cluster = cluster_id(*series);
    }
    Ok(snapshot)
}

/// Any node can write tags, which end up on an administrator's terminal.
fn printable(text: &str) -> String {
    text.replace(char::is_control, "?")
}
