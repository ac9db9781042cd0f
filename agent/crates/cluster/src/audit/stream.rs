//! The log consists of streams: the entries of one node with one kind of result, in the order of their sequence numbers.
//!
//! Each stream has its own size limit. So refusals never displace changes, and one node never displaces another's entries.
//! A user without access to a socket, such as a token, has its own streams, and can displace only its own entries.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wharfie_api_types::x::audit::{ANONYMOUS, AuditEntry, AuditResult};
use wharfie_model::id::NodeId;
use wharfie_model::sha256::Sha256;
use wharfie_sys::if_exists;
use wharfie_sys::rolling_log::{LogLimits, RollingLog};

/// Readers load a whole file, even for its last line.
const FILE_BYTES: u64 = 256 << 10;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StreamId {
    pub(super) node: NodeId,
    kind: Kind,
    /// A digest of the user, if the stream is only for that user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    share: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Accepted,
    Failed,
    Refused,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Accepted, Self::Failed, Self::Refused];

    fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Failed => "failed",
            Self::Refused => "refused",
        }
    }
}

impl StreamId {
    pub(super) fn of(entry: &AuditEntry) -> Self {
        let kind = match entry.attempt.result {
            AuditResult::Succeeded | AuditResult::Started | AuditResult::Interrupted => {
                Kind::Accepted
            }
            AuditResult::Failed => Kind::Failed,
            AuditResult::Refused => Kind::Refused,
        };
        let node = entry.node_id.clone();
        // Anybody can be refused, so refusals are throttled instead.
        let has_share = kind != Kind::Refused && is_limited(&entry.attempt.user);
        let share = has_share.then(|| share_of(&entry.attempt.user));
        Self { node, kind, share }
    }

    /// Returns the streams of a node that have a directory.
    pub(super) fn stored(root: &Path, node: &NodeId) -> Vec<Self> {
        let parse = |name: &str| {
            let (kind, share) = match name.split_once('-') {
                Some((kind, share)) => (kind, Some(share.parse().ok()?)),
                None => (name, None),
            };
            let kind = Kind::ALL.into_iter().find(|it| it.name() == kind)?;
            let node = node.clone();
            Some(Self { node, kind, share })
        };
        let directories = if_exists::entries_or_warn(directory_of(root, node)).into_iter();
        directories
            .filter_map(|it| parse(it.file_name().to_str()?))
            .collect()
    }

    pub(super) fn is_of_one_user(&self) -> bool {
        self.share.is_some()
    }

    /// Returns the stream's files. They are opened for each use, since a manager may have thousands of streams.
    pub(super) fn files(&self, root: &Path) -> RollingLog {
        let kind = self.kind.name();
        let name = self
            .share
            .map_or_else(|| kind.to_owned(), |share| format!("{kind}-{share}"));
        let files = match (self.kind, self.share) {
            (Kind::Accepted, None) => 32,
            _ => 8,
        };
        let limits = LogLimits {
            files,
            file_bytes: FILE_BYTES,
            file_duration: Duration::MAX,
        };
        RollingLog::new(directory_of(root, &self.node).join(name), limits)
    }
}

/// Returns whether this is anything but an account on the host or a client certificate, which are equivalent to root.
fn is_limited(user: &str) -> bool {
    let kinds = ["token ", "source ", "node ", "registry "];
    user == ANONYMOUS || user.ends_with(" token") || kinds.iter().any(|kind| user.starts_with(kind))
}

fn share_of(user: &str) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = Sha256::digest(user);
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

/// Returns the directory with a node's streams. The ID comes from another node, so it is encoded.
pub(super) fn directory_of(root: &Path, node: &NodeId) -> PathBuf {
    root.join(hex::encode(node.as_str()))
}

/// The inverse of [`directory_of`].
pub(super) fn node_of(directory: &Path) -> Option<NodeId> {
    let bytes = hex::decode(directory.file_name()?.to_str()?).ok()?;
    Some(NodeId::new(String::from_utf8(bytes).ok()?))
}

/// A sequence number for each stream: how far a log goes, or how far a reader has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<(StreamId, u64)>", into = "Vec<(StreamId, u64)>")]
pub struct Positions(BTreeMap<StreamId, u64>);

impl Positions {
    /// Returns the position in a stream, which is 0 before its first entry.
    pub fn of(&self, stream: &StreamId) -> u64 {
        self.0.get(stream).copied().unwrap_or(0)
    }

    /// Moves a position forward, and never back.
    pub fn advance(&mut self, stream: &StreamId, sequence: u64) {
        let position = self.0.entry(stream.clone()).or_default();
        *position = sequence.max(*position);
    }

    pub fn iter(&self) -> impl Iterator<Item = (&StreamId, u64)> {
        self.0.iter().map(|(stream, position)| (stream, *position))
    }

    /// Returns the streams that go further here than in `other`, with their positions here.
    pub fn ahead_of(&self, other: &Self) -> Vec<(StreamId, u64)> {
        self.iter()
            .filter(|(stream, position)| *position > other.of(stream))
            .map(|(stream, position)| (stream.clone(), position))
            .collect()
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.0.retain(|stream, _| keep(&stream.node));
    }
}

impl From<Vec<(StreamId, u64)>> for Positions {
    fn from(positions: Vec<(StreamId, u64)>) -> Self {
        Self(positions.into_iter().collect())
    }
}

impl From<Positions> for Vec<(StreamId, u64)> {
    fn from(positions: Positions) -> Self {
        positions.0.into_iter().collect()
    }
}
