//! Selects the snapshot that a restore uses.
//!
//! A name does not identify data: clusters can share a repository, and a new volume can have the name of an earlier
//! one. Time therefore decides only within one cluster or one series, and any other choice is left to the user.
//!
//! A snapshot that cannot be read may be the one that is wanted. It prevents a choice by time, unless the cluster has
//! recorded which snapshot is the latest.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use thiserror::Error;
use wharfie_model::backup::{BackupStatus, CLUSTER_STATE, Snapshot, SnapshotList};
use wharfie_model::time::Timestamp;
use wharfie_syntax::human::decimal_size;
use wharfie_sys::time_format::{self, rfc3339_seconds, unix_seconds};

/// The length of restic's short IDs.
const ID_LEN: usize = 8;

/// The value of `--at`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum At {
    Latest,
    Id(String),
    Time(Timestamp),
}

#[derive(Debug, PartialEq, Eq, Error)]
pub enum ChoiceError {
    #[error(
        "`{0}` is not `latest`, a snapshot ID, a time such as 2027-01-31T08:00:00Z, or an age such as 36h"
    )]
    Syntax(String),
    #[error("the repository has no snapshot of {subject}")]
    Empty { subject: String },
    #[error("there is no snapshot {id} of {subject}")]
    UnknownId { id: String, subject: String },
    #[error("the oldest snapshot of {subject} is from {oldest}")]
    TooEarly { subject: String, oldest: String },
    #[error("the repository has snapshots that cannot be read: {}. Repair or delete their files in its directory `snapshots`", .0.join(", "))]
    Unreadable(Vec<String>),
    #[error(
        "the latest snapshot of {subject}, {id}, is missing from the repository, or cannot be read"
    )]
    LatestIsGone { subject: String, id: String },
    #[error("all snapshots of volume {0} are of earlier data, which was since replaced")]
    Replaced(String),
    #[error("the matching snapshots of volume {name} are of other data with that name:{}", bullets(.candidates))]
    OtherSeries {
        name: String,
        candidates: Vec<String>,
    },
    #[error("the repository has the backups of several clusters:{}", bullets(.0))]
    SeveralClusters(Vec<String>),
    #[error("the repository has no cluster {id}, but:{}", bullets(.candidates))]
    UnknownCluster { id: String, candidates: Vec<String> },
}

type Result<T> = std::result::Result<T, ChoiceError>;

impl At {
    /// Parses `latest`, an ID, an RFC 3339 time, or a duration before `now`.
    pub fn parse(text: &str, now: Timestamp) -> Result<Self> {
        if text == "latest" {
            return Ok(Self::Latest);
        }
        if text.len() >= ID_LEN && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Ok(Self::Id(format!("{text:.ID_LEN$}")));
        }
        (time_format::parse(text, now).map(Self::Time))
            .ok_or_else(|| ChoiceError::Syntax(text.to_owned()))
    }

    /// Lists show whole seconds.
    fn includes(&self, time: Timestamp) -> bool {
        match self {
            Self::Time(limit) => unix_seconds(time) <= unix_seconds(*limit),
            Self::Latest | Self::Id(_) => true,
        }
    }
}

/// Fails if the list is incomplete.
pub fn check_readable(list: &SnapshotList) -> Result<()> {
    if list.unreadable.is_empty() {
        return Ok(());
    }
    Err(ChoiceError::Unreadable(list.unreadable.clone()))
}

/// Selects a snapshot of a cluster's state. `cluster` can be left out if the repository has only one.
pub fn state<'a>(list: &'a SnapshotList, cluster: Option<&str>, at: &At) -> Result<&'a Snapshot> {
    check_readable(list)?;
    let all = clusters(list);
    let candidates = || all.values().cloned().collect();
    match cluster {
        Some(id) if !all.is_empty() && !all.contains_key(id) => {
            let (id, candidates) = (id.to_owned(), candidates());
            return Err(ChoiceError::UnknownCluster { id, candidates });
        }
        None if all.len() > 1 && !matches!(at, At::Id(_)) => {
            return Err(ChoiceError::SeveralClusters(candidates()));
        }
        Some(_) | None => {}
    }
    let states = of(list, CLUSTER_STATE).filter(|it| cluster.is_none_or(|id| it.cluster == id));
    let subject = cluster.map_or_else(|| "a cluster".to_owned(), |id| format!("cluster {id}"));
    last(&Vec::from_iter(states), at, subject)
}

