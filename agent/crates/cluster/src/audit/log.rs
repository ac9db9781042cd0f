//! The audit log's files: this node's streams and, on a manager, copies of all other nodes' streams.
//!
//! Only the end of each stream is kept in memory. Streams are read backward, because most readers want the latest entries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::warn;
use wharfie_api_types::x::audit::{Attempt, AuditEntry};
use wharfie_model::id::NodeId;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::{if_exists, tasks};

use super::recorder::Recorder;
use super::stream::{self, Positions, StreamId};

/// The number of nodes outside the cluster whose entries are kept.
const MAX_FORMER_NODES: usize = 32;
/// A worker serves no tokens, but it chooses the users in its entries.
const MAX_SHARES_OF_WORKER: usize = 8;
/// A file's size is checked between two writes.
const ENTRIES_PER_WRITE: usize = 64;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub struct AuditLog {
    root: PathBuf,
    node: NodeId,
    node_name: String,
    recorder: Recorder,
    /// The last entry of each stream.
    ends_tx: watch::Sender<Positions>,
    /// This node's entries that have a number, but could not be written yet. The lock also serializes all writers.
    unwritten: Mutex<Vec<AuditEntry>>,
}

impl AuditLog {
    /// Finds the ends of the streams in a directory, which is created with the first entry.
    pub fn open(root: &Path, node: NodeId, node_name: String, recorder: Recorder) -> Arc<Self> {
        let log = Self {
            root: root.to_owned(),
            node,
            node_name,
            recorder,
            ends_tx: watch::Sender::new(Positions::default()),
            unwritten: Mutex::default(),
        };
        let directories = if_exists::entries_or_warn(root).into_iter();
        let nodes = directories.filter_map(|directory| stream::node_of(&directory.path()));
        for stream in nodes.flat_map(|node| StreamId::stored(root, &node)) {
            let found = log.scan(&stream, u64::MAX, |last| {
                (log.ends_tx).send_modify(|ends| ends.advance(&stream, last.sequence));
                ControlFlow::Break(())
            });
            if let Err(error) = found {
                warn!(%error, node = %stream.node, "cannot read the audit log");
            }
        }
        Arc::new(log)
    }

    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// Returns a receiver for the ends of the streams, which change with each new entry.
    pub fn ends(&self) -> watch::Receiver<Positions> {
        self.ends_tx.subscribe()
    }

    /// Waits until a stream goes beyond its position, and returns all such streams with their ends.
    pub async fn wait_beyond(&self, positions: &Positions) -> Vec<(StreamId, u64)> {
        let mut ends_rx = self.ends();
        loop {
            let ahead = ends_rx.borrow_and_update().ahead_of(positions);
            if !ahead.is_empty() {
                return ahead;
            }
            // `self` has the sender, so this does not fail.
            let _ = ends_rx.changed().await;
        }
    }

    /// Returns the lowest sequence number that an entry can have if it is recorded at this time or later.
    ///
    /// The numbers follow the clock. If they were counted, a node that has lost the end of its log in a power failure
    /// would use them again, and the managers would discard its new entries as duplicates.
    pub fn sequence_at(time: Timestamp) -> u64 {
        // JavaScript and jq would round nanoseconds.
        time.as_nanos() / 1000
    }

    /// Passes a stream's entries up to `end` to `visit`, newest first. Blocks.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read.
    pub fn scan(
        &self,
        stream: &StreamId,
        end: u64,
        mut visit: impl FnMut(AuditEntry) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut highest = end;
        stream.files(&self.root).read_backward(|line| {
            // A write that failed leaves a partial line, and whole lines that its retry repeats.
            match serde_json::from_slice::<AuditEntry>(line) {
                Ok(entry) if entry.sequence <= highest => {
                    highest = entry.sequence.saturating_sub(1);
                    visit(entry)
                }
                Ok(_) | Err(_) => ControlFlow::Continue(()),
            }
        })
    }

    /// Returns a stream's entries after `position` and up to `end`, oldest first.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be read.
    pub async fn read(
        self: &Arc<Self>,
        stream: &StreamId,
        position: u64,
        end: u64,
    ) -> io::Result<Vec<AuditEntry>> {
        let (log, stream) = (self.clone(), stream.clone());
        tasks::blocking(move || {
            let mut entries = Vec::new();
            log.scan(&stream, end, |entry| {
                if entry.sequence <= position {
                    return ControlFlow::Break(());
                }
                entries.push(entry);
                ControlFlow::Continue(())
            })?;
            entries.reverse();
            Ok(entries)
        })
        .await
    }

    /// Writes everything that this node has recorded so far.
    ///
    /// # Errors
    ///
    /// Fails on a disk error. The next call tries the same entries again.
    pub async fn flush(self: &Arc<Self>) -> io::Result<()> {
        let log = self.clone();
        tasks::blocking(move || log.write_recorded()).await
    }

