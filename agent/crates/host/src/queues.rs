//! Makes new connections wait while a service is [interrupted](wharfie_model::interruption).
//!
//! ```text
//! assignment ─► more connections wait ─► the load balancers change ─► the others go on
//! ```
//!
//! The host has a queue for its published ports and its own connections, and each container has one for its connections.
//! A queue exists only while it is needed. If one cannot be opened, connections are refused, as they are in Docker.
//! A node whose kernel has no queues reports that with its health, so that a plan promises no wait.

mod filters;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::Instant;
use tracing::warn;
use wharfie_model::assignment::{AssignedNetwork, Assignment};
use wharfie_model::id::ContainerId;
use wharfie_model::interruption::AssignedQueue;
use wharfie_model::time::Timestamp;
use wharfie_network::{ConnectionQueue, QueueFilter};
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use super::{LinuxHost, has_namespaces};

/// A container with the process in its namespace, or `None` for the host.
type Place = Option<(ContainerId, u32)>;

#[derive(Default)]
pub(super) struct Queues {
    /// When each interruption times out, by its service and its beginning.
    deadlines: Mutex<BTreeMap<(String, Timestamp), Instant>>,
    /// A lock is held until the kernel has removed the queue, because a namespace can have only one.
    open: Mutex<BTreeMap<Place, Arc<AsyncMutex<Option<ConnectionQueue>>>>>,
}

/// How far a queue follows a new filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Lets no connection go on, because the load balancers do not know their containers yet.
    Extend,
    Replace,
}

impl Queues {
    /// Returns the first time after `now` at which an interruption times out.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let deadlines = self.deadlines.lock();
        deadlines.values().copied().filter(|at| *at > now).min()
    }

    /// Starts the timers of new interruptions, and forgets those that have ended.
    fn track(&self, assignment: &Assignment) {
        let (mut deadlines, now) = (self.deadlines.lock(), Instant::now());
        let queues = assignment.networks.iter().flat_map(|it| &it.queues);
        let with_deadline = |queue: &AssignedQueue| {
            let key = (queue.service.clone(), queue.since);
            let known = deadlines.get(&key).copied();
            Some((key, known.or_else(|| now.checked_add(queue.timeout))?))
        };
        *deadlines = queues.filter_map(with_deadline).collect();
    }

    /// Returns the queues on these networks that have not timed out.
    fn active<'a>(
        &self,
        networks: impl Iterator<Item = &'a AssignedNetwork>,
    ) -> Vec<&'a AssignedQueue> {
        let (deadlines, now) = (self.deadlines.lock(), Instant::now());
        let is_active = |queue: &&AssignedQueue| {
            (deadlines.get(&(queue.service.clone(), queue.since))).is_some_and(|at| *at > now)
        };
        networks
            .flat_map(|it| &it.queues)
            .filter(is_active)
            .collect()
    }

    fn filter_of(&self, place: &Place, assignment: &Assignment) -> QueueFilter {
        let networks = assignment.networks.iter();
        let Some((container, pid)) = place else {
            return filters::of_host(assignment, &self.active(networks));
        };
        let mut tasks = assignment.tasks.iter();
        let task = tasks.find(|task| task.container == *container);
        task.filter(|_| has_namespaces(*pid))
            .map_or_else(QueueFilter::default, |task| {
                let own =
                    networks.filter(|it| task.interfaces.iter().any(|own| own.network == it.id));
                filters::of_container(task, &self.active(own))
            })
    }

    async fn apply(&self, place: Place, assignment: &Assignment, change: Change) {
        let mut filter = self.filter_of(&place, assignment);
        let lock = match self.open.lock().entry(place.clone()) {
            Entry::Vacant(_) if filter.is_empty() => return,
            entry => entry.or_default().clone(),
        };
        let mut slot = lock.lock_owned().await;
        match (slot.as_ref().map(ConnectionQueue::filter), change) {
            (None, _) => {}
            (Some(before), Change::Extend) => {
                filter.addresses.extend(&before.addresses);
                filter.forwarded.extend(&before.forwarded);
                filter.ports.extend(&before.ports);
            }
            (Some(before), Change::Replace) => {
                let released = before.addresses.difference(&filter.addresses);
                let abandoned = released.filter(|it| !filters::is_in_use(assignment, it));
                filter.abandoned = abandoned.copied().collect();
            }
        }
        let pid = place.as_ref().map(|(_, pid)| *pid);
        let error = match slot.take() {
            None if filter.is_empty() => None,
            None => (ConnectionQueue::open(pid, filter).await)
                .map(|queue| *slot = Some(queue))
                .err(),
            Some(queue) if *queue.filter() == filter => {
                *slot = Some(queue);
                None
            }
            Some(queue) if filter.is_empty() => {
                drop(tasks::spawn_blocking(move || {
                    queue.close(filter);
                    drop(slot);
                }));
                None
            }
            Some(mut queue) => {
                let set = move || queue.set(filter).map(|()| *slot = Some(queue)).err();
                tasks::spawn_blocking(set).await.ok().flatten()
            }
        };
        if let Some(error) = error.filter(|_| pid.is_none_or(has_namespaces)) {
            let error = ErrorChain(&error);
            warn!(%error, pid, "new connections cannot wait for a service that is being replaced");
        }
    }

    /// Returns the places that have a queue, and forgets the others.
    fn places(&self) -> Vec<Place> {
        let mut open = self.open.lock();
        open.retain(|_, lock| {
            Arc::strong_count(lock) > 1 || lock.try_lock().is_ok_and(|queue| queue.is_some())
        });
        open.keys().cloned().collect()
    }
}

impl LinuxHost {
    /// Updates the queues of the host and of all containers.
    pub(super) async fn queue_all(&self, assignment: &Assignment, change: Change) {
        self.queues.track(assignment);
        let mut places = self.queues.places();
        if self.queues.next_deadline(Instant::now()).is_some() {
            let running = self.running();
            let containers = running.iter().filter(|(_, it)| !it.networks.is_empty());
            places.extend(containers.map(|(id, it)| Some((id.clone(), it.pid))));
            places.push(None);
        }
        places.sort();
        places.dedup();
        let changes =
            (places.into_iter()).map(|place| self.queues.apply(place, assignment, change));
        join_all(changes).await;
    }

    /// Gives a container its queue before its program runs.
    pub(super) async fn queue_in(&self, container: &ContainerId, pid: u32) {
        if self.queues.next_deadline(Instant::now()).is_none() {
            return;
        }
        let place = Some((container.clone(), pid));
        let assignment = self.routing_tx.borrow().assignment.clone();
        self.queues.apply(place, &assignment, Change::Extend).await;
        // The interruption may have ended in the meantime.
        self.routing_tx.send_modify(|_| ());
    }

    /// Closes the queue of a container that has exited, which would keep its namespace alive.
    pub(super) async fn close_queue(&self, container: &ContainerId) {
        let is_own = |place: &Place| place.as_ref().is_some_and(|(id, _)| id == container);
        for place in self.queues.places().into_iter().filter(is_own) {
            (self
                .queues
                .apply(place, &Assignment::default(), Change::Replace))
            .await;
        }
    }
}