/// Describes each cluster that has snapshots, by its ID.
pub fn clusters(list: &SnapshotList) -> BTreeMap<&str, String> {
    let named = list.snapshots.iter().filter(|it| !it.cluster.is_empty());
    let latest = BTreeMap::from_iter(named.map(|it| (it.cluster.as_str(), it.at)));
    let describe = |(id, latest)| {
        let own = || list.snapshots.iter().filter(|it| it.cluster == id);
        let first = own().next().map_or(latest, |it| it.at);
        let nodes = BTreeSet::from_iter(own().map(|it| it.node.as_str()));
        let mut volumes =
            BTreeSet::from_iter(own().flat_map(|it| it.contents.keys().map(String::as_str)));
        volumes.remove(CLUSTER_STATE);
        let text = format!(
            "{id}: snapshots from {} to {}, nodes [{}], volumes [{}]",
            rfc3339_seconds(first),
            rfc3339_seconds(latest),
            Vec::from_iter(nodes).join(", "),
            Vec::from_iter(volumes).join(", ")
        );
        (id, text)
    };
    latest.into_iter().map(describe).collect()
}

/// The snapshots with the name of a volume.
pub struct VolumeSnapshots<'a, 'b> {
    pub list: &'a SnapshotList,
    pub name: &'b str,
    /// `None` if the cluster has no such volume.
    pub status: Option<&'b BackupStatus>,
}

