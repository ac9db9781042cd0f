//! Attaches clients before a container's program starts, so that they miss none of its output.

use std::io;
use std::sync::{Arc, Weak};

use tokio::sync::Mutex;
use wharfie_model::id::ContainerId;

use super::Containers;
use crate::ContainerError;
use crate::session::{AttachInput, AttachOutput};

/// A client's claim to the streams of a container. See [`Containers::reserve_attach`].
pub struct AttachReservation {
    container: ContainerId,
    slot: Arc<Mutex<Slot>>,
}

/// The driver's end of an [`AttachReservation`].
pub(super) struct Reserved {
    container: ContainerId,
    slot: Weak<Mutex<Slot>>,
}

/// A client is attached only once, because closing a spare connection could close the container's
/// input.
#[derive(Default)]
struct Slot {
    is_attached: bool,
    /// The streams, until the client takes them.
    streams: Option<(AttachOutput, AttachInput)>,
}

impl Containers {
    /// Makes the next start of a container attach a client before the program runs.
    pub fn reserve_attach(&self, id: &ContainerId) -> AttachReservation {
        let slot = Arc::new(Mutex::new(Slot::default()));
        let mut reserved = self.reserved.lock();
        reserved.retain(|other| other.slot.strong_count() > 0);
        reserved.push(Reserved {
            container: id.clone(),
            slot: Arc::downgrade(&slot),
        });
        AttachReservation {
            container: id.clone(),
            slot,
        }
    }

    /// Returns the streams that a start has attached, even if that run has ended. Otherwise,
    /// attaches like [`Self::attach`].
    pub async fn attach_reserved(
        &self,
        reservation: &AttachReservation,
    ) -> Result<(AttachOutput, AttachInput), ContainerError> {
        let mut slot = reservation.slot.lock().await;
        let streams = match slot.streams.take() {
            Some(streams) => streams,
            None => self.attach(&reservation.container).await?,
        };
        slot.is_attached = true;
        Ok(streams)
    }

    /// Attaches the clients that wait for a container's start.
    pub(super) async fn attach_waiting(&self, id: &ContainerId) -> io::Result<()> {
        for slot in self.slots_of(id) {
            let mut slot = slot.lock().await;
            if !slot.is_attached {
                slot.streams = Some(self.attach(id).await.map_err(io::Error::other)?);
                slot.is_attached = true;
            }
        }
        Ok(())
    }

    fn slots_of(&self, id: &ContainerId) -> Vec<Arc<Mutex<Slot>>> {
        let reserved = self.reserved.lock();
        let own = reserved.iter().filter(|other| other.container == *id);
        own.filter_map(|other| other.slot.upgrade()).collect()
    }
}
