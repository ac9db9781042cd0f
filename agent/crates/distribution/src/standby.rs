//! Keeps on every manager the images that a failover needs and that no registry has.
//!
//! A host that builds an image and runs it would otherwise take the only copy with it. A failover needs a
//! quorum, so some manager survives. The copies have no tags, which could hide a newer build.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use scheduler::state::State;
use tokio::time::{sleep, timeout};
use wharfie_image::Platform;
use wharfie_model::container::ContainerSpec;
use wharfie_model::fencing::NodeLossPolicy;
use wharfie_model::image::ImagePin;

use crate::PeerImages;

/// A pull may have failed, or a prune may have removed a copy.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
const MIN_INTERVAL: Duration = Duration::from_secs(1);

impl PeerImages {
    /// Runs for the lifetime of a manager, and returns at once on a worker.
    pub async fn keep_standby_copies(self: Arc<Self>) {
        let Some(mut states) = self.states.get().cloned() else {
            return;
        };
        let is_needed =
            |state: &Arc<State>| state.nodes.len() > 1 && failover_specs(state).next().is_some();
        while states.wait_for(is_needed).await.is_ok() {
            let state = states.borrow_and_update().clone();
            let pins = failover_specs(&state)
                .flat_map(|spec| spec.pins().map(move |pin| (&pin.id, (pin, spec))));
            for (pin, spec) in BTreeMap::from_iter(pins).into_values() {
                if let Err(error) = self.copy(pin, spec).await {
                    tracing::warn!(%error, image = spec.image, "cannot copy an image that a failover would need");
                }
            }
            sleep(MIN_INTERVAL).await;
            // The next wait notices a closed channel.
            let _ = timeout(MAX_INTERVAL, states.changed()).await;
        }
    }

    async fn copy(
        &self,
        pin: &ImagePin,
        spec: &ContainerSpec,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let is_in_registry = pin.digest.is_some() && !self.hosts(&spec.image);
        if is_in_registry {
            return Ok(());
        }
        // The node that takes over may have another architecture than this one.
        for (platform, id) in pin.known_variants() {
            self.pull_unnamed(id, &platform.parse()?).await?;
        }
        if pin.variants.is_empty() {
            let platform = spec
                .platform
                .as_deref()
                .map_or_else(|| Ok(Platform::host()), str::parse)?;
            self.pull_unnamed(&pin.id, &platform).await?;
        }
        Ok(())
    }
}

/// Returns the containers that ask for a failover, or whose volumes allow one.
fn failover_specs(state: &State) -> impl Iterator<Item = &ContainerSpec> {
    let services = state
        .services
        .values()
        .filter(|it| it.removal.is_none() && !it.is_standalone());
    services.map(|it| &it.spec).filter_map(|spec| {
        let container = &*spec.container;
        let named = container
            .named_volumes()
            .filter_map(|name| Some(&state.volumes.get(name)?.spec));
        let may_fail_over = container
            .on_node_loss
            .is_some_and(|it| it != NodeLossPolicy::Wait)
            || !container.shared_binds.is_empty()
            || named
                .chain(spec.volume_templates.values())
                .any(|it| it.is_shared() || it.backup.is_some());
        may_fail_over.then_some(container)
    })
}