impl<'a> VolumeSnapshots<'a, '_> {
    /// Selects the snapshot that a user asks for. Without an ID, it is one of the volume's own. Only if the volume has
    /// none, it is one of other data, provided that there is only one series.
    pub fn select(&self, at: &At) -> Result<&'a Snapshot> {
        let all = Vec::from_iter(of(self.list, self.name));
        if let At::Id(id) = at {
            if self.list.unreadable.contains(id) {
                return Err(ChoiceError::Unreadable(vec![id.clone()]));
            }
            return last(&all, at, self.subject());
        }
        if let Some(own) = self.own(at, at)? {
            return Ok(own);
        }
        let newest = last(&all, at, self.subject())?;
        if all
            .iter()
            .all(|it| self.series_of(it) == self.series_of(newest))
        {
            return Ok(newest);
        }
        Err(ChoiceError::OtherSeries {
            name: self.name.to_owned(),
            candidates: self.others(at),
        })
    }

    /// Selects the snapshot that is closest to the volume's lost data: never one of other data, and never one that a
    /// restore has since discarded.
    pub fn replacement(&self) -> Result<&'a Snapshot> {
        let Some(status) = self.status else {
            return self.select(&At::Latest);
        };
        let until = status.inherited_until.map_or(At::Latest, At::Time);
        match (self.own(&At::Latest, &until)?, &status.restored_from) {
            (Some(latest), _) if Some(latest.at) >= status.restored_at => Ok(latest),
            (_, Some(id)) => self.select(&At::Id(id.clone())),
            (Some(_), None) => Err(ChoiceError::Replaced(self.name.to_owned())),
            (None, None) => {
                last(
                    &Vec::from_iter(of(self.list, self.name)),
                    &until,
                    self.subject(),
                )?;
                Err(ChoiceError::OtherSeries {
                    name: self.name.to_owned(),
                    candidates: self.others(&until),
                })
            }
        }
    }

    /// Returns whether any snapshot has the volume's data.
    pub fn has_own(&self) -> bool {
        self.status
            .is_some_and(|it| it.latest.is_some() || it.restored_from.is_some())
            || of(self.list, self.name).any(|it| self.is_own(it))
    }

    /// Returns a warning about each snapshot that the user may have meant instead of the chosen one.
    pub fn alternatives(&self, chosen: &Snapshot, at: &At) -> Vec<String> {
        let name = self.name;
        if matches!(at, At::Id(_)) {
            return Vec::new();
        }
        if !self.is_own(chosen) {
            return vec![format!(
                "volume {name} has no snapshots of its own, so this restores {}",
                self.describe(chosen)
            )];
        }
        let other = |text| {
            format!(
                "the repository also has other data named {name}, which `--at ID` selects: {text}"
            )
        };
        let mut warnings = Vec::from_iter(self.others(at).into_iter().map(other));
        let recorded = self.status.and_then(|it| it.latest.as_ref());
        let is_unrecorded = |it: &&Snapshot| {
            self.series_of(it) == self.series_of(chosen)
                && at.includes(it.at)
                && recorded.is_some_and(|mark| mark.at < it.at)
        };
        warnings.extend(of(self.list, name).rfind(is_unrecorded).map(|it| {
            format!(
                "snapshot {} of volume {name} is newer, but is not known to be complete",
                it.id
            )
        }));
        warnings
    }

    /// Describes the last snapshot of each series of other data.
    pub fn others(&self, at: &At) -> Vec<String> {
        let others = of(self.list, self.name).filter(|it| !self.is_own(it) && at.includes(it.at));
        let last = BTreeMap::from_iter(others.map(|it| (self.series_of(it), it)));
        last.into_values().map(|it| self.describe(it)).collect()
    }

    pub fn describe(&self, snapshot: &Snapshot) -> String {
        let size = snapshot.sizes.get(self.name);
        format!(
            "snapshot {} from {} ({}cluster {})",
            snapshot.id,
            rfc3339_seconds(snapshot.at),
            size.map_or_else(String::new, |it| format!("{}, ", decimal_size(*it))),
            snapshot.cluster
        )
    }

    /// Returns the last snapshot of the volume's series, or else of the one that it has inherited.
    fn own(&self, at: &At, inherited_at: &At) -> Result<Option<&'a Snapshot>> {
        // Any node can add snapshots, and so can an upload that has failed.
        let recorded = self.status.and_then(|it| it.latest.as_ref());
        if let Some(mark) = recorded.filter(|it| at.includes(it.at)) {
            let found = of(self.list, self.name).find(|it| it.id == mark.id);
            return found.map(Some).ok_or_else(|| ChoiceError::LatestIsGone {
                subject: self.subject(),
                id: mark.id.clone(),
            });
        }
        check_readable(self.list)?;
        let last_of = |series: Option<Timestamp>, at: &At| {
            of(self.list, self.name).rfind(|it| self.series_of(it) == series && at.includes(it.at))
        };
        Ok(self.status.and_then(|it| {
            last_of(Some(it.series), at).or_else(|| last_of(it.inherited, inherited_at))
        }))
    }

    fn is_own(&self, snapshot: &Snapshot) -> bool {
        (self.status)
            .is_some_and(|it| [Some(it.series), it.inherited].contains(&self.series_of(snapshot)))
    }

    fn series_of(&self, snapshot: &Snapshot) -> Option<Timestamp> {
        snapshot.contents.get(self.name).copied()
    }

    fn subject(&self) -> String {
        match self.name {
            CLUSTER_STATE => "the cluster's state".to_owned(),
            name => format!("volume {name}"),
        }
    }
}

fn of<'a>(list: &'a SnapshotList, name: &str) -> impl DoubleEndedIterator<Item = &'a Snapshot> {
    (list.snapshots.iter()).filter(move |it| it.contents.contains_key(name))
}

fn last<'a>(snapshots: &[&'a Snapshot], at: &At, subject: String) -> Result<&'a Snapshot> {
    let Some(oldest) = snapshots.first().map(|it| rfc3339_seconds(it.at)) else {
        return Err(ChoiceError::Empty { subject });
    };
    let mut snapshots = snapshots.iter().copied();
    match at {
        At::Id(id) => snapshots
            .find(|it| it.id == *id)
            .ok_or_else(|| ChoiceError::UnknownId {
                id: id.clone(),
                subject,
            }),
        At::Latest | At::Time(_) => (snapshots.rfind(|it| at.includes(it.at)))
            .ok_or(ChoiceError::TooEarly { subject, oldest }),
    }
}

fn bullets(lines: &[String]) -> String {
    lines.iter().flat_map(|line| ["\n  - ", line]).collect()
}
