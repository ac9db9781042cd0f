//! Lines up the nodes that want the same delta at the same time, so that the source sends it once.
//!
//! ```text
//! source ─► first node ─► second node ─► third node      each passes on what has arrived
//! ```
//!
//! A node whose predecessor fails asks the source for the rest.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wharfie_image::{Digest, ImageId};
use wharfie_model::id::NodeId;

/// An image, one of its layers, and the base.
pub(crate) type DeltaId = (ImageId, Digest, Option<Digest>);

/// The upload at the head of each chain, and the nodes in their order.
#[derive(Default)]
pub(crate) struct Chains(BTreeMap<DeltaId, (Weak<OwnedSemaphorePermit>, Vec<NodeId>)>);

pub(crate) enum Turn {
    /// The node is served from here. Others follow it for as long as the permit lives.
    First(Arc<OwnedSemaphorePermit>),
    After(NodeId),
    Busy,
}

impl Chains {
    /// `delta` is `None` for a transfer that cannot be passed on.
    pub(crate) fn join(
        &mut self,
        delta: Option<DeltaId>,
        node: &NodeId,
        uploads: &Arc<Semaphore>,
    ) -> Turn {
        self.0.retain(|_, (upload, _)| upload.strong_count() > 0);
        if let Some((_, nodes)) = delta.and_then(|delta| self.0.get_mut(&delta))
            && !nodes.contains(node)
            && let Some(last) = nodes.last().cloned()
        {
            nodes.push(node.clone());
            return Turn::After(last);
        }
        let Ok(permit) = uploads.clone().try_acquire_owned().map(Arc::new) else {
            return Turn::Busy;
        };
        self.0
            .extend(delta.map(|delta| (delta, (Arc::downgrade(&permit), vec![node.clone()]))));
        Turn::First(permit)
    }
}
