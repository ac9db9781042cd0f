//! A repository is written as one word for each snapshot, a second apart: its series, or `?` if it cannot be read.
//! The ID of a snapshot is its position.

use std::time::Duration;

use wharfie_model::backup::SnapshotMark;

use super::*;

fn time(seconds: u64) -> Timestamp {
    Timestamp::EPOCH.plus(Duration::from_secs(seconds))
}

fn list(name: &str, words: &str) -> SnapshotList {
    let mut list = SnapshotList::default();
    for (position, word) in (0..).zip(words.split_whitespace()) {
        match word.parse() {
            Ok(series) => list.snapshots.push(Snapshot {
                id: position.to_string(),
                at: time(position),
                contents: [(name.to_owned(), time(series))].into(),
                cluster: word.to_owned(),
                ..Snapshot::default()
            }),
            Err(_) => list.unreadable.push(position.to_string()),
        }
    }
    list
}

/// Returns the status of series 1, with this latest snapshot.
fn status(latest: Option<u64>) -> BackupStatus {
    BackupStatus {
        latest: latest.map(|it| SnapshotMark {
            id: it.to_string(),
            at: time(it),
        }),
        ..BackupStatus::new(time(1))
    }
}

/// Without `at`, selects the replacement for lost data.
#[track_caller]
fn check(words: &str, status: Option<&BackupStatus>, at: Option<At>, expected: &[&str]) {
    let list = list("data", words);
    let snapshots = VolumeSnapshots {
        list: &list,
        name: "data",
        status,
    };
    let chosen = at
        .as_ref()
        .map_or_else(|| snapshots.replacement(), |at| snapshots.select(at));
    let found = match chosen {
        Ok(it) => format!(
            "use {}. {:?}",
            it.id,
            snapshots.alternatives(it, &at.unwrap_or(At::Latest))
        ),
        Err(error) => error.to_string(),
    };
    assert!(expected.iter().all(|it| found.contains(it)), "{found}");
}

#[test]
fn time_decides_only_within_one_series() {
    let (latest, new) = (|| Some(At::Latest), status(None));
    check("1 1", Some(&new), latest(), &["use 1. []"]);
    check("1 1", Some(&new), Some(At::Time(time(0))), &["use 0. []"]);
    check(
        "7 7 1",
        Some(&new),
        latest(),
        &["use 2.", "also has", "snapshot 1"],
    );
    check(
        "1 7",
        Some(&new),
        latest(),
        &["use 0.", "also has", "snapshot 1"],
    );
    check(
        "7 7",
        Some(&new),
        latest(),
        &["use 1.", "no snapshots of its own"],
    );
    check("7 7", None, latest(), &["use 1.", "cluster 7"]);
    check(
        "7 8",
        None,
        latest(),
        &["other data", "snapshot 0", "snapshot 1"],
    );
    check(
        "7 8",
        None,
        Some(At::Time(time(0))),
        &["other data", "snapshot 0"],
    );
    check(
        "7 1",
        Some(&new),
        Some(At::Time(time(0))),
        &["other data", "snapshot 0"],
    );
    check("7 8", None, Some(At::Id("0".into())), &["use 0. []"]);
    check("7 7", Some(&new), None, &["other data"]);
    check("", Some(&new), None, &["no snapshot"]);
}

#[test]
fn the_latest_snapshot_is_the_one_that_the_cluster_has_recorded() {
    for at in [None, Some(At::Latest)] {
        check(
            "1 1",
            Some(&status(Some(0))),
            at.clone(),
            &["use 0.", "snapshot 1 of volume data is newer"],
        );
        check("? 1", Some(&status(Some(1))), at.clone(), &["use 1. []"]);
        check(
            "1 ?",
            Some(&status(Some(1))),
            at.clone(),
            &["latest snapshot of volume data, 1,"],
        );
        check("1", Some(&status(Some(1))), at.clone(), &["is missing"]);
        check("1 ?", Some(&status(None)), at, &["cannot be read: 1"]);
    }
    check(
        "1 ? 1",
        Some(&status(Some(2))),
        Some(At::Time(time(1))),
        &["cannot be read: 1"],
    );
    check("1 ?", None, Some(At::Id("0".into())), &["use 0."]);
    check(
        "1 ?",
        None,
        Some(At::Id("1".into())),
        &["cannot be read: 1"],
    );
}

#[test]
fn a_replacement_respects_earlier_restores() {
    let mut restored = status(Some(1));
    restored.restored_at = Some(time(2));
    check("1 1", Some(&restored), None, &["since replaced"]);
    restored.restored_from = Some("0".into());
    check("1 1", Some(&restored), None, &["use 0."]);

    let mut forked = status(Some(0)).forked(time(9));
    check("1 1 7", Some(&forked), None, &["use 1."]);
    forked.inherited_until = Some(time(0));
    check("1 1 7", Some(&forked), None, &["use 0."]);
    check("1 9 1", Some(&forked), None, &["use 1."]);
}

#[test]
fn a_cluster_is_never_chosen_by_time() {
    let choose = |words, cluster, at| match state(&list(CLUSTER_STATE, words), cluster, &at) {
        Ok(it) => format!("use {}", it.id),
        Err(error) => error.to_string(),
    };
    assert_eq!(choose("1 1", None, At::Latest), "use 1");
    assert_eq!(choose("1 1 2", Some("1"), At::Latest), "use 1");
    assert_eq!(choose("1 1 2", None, At::Id("0".into())), "use 0");
    assert!(choose("1 2", None, At::Latest).contains("several clusters"));
    assert!(choose("1 2", None, At::Time(time(0))).contains("several clusters"));
    assert!(choose("1 2", Some("3"), At::Latest).contains("no cluster 3"));
    assert!(choose("1 2", Some("1"), At::Id("1".into())).contains("no snapshot 1"));
    assert!(choose("1 ?", None, At::Latest).contains("cannot be read"));
}
