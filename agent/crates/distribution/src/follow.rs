//! Updates services when their image name gets a new digest in its registry:
//! `x-wharfie: {follow: 10m}`.
//!
//! ```text
//! leader: is it due? ─► registry: digest of the name ─► changed: deploy the service with it, as last deployed
//! ```
//!
//! This is an ordinary update, with its policy and a history entry. An unresponsive registry is
//! retried after the interval. An image that was rolled back is not deployed again, and a service
//! that has done its work is not run again. The service's migrations and `pre_start` steps get the new
//! image first, if they use it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use scheduler::control_plane::command::{Dependencies, DeployOptions};
use scheduler::control_plane::history;
use scheduler::plan;
use scheduler::reconcile::rollout::exited;
use scheduler::state::State;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{info, warn};
use wharfie_cluster::manager::ManagerHandle;
use wharfie_image::{Credentials, Platform};
use wharfie_model::id::ServiceId;
use wharfie_model::image::{ImagePin, registry_of};
use wharfie_model::service::{DependencyCondition, Service, ServiceMode};
use wharfie_model::stack::Stack;
use wharfie_sys::error_chain::ErrorChain;

use super::puller::{ImageRequest, Puller};

const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time between checks, since the leader may change and services may be added.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Deploys a stack, after the snapshots that it asks for. Returns a message if that fails.
pub type Deployer =
    Box<dyn Fn(Stack, DeployOptions) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Runs on every manager; only the leader asks registries.
pub async fn run(manager: ManagerHandle, puller: Arc<Puller>, deploy: Deployer) {
    let mut due: BTreeMap<ServiceId, Instant> = BTreeMap::new();
    let mut states = manager.states();
    loop {
        // Most clusters follow no image.
        if states
            .wait_for(|state| following(state).next().is_some())
            .await
            .is_err()
        {
            return;
        }
        let state = manager.state();
        let now = Instant::now();
        due.retain(|id, _| state.services.contains_key(id));
        let is_leader = manager.raft_status().borrow().is_leader;
        for (service, interval) in following(&state) {
            let next = due.entry(service.id.clone()).or_insert(now + interval);
            if !is_leader || *next > now {
                continue;
            }
            *next = now + interval;
            // An earlier service of this round may have been deployed.
            let state = manager.state();
            let Some((service, _)) = following(&state).find(|(known, _)| known.id == service.id)
            else {
                continue;
            };
            if let Err(reason) = follow(&deploy, &puller, &state, service).await {
                let image = &service.spec.container.image;
                warn!(%service, %image, "cannot follow the image: {reason}");
            }
        }
        let first = due.values().min().copied().unwrap_or(now + MAX_PAUSE);
        sleep_until(
            first
                .min(now + MAX_PAUSE)
                .max(now + Duration::from_millis(100)),
        )
        .await;
    }
}

/// Returns the services that follow their image, with their intervals.
fn following(state: &State) -> impl Iterator<Item = (&Arc<Service>, Duration)> {
    let services = state.services.values();
    services
        .filter(move |service| service.removal.is_none() && !is_stopped(state, service))
        // A scope may give its build any name, and has not been admitted to the registry's image of that name.
        .filter(|service| (service.spec.container.pin.iter()).all(|pin| pin.stored_as.is_none()))
        .filter_map(|service| Some((service, service.spec.policy.follow?)))
        .filter(move |(service, _)| !exited::is_done(state, service))
}

/// Returns whether a user has stopped all or part of the service, in which case a deployment would
/// start it.
fn is_stopped(state: &State, service: &Service) -> bool {
    state.has_stopped_slots(&service.id) || service.job.as_ref().is_some_and(|job| job.is_stopped)
}

/// Returns a service and all the services that must complete before it starts.
fn with_migrations(stack: &Stack, service: &str) -> BTreeSet<String> {
    let (mut found, mut queue) = (BTreeSet::new(), vec![service]);
    while let Some(name) = queue.pop() {
        if found.insert(name.to_owned())
            && let Some(spec) = stack.services.get(name)
        {
            let migrations = (spec.depends_on.iter()).filter(|(_, it)| {
                it.condition == DependencyCondition::ServiceCompletedSuccessfully
            });
            queue.extend(migrations.map(|(name, _)| name.as_str()));
        }
    }
    found
}

async fn follow(
    deploy: &Deployer,
    puller: &Puller,
    state: &State,
    service: &Service,
) -> Result<(), String> {
    let (Some(stack), container) = (&service.stack, &service.spec.container) else {
        return Ok(());
    };
    let login = (state.stacks.get(stack))
        .and_then(|row| row.logins.get(registry_of(&container.image)))
        .and_then(|login| Credentials::from_header(login.reveal()).ok());
    let platform: Option<Platform> =
        (container.platform.as_deref()).and_then(|platform| platform.parse().ok());
    let request = ImageRequest {
        pin: None,
        login: login.as_ref(),
        ..ImageRequest::of(container, platform.as_ref())
    };
    let image = match timeout(REGISTRY_TIMEOUT, puller.resolve_remote(request)).await {
        Ok(image) => image.map_err(|error| ErrorChain(&error).to_string())?,
        Err(_) => return Err("the registry did not respond in time".to_owned()),
    };
    let digest = image.digest;
    let pin = image.into_pin();
    if container
        .pin
        .as_ref()
        .is_some_and(|known| known.is_same(&pin))
        || history::has_rejected(state, stack, &service.spec.name, &pin)
    {
        return Ok(());
    }
    let Some(last) = history::deployments(state, stack).last() else {
        return Ok(());
    };
    let name = service.spec.name.clone();
    info!(%service, image = %container.image, digest = %digest, "the image has changed");
    let mut services = with_migrations(&last.definition, &name);
    services.retain(|name| state.service_named(stack, name).is_some());
    let pins: BTreeMap<String, ImagePin> = (last.definition.services.values())
        .filter(|spec| services.contains(&spec.name))
        .filter(|spec| spec.name == name || spec.container.image_key() == container.image_key())
        .map(|spec| (spec.name.clone(), pin.clone()))
        .collect();
    if pins.len() <= 1 {
        services = BTreeSet::from([name.clone()]);
    }
    let mut options = DeployOptions {
        services: services.into_iter().collect(),
        dependencies: Dependencies::Ignore,
        pins,
        // A command that has run while the registry was asked must not be undone.
        planned_base: Some(plan::base(state, stack)),
        by: format!("new image {}", container.image),
        ..DeployOptions::default()
    };
    if let ServiceMode::Replicated { replicas } = service.spec.mode
        && service.spec.autoscaled().is_none()
    {
        options.scale.insert(name, replicas);
    }
    deploy(last.definition.clone(), options).await
}