    /// Writes what is left when the node stops.
    pub async fn close(self: &Arc<Self>) {
        self.recorder.summarize();
        if let Err(error) = self.flush().await {
            warn!(%error, "cannot write the audit log: its latest entries are lost");
        }
    }

    pub(super) async fn keep_writing(self: &Arc<Self>) {
        loop {
            self.recorder.changed().await;
            let mut has_warned = false;
            while let Err(error) = self.flush().await {
                if !std::mem::replace(&mut has_warned, true) {
                    warn!(%error, "cannot write the audit log; retrying");
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Adds the entries of other nodes, except for those that the log has already. Blocks.
    pub(super) fn merge(&self, entries: &[AuditEntry]) -> io::Result<()> {
        let _writer = self.unwritten.lock();
        self.append(entries)
    }

    /// Leaves out the entries with which a worker would open too many streams.
    pub(super) fn limit_shares(&self, worker: &NodeId, entries: &mut Vec<AuditEntry>) {
        let ends = self.ends_tx.borrow();
        let known = ends.iter().map(|(stream, _)| stream);
        let known = known.filter(|it| it.node == *worker && it.is_of_one_user());
        let mut shares = BTreeSet::from_iter(known.cloned());
        entries.retain(|entry| {
            let stream = StreamId::of(entry);
            !stream.is_of_one_user()
                || shares.contains(&stream)
                || shares.len() < MAX_SHARES_OF_WORKER && shares.insert(stream)
        });
    }

    /// Deletes the entries of the nodes that left the cluster longest ago, if there are too many. Blocks.
    pub(super) fn prune(&self, is_member: impl Fn(&NodeId) -> bool) -> io::Result<()> {
        let _writer = self.unwritten.lock();
        let mut latest = BTreeMap::<NodeId, u64>::new();
        for (stream, end) in self.ends_tx.borrow().iter() {
            if stream.node != self.node && !is_member(&stream.node) {
                let latest = latest.entry(stream.node.clone()).or_default();
                *latest = end.max(*latest);
            }
        }
        let mut former: Vec<_> = latest.into_iter().map(|(node, end)| (end, node)).collect();
        former.sort();
        for (_, node) in former.iter().rev().skip(MAX_FORMER_NODES) {
            if_exists::found(fs::remove_dir_all(stream::directory_of(&self.root, node)))?;
            (self.ends_tx).send_modify(|ends| ends.retain(|other| other != node));
        }
        Ok(())
    }

    fn write_recorded(&self) -> io::Result<()> {
        let mut unwritten = self.unwritten.lock();
        self.append(&unwritten)?;
        let mut sequence = self.own_end();
        let entries = self.recorder.take().into_iter().map(|(time, attempt)| {
            sequence = Self::sequence_at(time).max(sequence.saturating_add(1));
            AuditEntry {
                time,
                node: self.node_name.clone(),
                node_id: self.node.clone(),
                sequence,
                attempt,
            }
        });
        *unwritten = entries.collect();
        self.append(&unwritten)?;
        *unwritten = Vec::new();
        Ok(())
    }

    fn own_end(&self) -> u64 {
        let ends = self.ends_tx.borrow();
        let own = ends.iter().filter(|(stream, _)| stream.node == self.node);
        own.map(|(_, end)| end).max().unwrap_or(0)
    }

    /// Appends each entry that is beyond the end of its stream. The caller holds the writers' lock.
    fn append(&self, entries: &[AuditEntry]) -> io::Result<()> {
        let mut by_stream = BTreeMap::<StreamId, Vec<&AuditEntry>>::new();
        for entry in entries {
            let stream = StreamId::of(entry);
            let stored = self.ends_tx.borrow().of(&stream);
            let new = by_stream.entry(stream).or_default();
            if entry.sequence > new.last().map_or(stored, |last| last.sequence) {
                new.push(entry);
            }
        }
        for (stream, entries) in &by_stream {
            let mut files = stream.files(&self.root);
            let start = files.start();
            for chunk in entries.chunks(ENTRIES_PER_WRITE) {
                let mut end = 0;
                for entry in chunk {
                    files.push(&serde_json::to_vec(entry)?);
                    end = entry.sequence;
                }
                files.flush(wall_time())?;
                self.ends_tx.send_modify(|ends| ends.advance(stream, end));
            }
            let has_dropped = start.is_some() && files.start() != start;
            if let Some(last) = entries
                .last()
                .filter(|_| has_dropped && stream.node == self.node)
            {
                self.recorder
                    .record_notice(dropped_notice(stream, &last.attempt));
            }
        }
        Ok(())
    }
}

/// Returns an entry that says that a stream has lost its oldest entries. It goes into the same stream as `last`.
fn dropped_notice(stream: &StreamId, last: &Attempt) -> Attempt {
    let user = if stream.is_of_one_user() {
        &last.user
    } else {
        "wharfie"
    };
    Attempt::new(user, "agent", "audit.dropped").ended(last.result)
}

#[cfg(test)]
mod tests;
