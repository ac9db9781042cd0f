//! Follows the logs of all of a stack's containers, including containers that start later.
//!
//! ```text
//! StackStatus ─update─► a reader task for each new run ─► one channel ─► LogEvent
//! ```
//!
//! The task ID identifies a new run, so each run is read once. If the stream of a running container
//! ends (the node was restarted), it is reopened at the position where it ended.

use std::collections::{BTreeMap, BTreeSet};

use hyper::body::Bytes;
use jiff::Timestamp;
use scheduler::status::{ContainerStatus, StackStatus};
use tokio::sync::mpsc;
use wharfie_client::{ApiError, Client, StdStream};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::task::TaskState;

use super::{Follow, LogLine, LogPosition, LogQuery, LogReader};
use crate::error::CliError;

/// Capacity of the queue of events to print, each holding the lines of one chunk. With a slow
/// terminal, the readers block instead of filling memory.
const EVENT_QUEUE_LEN: usize = 8;

/// The warning for a container without a log.
const NOT_STORED: &str = "its output is not shown, because the service has the logging driver \
    `none`. Choose another driver, or use `wharfie run` or `wharfie attach`.";

/// An event of a followed container.
pub enum LogEvent {
    Output {
        container: ContainerId,
        /// The lines. Never empty.
        lines: Vec<LogLine>,
    },
    /// The log stream has ended.
    Ended {
        container: ContainerId,
        /// Why the stream was cut off, if it was.
        failure: Option<String>,
        /// Whether the logging driver keeps a log.
        is_stored: bool,
    },
}

pub struct LogFollower {
    client: Client,
    /// How far each log has been printed.
    printed: BTreeMap<ContainerId, LogPosition>,
    default_since: Option<Timestamp>,
    /// When the command started. Lines that were rotated away earlier cause no warning.
    started: Timestamp,
    /// The containers whose logging driver keeps no log.
    unstored: BTreeSet<ContainerId>,
    /// The last run of each container that was followed.
    followed: BTreeMap<ContainerId, TaskId>,
    /// The containers with a reader task.
    open: BTreeSet<ContainerId>,
    /// The containers whose last stream was cut off, and why.
    failures: BTreeMap<ContainerId, String>,
    event_tx: mpsc::Sender<LogEvent>,
    event_rx: mpsc::Receiver<LogEvent>,
}

impl LogFollower {
    pub fn new(client: Client, default_since: Option<Timestamp>, started: Timestamp) -> Self {
        let (event_tx, event_rx) = mpsc::channel(EVENT_QUEUE_LEN);
        Self {
            client,
            printed: BTreeMap::new(),
            default_since,
            started,
            unstored: BTreeSet::new(),
            followed: BTreeMap::new(),
            open: BTreeSet::new(),
            failures: BTreeMap::new(),
            event_tx,
            event_rx,
        }
    }

    /// Sets the position where a container's log resumes.
    pub fn printed_until(&mut self, container: ContainerId, position: LogPosition) {
        self.printed.insert(container, position);
    }

    /// Starts a reader for each selected container with a new run or an interrupted stream.
    pub fn update(
        &mut self,
        stack: &StackStatus,
        is_selected: impl Fn(&str, &ContainerStatus) -> bool,
    ) {
        for service in &stack.services {
            for container in &service.containers {
                let has_run =
                    container.state >= TaskState::Running && container.state != TaskState::Rejected;
                let is_new = self.followed.get(&container.id) != Some(&container.task);
                let has_more =
                    !container.state.is_terminal() || self.failures.contains_key(&container.id);
                let is_interrupted = has_more && !self.open.contains(&container.id);
                if has_run && (is_new || is_interrupted) && is_selected(&service.name, container) {
                    self.follow(container);
                }
            }
        }
    }

    /// Returns the next event. Never returns `None`, since the caller knows when all containers
    /// have exited.
    pub async fn next(&mut self) -> Option<LogEvent> {
        let event = self.event_rx.recv().await?;
        match &event {
            LogEvent::Output { container, lines } => {
                let previous = self.printed.get(container).copied();
                if let Some(position) = LogPosition::after_all(lines, previous) {
                    self.printed.insert(container.clone(), position);
                }
            }
            LogEvent::Ended {
                container,
                failure,
                is_stored,
            } => {
                if !is_stored {
                    self.unstored.insert(container.clone());
                }
                self.open.remove(container);
                if let Some(failure) = failure {
                    self.failures.insert(container.clone(), failure.clone());
                }
            }
        }
        Some(event)
    }

    /// Returns whether all of the container's output has been returned.
    pub fn is_drained(&self, container: &ContainerId) -> bool {
        !self.open.contains(container)
    }

    /// Fails if a log was cut off, and has not been resumed.
    pub fn check_complete(&self) -> Result<(), CliError> {
        match self.failures.first_key_value() {
            Some((container, failure)) => Err(CliError::new(format!(
                "the log of container {} is incomplete: {failure}",
                container.short()
            ))),
            None => Ok(()),
        }
    }

    fn follow(&mut self, container: &ContainerStatus) {
        if self.unstored.contains(&container.id) {
            return;
        }
        // The reader of the previous run has not finished; the next update tries again.
        if !self.open.insert(container.id.clone()) {
            return;
        }
        self.failures.remove(&container.id);
        self.followed
            .insert(container.id.clone(), container.task.clone());
        let printed = self.printed.get(&container.id).copied();
        let query = LogQuery {
            since: printed.map(|position| position.at).or(self.default_since),
            follow: Follow::Yes,
            expected_since: Some(
                printed.map_or(self.started, |position| position.at.max(self.started)),
            ),
            ..LogQuery::default()
        };
        let client = self.client.clone();
        let event_tx = self.event_tx.clone();
        let id = container.id.clone();
        tokio::spawn(async move {
            let read = async {
                let mut reader = LogReader::open(&client, id.as_str(), &query).await?;
                // The query repeats the lines that have the position's timestamp.
                let mut repeated = printed.map_or(0, |position| position.lines);
                while let Some(mut lines) = reader.next().await? {
                    lines.retain(|line| {
                        let is_old = repeated > 0
                            && line.is_output()
                            && printed.is_some_and(|position| line.at <= position.at);
                        repeated -= usize::from(is_old);
                        !is_old
                    });
                    if lines.is_empty() {
                        continue;
                    }
                    let event = LogEvent::Output {
                        container: id.clone(),
                        lines,
                    };
                    if event_tx.send(event).await.is_err() {
                        break;
                    }
                }
                Ok::<(), ApiError>(())
            };
            let error = read.await.err();
            let is_stored = error
                .as_ref()
                .is_none_or(|error| error.status() != Some(501));
            if !is_stored {
                let warning = LogLine {
                    at: Timestamp::now(),
                    stream: StdStream::System,
                    text: Bytes::from_static(NOT_STORED.as_bytes()),
                    is_whole: true,
                };
                let event = LogEvent::Output {
                    container: id.clone(),
                    lines: vec![warning],
                };
                let _ = event_tx.send(event).await;
            }
            let failure = error
                // The container has been removed, together with its log.
                .filter(|error| is_stored && error.status() != Some(404))
                .map(|error| error.to_string());
            let event = LogEvent::Ended {
                container: id,
                failure,
                is_stored,
            };
            // The receiver is gone only if the command has ended.
            let _ = event_tx.send(event).await;
        });
    }
}
