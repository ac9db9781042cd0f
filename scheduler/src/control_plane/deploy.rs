//! `up`: writes the file's definitions to the state. Unchanged rows are left alone, so `up` is
//! idempotent.

pub(super) mod autoscale;
pub(super) mod base;
mod borrowers;
mod check;
mod cost;
mod images;
pub(super) mod migrations;
pub(super) mod mode;
mod node_limit;
pub(super) mod rollback;
pub(super) mod size;
pub(crate) mod steps;
pub(super) mod storage;
mod takeover;

pub(super) use check::{Used, leaves_room_for_ui, ports_are_free, rollback_is_possible};

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;
use std::sync::Arc;

use wharfie_model::deployment::DeploymentCause;
use wharfie_model::http_route::HttpRoute;
use wharfie_model::id::NetworkId;
use wharfie_model::pre_start;
use wharfie_model::rollout::RolloutPhase;
use wharfie_model::service::{AnonymousVolumes, Service, ServiceMode, ServiceSpec};
use wharfie_model::slot::Hold;
use wharfie_model::stack::{Stack, StackRecord};
use wharfie_model::task::{DesiredState, StopRequest, Task};
use wharfie_model::update_order::StopFirstReason;

use super::command::{
    Dependencies, DeployOptions, ExpectedService, Orphans, Recreate, Reply, Start,
};
use super::history::HistoryEntry;
use super::resource::{self, ContentKind};
use super::{canary_checks, former_content, history, services, sources};
use crate::control_plane::error::CommandError;
use crate::control_plane::host_binding::bind_ports;
use crate::plan;
use crate::reconcile::allocate::virtual_ip;
use crate::reconcile::data::host_paths::bind_mounts;
use crate::reconcile::data::{loss, survey};
use crate::reconcile::service_rows::{create_slots, first_rollout, new_service, slots_to_create};
use crate::reconcile::{home, place, rollout, slot};
use crate::scope::sharing;
use crate::state::{Change, Draft, State};

/// Checks that a request is small enough to look at. The leader repeats this, but the manager that receives the request
/// expands templates for each replica before that.
///
/// # Errors
///
/// Returns the limit that the stack exceeds, with the replicas in its definition or with those in the options.
pub fn check_limits(
    state: &State,
    stack: &Stack,
    options: &DeployOptions,
) -> Result<(), CommandError> {
    let check = |stack: &Stack| {
        size::check(state, &stack.name, stack.services.values())?;
        cost::check_without_trying(state, stack)
    };
    size::check_definition(stack)?;
    check(stack)?;
    if options.scale.is_empty() {
        return Ok(());
    }
    let mut scaled = stack.clone();
    scale(&mut scaled, options)?;
    check(&scaled)
}

pub(super) fn deploy(
    draft: &mut Draft<'_>,
    mut stack: Stack,
    options: &DeployOptions,
) -> Result<Reply, CommandError> {
    size::check_definition(&stack)?;
    check_expected(draft.state(), &stack, options)?;
    super::former_content::keep_unchanged_copies(draft.state(), &mut stack);
    let base = &options.planned_base;
    if base
        .as_ref()
        .is_some_and(|base| *base != plan::base(draft.state(), &stack.name))
    {
        return Err(CommandError::PlanOutdated { stack: stack.name });
    }
    let (name, first, before) = (stack.name.clone(), draft.len(), draft.state().clone());
    let reply = deploy_because(draft, stack, options, DeploymentCause::Up)?;
    if let Some(base) = &options.base {
        base::check(base, &before, draft.state(), &name)?;
    }
    size::check_written(&name, draft.changes().get(first..).unwrap_or_default())?;
    if let Some(commit) = options.commit.as_ref().filter(|_| options.is_from_source) {
        sources::record_deployment(draft, &name, &commit.id)?;
    }
    Ok(reply)
}

/// Like [`deploy`], but records the given cause in the history.
pub(super) fn deploy_because(
    draft: &mut Draft<'_>,
    mut stack: Stack,
    options: &DeployOptions,
    cause: DeploymentCause,
) -> Result<Reply, CommandError> {
    let before = draft.state().clone();
    if options.recreate == Recreate::Never && names_only_scaled(options) {
        keep_deployed_settings(&before, &mut stack);
    }
    steps::keep_deployed(&before, &mut stack, options);
    let selected = select(&stack, options)?;
    scale(&mut stack, options)?;
    let specs = selected.iter().filter_map(|name| stack.services.get(name));
    size::check(&before, &stack.name, specs.clone())?;
    cost::check(&before, &stack, specs)?;
    autoscale::keep_replicas(&before, &mut stack, &selected, options)?;
    bind_ports(&before, &mut stack);
    node_limit::apply(&before, &mut stack, options);
    if options.recreate != Recreate::Never {
        takeover::take_over(draft, &stack, &selected, options)?;
    }
    check::check(draft.state(), &stack, &selected, options)?;
    record_stack(draft, &stack, options, cause);
    let used = if options.all_resources {
        check::Used::all(&stack)
    } else {
        check::Used::by(&stack, &selected)
    };
    let replaced_networks = ensure_resources(draft, &stack, &used)?;

    let mut changed = BTreeSet::new();
    let mut replaced = BTreeSet::new();
    let mut resumed = BTreeSet::new();
    let borrowers = borrowers::to_replace(&before, &stack, &selected, options, cause);
    for (name, spec) in &stack.services {
        if !selected.contains(name) {
            continue;
        }
        let known = draft.state().service_named(&stack.name, name);
        if known.is_some_and(|service| service.rollout.is_paused()) {
            resumed.insert(name.clone());
        }
        // A step's name sorts after its service's name, so `replaced` already has the service.
        let is_due_step = cause == DeploymentCause::Up
            && !(options.recreate == Recreate::Never && names_only_scaled(options))
            && is_due_step(&before, &stack.name, spec, &replaced);
        let forced = (is_due_step || borrowers.contains(name)).then(|| DeployOptions {
            recreate: Recreate::Always,
            services: Vec::new(),
            ..options.clone()
        });
        let options = forced.as_ref().unwrap_or(options);
        match set_service(draft, &before, &stack.name, spec, options, cause)? {
            ServiceChange::Kept => {}
            ServiceChange::New => {
                changed.insert(name.clone());
            }
            ServiceChange::Replaced => {
                changed.insert(name.clone());
                replaced.insert(name.clone());
            }
        }
        skip_dependencies(draft, &stack.name, name, &selected, options.dependencies);
    }
    if cause == DeploymentCause::Up {
        storage::check_image_volumes(draft.state(), &stack.name, &selected)?;
    }
    survey::record(draft, &stack, &selected, options.host_paths.as_ref())?;
    if let Some(survey) = &options.host_paths {
        home::record(draft, &stack.name, survey);
    }
    let started = match cause {
        DeploymentCause::Up => selected.clone(),
        DeploymentCause::RollBack(target) => {
            let scope = rollback::Scope {
                stack: &stack.name,
                selected: &selected,
                changed: &changed,
                target,
                is_named: !options.services.is_empty(),
            };
            rollback::limit_starts(draft, &before, &scope)
        }
    };
    if options.start == Start::Now {
        // A changed service may revert to the version of containers that have exited.
        for name in &started {
            if let Some(service) = draft.state().service_named(&stack.name, name).cloned() {
                // `scale` and a rollback do not retry the update of a migration on the side.
                let is_aside = cause != DeploymentCause::Up
                    || names_only_scaled(options) && !options.services.contains(name);
                if is_aside
                    && (migrations::has_paused_update(draft.state(), &service)
                        || steps::owner(draft.state(), &service)
                            .is_some_and(|it| it.rollout.is_paused()))
                {
                    continue;
                }
                let scope = if options.rerun.contains(name) {
                    services::RerunScope::Ended
                } else {
                    services::RerunScope::ExceptOneShots
                };
                services::rerun_ended(draft, &service, scope);
            }
        }
        if options.recreate != Recreate::Never {
            migrations::run_due(draft, &stack.name, &started, cause);
        }
        for name in resumed.intersection(&started) {
            if let Some(service) = draft.state().service_named(&stack.name, name).cloned() {
                services::restart_unhealthy(draft, &service);
            }
        }
        let restarted = &replaced & &started;
        schedule_dependents(draft, &stack.name, &selected, &restarted, &changed);
    } else {
        let unchanged = selected.difference(&changed);
        for service in dependents_to_stop(&before, draft.state(), &stack.name, unchanged, &replaced)
        {
            services::stop_service(draft, &service, &stop_request(options))?;
        }
    }
    if let DeploymentCause::RollBack(_) = cause {
        for name in &replaced {
            if let Some(service) = draft.state().service_named(&stack.name, name).cloned() {
                let is_back =
                    |task: &Arc<Task>| task.version == service.version && slot::is_serving(task);
                let still_serves = draft.state().service_tasks(&service.id).any(is_back);
                services::update(draft, &service, |service| {
                    service.rollout.mark_as_return();
                    // The service is monitored until it serves, regardless of the state of the
                    // containers being replaced.
                    service.rollout.has_replaced |=
                        started.contains(name) && !service.is_job() && !still_serves;
                });
            }
        }
    }
    former_content::remove_unused(draft, &stack.name);
    // A resumed update replaces containers too.
    let is_updating = |name: &&String| {
        let service = draft.state().service_named(&stack.name, name);
        service.is_some_and(|service| service.rollout.phase == RolloutPhase::Updating)
    };
    replaced.extend(selected.iter().filter(is_updating).cloned());
    let stop_first = stop_first(draft.state(), &stack.name, &replaced);
    let orphans = orphans(draft, &stack, options, cause);
    if options.orphans == Orphans::Remove && cause == DeploymentCause::Up {
        for one_off in services::exited_one_offs(draft.state(), &stack.name) {
            services::remove(draft, &one_off, StopRequest::default());
        }
    }
    let changed: Vec<String> = changed.into_iter().collect();
    let entry = HistoryEntry {
        by: options.by.clone(),
        requested_at: (options.base.as_ref()).map_or(draft.now, |base| base.requested_at),
        cause,
        // `scale` deploys nothing from its files.
        commit: if options.recreate == Recreate::Never && names_only_scaled(options) {
            history::running_commit(&before, &stack.name).cloned()
        } else {
            options.commit.clone()
        },
        build_log: options.build_log.clone(),
        selected: selected.iter().cloned().collect(),
        changed: changed.clone(),
        snapshots: options.snapshots.clone(),
    };
    history::record(draft, &before, &stack.name, Some(&stack), entry);
    Ok(Reply::Deployed {
        changed,
        stop_first,
        orphans,
        replaced_networks,
    })
}

/// Returns whether this is a `pre_start` step whose service gets all new containers.
fn is_due_step(
    before: &State,
    stack: &str,
    step: &ServiceSpec,
    replaced: &BTreeSet<String>,
) -> bool {
    let was_removed = |service: &Arc<Service>| {
        !before.held_slots(&service.id, &Hold::Removed).is_empty()
            && has_nothing_to_keep(before, service)
    };
    step.pre_start_of.as_ref().is_some_and(|name| {
        replaced.contains(name) || before.service_named(stack, name).is_some_and(was_removed)
    })
}

/// Returns the replaced services whose old container has to stop first even though the user did not
/// ask for that, with the reason. Clients of these services notice the replacement.
pub(crate) fn stop_first(
    state: &State,
    stack: &str,
    replaced: &BTreeSet<String>,
) -> BTreeMap<String, String> {
    let services = replaced
        .iter()
        .filter_map(|name| state.service_named(stack, name));
    let automatic = services.filter(|service| service.has_automatic_update() && !service.is_job());
    let reasons = automatic.filter_map(|service| {
        let mut old = state
            .service_tasks(&service.id)
            .filter(|task| task.version != service.version && slot::is_serving(task))
            .peekable();
        old.peek()?;
        let reason = service
            .exclusive()
            .or_else(|| service.spec.shared_resource())
            .or_else(|| slot::is_one_shot(state, service).then_some(StopFirstReason::OneShot))
            .or_else(|| virtual_ip::lacking(state, service).map(StopFirstReason::NoVirtualIp))
            .or_else(|| {
                let takes_over = service.anonymous_volumes == AnonymousVolumes::TakeOver;
                (takes_over && old.any(|task| task.status.anonymous_volumes))
                    .then_some(StopFirstReason::AnonymousVolume)
            })
            .or_else(|| place::missing_everywhere(state, service).map(StopFirstReason::NoRoom))?;
        Some((service.spec.name.clone(), reason.to_string()))
    });
    reasons.collect()
}

/// Records on each replaced service which dependents restart with it. As in Docker Compose,
/// unselected dependents are left alone.
pub(super) fn schedule_dependents(
    draft: &mut Draft<'_>,
    stack: &str,
    selected: &BTreeSet<String>,
    replaced: &BTreeSet<String>,
    changed: &BTreeSet<String>,
) {
    let all = draft.state().stack_services(stack);
    let names = all.map(|service| service.spec.name.clone());
    let mut done: BTreeSet<String> = names.filter(|name| !selected.contains(name)).collect();
    done.extend(changed.iter().cloned());
    for name in replaced {
        let state = draft.state();
        let mut dependents = services::dependents(state, stack, name, &done);
        done.extend(dependents.iter().cloned());
        // Their updates may keep containers. Their own dependents follow them.
        let has_restart = |other: &&String| {
            let other = state.service_named(stack, other);
            let dependency = other.and_then(|other| other.spec.depends_on.get(name));
            dependency.is_some_and(|dependency| dependency.restart)
        };
        dependents.extend(replaced.iter().filter(has_restart).cloned());
        let service = state.service_named(stack, name).cloned();
        if let Some(service) = service.filter(|_| !dependents.is_empty()) {
            services::update(draft, &service, |service| {
                service.rollout.dependents = dependents;
            });
        }
    }
}

/// Returns the running `candidates` that have `restart: true` for a service whose containers
/// `--no-start` replaces. As in Docker Compose, they are stopped now, so that they start again
/// after the new containers.
fn dependents_to_stop<'a>(
    before: &State,
    state: &State,
    stack: &str,
    candidates: impl Iterator<Item = &'a String>,
    replaced: &BTreeSet<String>,
) -> Vec<Arc<Service>> {
    let loses_containers = |name: &String| {
        replaced.contains(name)
            && before.service_named(stack, name).is_some_and(|old| {
                let mut tasks = before.service_tasks(&old.id);
                !old.is_scheduled() && tasks.any(|task| task.desired != DesiredState::Remove)
            })
    };
    let must_stop = |service: &&Arc<Service>| {
        let mut dependencies = service.spec.depends_on.iter();
        let mut tasks = state.service_tasks(&service.id);
        !service.is_scheduled()
            && dependencies.any(|(name, dependency)| dependency.restart && loses_containers(name))
            && tasks.any(|task| services::is_up(task))
    };
    candidates
        .filter_map(|name| state.service_named(stack, name))
        .filter(must_stop)
        .cloned()
        .collect()
}

/// Rejects a deployment that is based on a stale definition of a service.
fn check_expected(
    state: &State,
    stack: &Stack,
    options: &DeployOptions,
) -> Result<(), CommandError> {
    for (name, expected) in &options.expected {
        let known = state.service_named(&stack.name, name);
        let known = known.filter(|service| service.removal.is_none());
        let service = name.clone();
        match (expected, known) {
            (ExpectedService::Absent, None) => {}
            (ExpectedService::Absent, Some(_)) => {
                return Err(CommandError::ServiceExists { service });
            }
            (ExpectedService::ChangedAt(at), Some(known)) if known.updated_at == *at => {}
            (ExpectedService::ChangedAt(_), _) => {
                return Err(CommandError::ServiceChanged { service });
            }
        }
    }
    Ok(())
}

/// Returns the services to deploy. All names must exist.
fn select(stack: &Stack, options: &DeployOptions) -> Result<BTreeSet<String>, CommandError> {
    for name in options.services.iter().chain(options.scale.keys()) {
        if !stack.services.contains_key(name) {
            let known = stack.services.keys().map(String::as_str);
            return Err(services::unknown_service(&stack.name, name, known));
        }
    }
    Ok(options.dependencies.select(stack, &options.services))
}

fn scale(stack: &mut Stack, options: &DeployOptions) -> Result<(), CommandError> {
    for (name, replicas) in &options.scale {
        if let Some(spec) = stack.services.get_mut(name) {
            spec.mode = match spec.mode {
                ServiceMode::ReplicatedJob { concurrent, .. } => ServiceMode::ReplicatedJob {
                    completions: *replicas,
                    concurrent,
                },
                ServiceMode::Replicated { .. }
                | ServiceMode::Global
                | ServiceMode::GlobalJob
                | ServiceMode::Standalone { .. } => ServiceMode::Replicated {
                    replicas: *replicas,
                },
            };
            let mode = spec.mode;
            for step in stack.services.values_mut() {
                if step.per_replica && pre_start::is_step_of(step, name) {
                    step.mode = pre_start::mode(step, mode);
                }
            }
        }
    }
    stack
        .services
        .values()
        .try_for_each(check_container_name_replicas)
}

pub(super) fn check_container_name_replicas(spec: &ServiceSpec) -> Result<(), CommandError> {
    match (&spec.container_name, spec.mode) {
        (Some(name), ServiceMode::Replicated { replicas }) if replicas > 1 => {
            Err(CommandError::FixedNameReplicas {
                service: spec.name.clone(),
                name: name.clone(),
                replicas,
            })
        }
        _ => Ok(()),
    }
}

/// Records the dependencies that the deployment leaves out (`--no-deps`). The definition keeps them.
fn skip_dependencies(
    draft: &mut Draft<'_>,
    stack: &str,
    name: &str,
    selected: &BTreeSet<String>,
    treatment: Dependencies,
) {
    let Some(service) = draft.state().service_named(stack, name).cloned() else {
        return;
    };
    let dependencies = service.spec.depends_on.keys();
    // `docker service update` sends one service without its dependencies: previously skipped
    // dependencies stay skipped.
    let was_skipped = |name: &String| service.rollout.skipped_dependencies.contains(name);
    let skipped = dependencies.filter(|name| {
        !selected.contains(*name) && (treatment == Dependencies::Ignore || was_skipped(name))
    });
    let skipped: BTreeSet<String> = skipped.cloned().collect();
    if skipped != service.rollout.skipped_dependencies {
        services::update(draft, &service, |service| {
            service.rollout.skipped_dependencies = skipped;
        });
    }
}

fn record_stack(
    draft: &mut Draft<'_>,
    stack: &Stack,
    options: &DeployOptions,
    cause: DeploymentCause,
) {
    let known = draft.state().stacks.get(&stack.name);
    let mut logins = known.map_or_else(BTreeMap::new, |known| known.logins.clone());
    logins.extend(options.logins.clone());
    let mut images = known.map_or_else(BTreeMap::new, |known| known.images.clone());
    if cause == DeploymentCause::Up {
        images::update(&mut images, draft, stack, &options.pins);
    }
    let mut record = StackRecord {
        name: stack.name.clone(),
        working_dir: stack.working_dir.clone(),
        config_files: stack.config_files.clone(),
        written_paths: stack.written_paths.clone(),
        home: known.and_then(|known| known.home.clone()),
        device_nodes: known.map_or_else(BTreeMap::new, |known| known.device_nodes.clone()),
        node_limit: node_limit::of(draft.state(), &stack.name, options).cloned(),
        removal: None,
        logins,
        images,
        retired_images: known.map_or_else(Vec::new, |known| known.retired_images.clone()),
        created_at: known.map_or(draft.now, |known| known.created_at),
        updated_at: known.map_or(draft.now, |known| known.updated_at),
    };
    if known.is_some_and(|known| **known == record) {
        return;
    }
    record.updated_at = draft.now;
    draft.push(Change::SetStack(Arc::new(record)));
}

/// Creates the resources for a single container of a service (`run`). Existing networks and volumes stay
/// as they are: only a deployment changes them.
pub(super) fn ensure_service_resources(
    draft: &mut Draft<'_>,
    stack: &Stack,
    service: &str,
) -> Result<Reply, CommandError> {
    let selected = BTreeSet::from([service.to_owned()]);
    check::external(draft.state(), stack, &selected)?;
    let mut missing = stack.clone();
    let state = draft.state();
    missing
        .networks
        .retain(|_, spec| state.network_named(&spec.name).is_none());
    missing
        .volumes
        .retain(|_, spec| !state.volumes.contains_key(&spec.name));
    let used = check::Used::by(stack, &selected);
    missing
        .secrets
        .retain(|_, spec| used.secrets.contains(&spec.name));
    missing
        .configs
        .retain(|_, spec| used.configs.contains(&spec.name));
    ensure_resources(draft, &missing, &used)?;
    Ok(Reply::Done)
}

/// Creates the networks, volumes, secrets and configs that the services use. Returns the networks that
/// are replaced, with the difference in their definition.
fn ensure_resources(
    draft: &mut Draft<'_>,
    stack: &Stack,
    used: &check::Used,
) -> Result<BTreeMap<String, String>, CommandError> {
    let mut replaced_networks = BTreeMap::new();
    for spec in stack.networks.values() {
        if !spec.external && used.networks.contains(&spec.name) {
            let difference = resource::ensure_network(draft, &stack.name, spec)?;
            replaced_networks
                .extend(difference.map(|difference| (spec.name.clone(), difference.to_owned())));
        }
    }
    for spec in stack.volumes.values() {
        if spec.external {
            resource::release_volume(draft, &stack.name, &spec.name);
        } else if used.volumes.contains(&spec.name) {
            resource::ensure_volume(draft, &stack.name, spec)?;
        }
    }
    storage::apply_settings(draft, stack, &used.volumes)?;
    for (kind, specs) in [
        (ContentKind::Secret, &stack.secrets),
        (ContentKind::Config, &stack.configs),
    ] {
        for spec in specs.values().filter(|spec| !spec.external) {
            resource::ensure_content(draft, kind, &stack.name, spec)?;
        }
    }
    Ok(replaced_networks)
}

enum ServiceChange {
    /// The service's containers are kept.
    Kept,
    New,
    /// The service's containers are replaced.
    Replaced,
}

fn set_service(
    draft: &mut Draft<'_>,
    before: &State,
    stack: &str,
    spec: &ServiceSpec,
    options: &DeployOptions,
    cause: DeploymentCause,
) -> Result<ServiceChange, CommandError> {
    let mut spec = spec.clone();
    let Some(old) = draft.state().service_named(stack, &spec.name).cloned() else {
        images::pin(&mut spec, None, options);
        new_service(draft, stack, &spec, options.start);
        return Ok(ServiceChange::New);
    };
    if options.recreate == Recreate::Never && !keeps_definition(draft.state(), &old, options) {
        let options = DeployOptions {
            recreate: Recreate::IfChanged,
            ..options.clone()
        };
        return set_service(draft, before, stack, &spec, &options, cause);
    }
    let previous = returns_to(draft.state(), &old, &spec, options);
    let returns = previous.is_some();
    let base = previous.unwrap_or_else(|| (*old).clone());
    images::pin(&mut spec, Some(&base.spec), options);
    if options.recreate == Recreate::Never {
        spec.container = old.spec.container.clone();
        spec.container_name.clone_from(&old.spec.container_name);
        spec.content_digest.clone_from(&old.spec.content_digest);
        spec.volume_templates.clone_from(&old.spec.volume_templates);
        check_container_name_replicas(&spec)?;
        autoscale::check(&spec, [])?;
    }
    match cause {
        DeploymentCause::Up => mode::check_change(draft.state(), stack, &old, &spec)?,
        DeploymentCause::RollBack(_) => mode::check_rollback(draft.state(), stack, &old, &spec)?,
    }
    let replace = must_replace(draft.state(), &base, &spec, options);
    if replace {
        autoscale::wake(&mut spec);
    }
    // The author is whoever last decided what runs in the containers. An administrator takes them over only by replacing
    // them, and a scope always brings its own grants up to date.
    let keeps_author = match spec.author {
        Some(_) => base.spec.author.is_none() && sharing::runs_the_same(&base.spec, &spec),
        None => true,
    };
    if keeps_author && !must_recreate(draft.state(), &base, &spec, options) {
        spec.author.clone_from(&base.spec.author);
    }
    let stays_unfinished =
        options.recreate == Recreate::Never || old.rollout.phase == RolloutPhase::Canary;
    if stays_unfinished && !replace && !returns {
        steps::check_scale(draft.state(), &old, spec.mode)?;
        autoscale::check_sleep(&old, &spec)?;
    }
    let staying = if replace && !must_recreate(draft.state(), &base, &spec, options) {
        staying_tasks(draft.state(), &base, &spec)
    } else {
        Vec::new()
    };
    let mut service = base;
    service.removal = None;
    if returns {
        migrations::supersede(draft, before, &mut service);
        service.return_to_version(draft.phase_start());
    }
    // Docker clients treat a new timestamp as a new version, and expect one after each change.
    let is_new_version = options.expected.contains_key(&spec.name);
    if *old.spec != spec || replace || is_new_version {
        service.spec = Arc::new(spec);
        service.mark_updated(draft.now);
    }
    if replace {
        if service.rollout.previous.is_none() && serves(draft.state(), &service) {
            service.complete_early(draft.now);
        }
        if has_failed_everywhere(draft.state(), &service) {
            // This version is not a rollback target; the previous version remains the target.
            service.rollout.phase = RolloutPhase::Paused;
        }
        service.rollout.exited_version = rollout::exited::version_to_record(draft.state(), &old);
        migrations::supersede(draft, before, &mut service);
        service.begin_version(draft.phase_start());
        service.anonymous_volumes = options.anonymous_volumes;
        service.stop = stop_request(options);
    } else if service.rollout.phase == RolloutPhase::Canary {
        check_canaries(draft.state(), &service)?;
        // The canary settings changed or were removed, so the update continues.
        if service.spec.policy.canary != old.spec.policy.canary {
            service.rollout.phase = RolloutPhase::Updating;
        }
    }
    if is_removed(draft.state(), &old) {
        // Same as after a completed `down`: there is no container to update, and no version to
        // keep.
        service.rollout = first_rollout(draft, &service);
        service.restart = None;
    }
    if cause == DeploymentCause::Up && (replace || service.spec.mode != old.spec.mode) {
        canary_checks::check_scale(draft.state(), &service)?;
        canary_checks::check_protocols(draft.state(), &service)?;
    }
    if replace && options.start == Start::Later {
        canary_checks::check_not_bypassed(draft.state(), &service)?;
    }
    if options.anonymous_volumes == AnonymousVolumes::TakeOver {
        mode::keeps_anonymous_volumes(draft.state(), &old, &service)?;
    }
    service.versions = versions(draft.state(), &service);
    drop_unused_addresses(draft.state(), &mut service);
    if options.scale.contains_key(&service.spec.name) {
        service.keep_scale();
    }
    // A rollback resumes neither an update that it does not revert, nor anything that is stopped.
    let is_up = cause == DeploymentCause::Up;
    let is_meant = is_up || replace || service.rollout.goes_back();
    if options.start == Start::Now && is_meant {
        if options.recreate != Recreate::Never {
            service.resume(draft.phase_start());
            if has_slots_to_retry(draft.state(), &service) {
                service.rollout.catch_up(draft.phase_start());
            }
        }
        service.stop = stop_request(options);
    }
    let stays_stopped = names_only_scaled(options) && steps::is_on_hold(draft.state(), &old);
    if options.start == Start::Now && is_up && !stays_stopped {
        slot::resume_all(draft, &service.id);
        if let Some(job) = service.job_mut() {
            job.resume();
        }
    }
    autoscale::record(&old, &mut service, options, draft.now);
    let slots_to_create = slots_to_create(draft.state(), &service, replace, options.start);
    if service != *old {
        draft.push(Change::SetService(Arc::new(service.clone())));
    }
    for task in staying {
        let version = service.version;
        slot::amend(draft, Task { version, ..task });
    }
    if old.is_asleep() && replace && options.start == Start::Now {
        autoscale::start_previous_version(draft, &old, &service);
    }
    // As in a slot that `up` fills, the number of canaries stays the same.
    let baseline =
        (service.rollout.previous).filter(|_| !replace && service.open_canary().is_some());
    create_slots(
        draft,
        &service,
        &slots_to_create,
        baseline.unwrap_or(service.version),
    );
    Ok(if replace || returns {
        ServiceChange::Replaced
    } else {
        ServiceChange::Kept
    })
}

/// Returns whether a service keeps its deployed containers' definition. `scale` must not run the
/// file's new migration under the deployed application, or the reverse.
fn keeps_definition(state: &State, service: &Service, options: &DeployOptions) -> bool {
    options.recreate == Recreate::Never
        && (names_only_scaled(options)
            || !has_nothing_to_keep(state, service)
            || steps::owner(state, service).is_some_and(|owner| !has_nothing_to_keep(state, owner)))
}

/// Replaces the file's settings with the deployed ones, where they would apply without new
/// containers. `scale` may run with other variables than `up` did, and must not open a route.
fn keep_deployed_settings(state: &State, stack: &mut Stack) {
    for old in state
        .stack_services(&stack.name)
        .filter(|it| it.removal.is_none())
    {
        let Some(spec) = stack.services.get_mut(&old.spec.name) else {
            continue;
        };
        let old = ServiceSpec::clone(&old.spec);
        for name in old.routes.iter().flat_map(HttpRoute::secrets) {
            let written = (stack.secrets.values_mut()).find(|it| it.name == *name && !it.external);
            if let Some((written, stored)) = written.zip(state.secrets.get(name)) {
                written.clone_from(&stored.spec);
            }
        }
        (spec.routes, spec.endpoint_mode) = (old.routes, old.endpoint_mode);
        (spec.update, spec.rollback, spec.policy) = (old.update, old.rollback, old.policy);
        (spec.placement, spec.labels) = (old.placement, old.labels);
        if spec.schedule == old.schedule && discriminant(&spec.mode) == discriminant(&old.mode) {
            spec.restart = old.restart;
        }
    }
}

/// Returns whether the deployment names services and scales each of them, as `scale` does.
fn names_only_scaled(options: &DeployOptions) -> bool {
    let is_scaled = |name: &String| options.scale.contains_key(name);
    !options.services.is_empty() && options.services.iter().all(is_scaled)
}

/// Returns whether all of a service's containers have been removed, so that `--no-recreate` has no
/// reason to keep its definition.
fn has_nothing_to_keep(state: &State, service: &Service) -> bool {
    let mut tasks = state.service_tasks(&service.id);
    !service.is_scheduled()
        && !service.is_asleep()
        && tasks.all(|task| task.desired == DesiredState::Remove)
}

/// Checks a service whose number of containers is about to change.
pub(super) fn check_scale(state: &State, service: &Service) -> Result<(), CommandError> {
    check_container_name_replicas(&service.spec)?;
    let stack = service.stack.as_deref().unwrap_or_default();
    size::check(state, stack, std::iter::once(&*service.spec))?;
    cost::check_scale(state, stack, &service.spec)?;
    check::check_generated_names(state, stack, &service.spec)?;
    check::ports_are_free(state, service)?;
    if let Some(old) = state.service(&service.id) {
        steps::check_scale(state, old, service.spec.mode)?;
        autoscale::check_sleep(old, &service.spec)?;
    }
    match service.rollout.phase {
        RolloutPhase::Canary => check_canaries(state, service),
        _ => canary_checks::check_scale(state, service),
    }
}

/// Rejects scaling that would leave only canaries, which would promote them implicitly.
fn check_canaries(state: &State, service: &Service) -> Result<(), CommandError> {
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return Ok(());
    };
    // An empty slot gets a container of the previous version.
    let is_canary =
        |slot| slot::last(state, service, slot).is_some_and(|it| it.version == service.version);
    if service.open_canary().is_some() && replicas > 0 && (1..=replicas).all(is_canary) {
        return Err(CommandError::OnlyCanaries {
            service: service.spec.name.clone(),
            replicas,
        });
    }
    Ok(())
}

/// Like [`unreplaced_version`], unless the deployment has the current definition.
fn returns_to(
    state: &State,
    service: &Service,
    wanted: &ServiceSpec,
    options: &DeployOptions,
) -> Option<Service> {
    let mut current = wanted.clone();
    images::pin(&mut current, Some(&service.spec), options);
    must_replace(state, service, &current, options)
        .then(|| unreplaced_version(state, service, wanted, options))?
}

/// Returns the service at the version it had before a partially applied update, if the deployment
/// has that version's definition. Its containers that are still running are kept, as in Docker
/// Compose.
fn unreplaced_version(
    state: &State,
    service: &Service,
    wanted: &ServiceSpec,
    options: &DeployOptions,
) -> Option<Service> {
    let version = service.rollout.previous?;
    // An update that tolerates failures can end with containers of both versions.
    let still_runs = || {
        let mut tasks = state.service_tasks(&service.id);
        tasks.any(|task| task.version == version && services::is_up(task))
    };
    if options.recreate != Recreate::IfChanged || service.rollout.is_finished() && !still_runs() {
        return None;
    }
    let before = Service {
        spec: service.versions.get(&version)?.clone(),
        version,
        ..service.clone()
    };
    let mut wanted = wanted.clone();
    images::pin(&mut wanted, Some(&before.spec), options);
    (!must_replace(state, &before, &wanted, options)).then_some(before)
}

/// Returns whether all containers are serving at the current version, though they may still be
/// monitored.
pub(super) fn serves(state: &State, service: &Service) -> bool {
    let mut active = slot::active(state, service).into_iter().peekable();
    // Canaries do not stand for the whole service just because its other containers are stopped.
    let is_on_trial = service.open_canary().is_some() && state.has_stopped_slots(&service.id);
    active.peek().is_some()
        && !is_on_trial
        && active.all(|slot| {
            let task = slot::last(state, service, slot);
            task.is_some_and(|task| task.version == service.version && slot::is_serving(task))
        })
}

/// Returns whether an update finished despite its failures, and an old container has since taken a
/// slot back.
fn has_slots_to_retry(state: &State, service: &Service) -> bool {
    let mut last_tasks = slot::last_tasks(state, service);
    service.rollout.is_partial_success() && last_tasks.any(|task| task.version != service.version)
}

/// Returns whether the update finished despite its failures (`failure_action: continue`), and no
/// container is serving at the current version.
fn has_failed_everywhere(state: &State, service: &Service) -> bool {
    let rollout = &service.rollout;
    let is_current = |task: &Arc<Task>| task.version == service.version && slot::is_serving(task);
    rollout.is_partial_success() && !state.service_tasks(&service.id).any(is_current)
}

/// Releases the virtual IPs on networks that no version of the service uses: old containers still serve, and a rollback
/// returns to the addresses that clients know.
fn drop_unused_addresses(state: &State, service: &mut Service) {
    let used: BTreeSet<&NetworkId> = (service.versions.values())
        .flat_map(|spec| spec.container.requested_networks())
        .filter_map(|request| Some(&state.network_named(&request.network)?.id))
        .collect();
    service.keep_addresses_on(|id| used.contains(id));
}

/// Returns whether a removal has reached all of the service's containers, which may still be
/// stopping.
fn is_removed(state: &State, service: &Service) -> bool {
    let mut tasks = state.service_tasks(&service.id);
    service.removal.is_some() && tasks.all(|task| task.desired == DesiredState::Remove)
}

/// Returns whether the service needs a new version.
fn must_replace(state: &State, old: &Service, spec: &ServiceSpec, options: &DeployOptions) -> bool {
    let may_move = options.recreate != Recreate::Never && options.start == Start::Now;
    must_recreate(state, old, spec, options) || may_move && moves_containers(state, old, spec)
}

/// Returns whether changed constraints move containers to other nodes. Like a new image, a move can
/// fail, so it must be possible to roll it back.
fn moves_containers(state: &State, old: &Service, spec: &ServiceSpec) -> bool {
    if old.is_job() || old.spec.constraints().eq(spec.constraints()) {
        return false;
    }
    let is_updating = old.rollout.previous.is_some() && !old.rollout.is_finished();
    let tasks = state.service_tasks(&old.id);
    tasks
        .filter(|task| task.desired <= DesiredState::Running)
        .any(|task| is_updating && task.node.is_none() || place::must_move(state, old, spec, task))
}

/// Returns the tasks whose nodes satisfy the changed constraints. They join the new version
/// unchanged.
fn staying_tasks(state: &State, old: &Service, spec: &ServiceSpec) -> Vec<Task> {
    let tasks = state.service_tasks(&old.id);
    tasks
        .filter(|task| task.version == old.version && task.node.is_some())
        .filter(|task| !place::must_move(state, old, spec, task))
        .map(|task| Task::clone(task))
        .collect()
}

/// Returns whether all of the service's containers must be recreated.
fn must_recreate(
    state: &State,
    old: &Service,
    spec: &ServiceSpec,
    options: &DeployOptions,
) -> bool {
    // The `pre_start` steps are part of their service.
    let name = spec.pre_start_of.as_ref().unwrap_or(&spec.name);
    let named = options.services.is_empty() || options.services.contains(name);
    match options.recreate {
        Recreate::Never => return false,
        Recreate::Always if named => return true,
        Recreate::Always | Recreate::IfChanged => {}
    }
    if !named && options.recreate_dependencies == Recreate::Always {
        return true;
    }
    old.spec.force_update < spec.force_update
        || old.spec.container.recreate_spec() != spec.container.recreate_spec()
        // Any other service has a copy of a writable path only if no node has files there.
        || (spec.container).has_changed_copy(&old.spec.container, spec.mode.is_on_each_node())
        || gains_or_loses_copy(state, old, spec, options)
        || old.spec.container_name != spec.container_name
        || old.spec.content_digest != spec.content_digest
        || former_content::has_replaced_external(state, &old.spec.container)
        || images::differ(state, old, &spec.container)
}

/// Returns whether a path has started or stopped being copied while a container runs on a node that
/// lacks the path. That container has an empty directory or an old copy. A directory that a
/// container can write to is never replaced by a copy.
fn gains_or_loses_copy(
    state: &State,
    old: &Service,
    spec: &ServiceSpec,
    options: &DeployOptions,
) -> bool {
    let survey = options.host_paths.as_ref();
    let mounts = bind_mounts(&old.spec.container).zip(bind_mounts(&spec.container));
    let mut changed = mounts.filter(|(before, now)| {
        before.has_copy != now.has_copy
            && (!now.is_writable || before.has_copy && !spec.mode.is_on_each_node())
    });
    changed.any(|(before, _)| {
        let tasks = state.service_tasks(&old.id);
        let tasks = tasks.filter(|task| task.version == old.version);
        // A node that has not responded may depend on the copy.
        tasks.filter_map(|task| task.node.as_ref()).any(|node| {
            if before.has_copy {
                survey.is_none_or(|survey| !survey.has_files(node, &before.path))
            } else {
                survey.is_some_and(|survey| !survey.may_have_files(node, &before.path))
            }
        })
    })
}

/// Returns the specs that are still needed: the current spec, the rollback target, and the specs of
/// existing containers.
fn versions(state: &State, service: &Service) -> BTreeMap<u64, Arc<ServiceSpec>> {
    let used: BTreeSet<u64> = state
        .service_tasks(&service.id)
        .map(|task| task.version)
        .collect();
    let mut versions = service.versions.clone();
    versions.insert(service.version, service.spec.clone());
    let kept = [Some(service.version), service.rollout.previous];
    versions.retain(|version, _| kept.contains(&Some(*version)) || used.contains(version));
    versions
}

fn stop_request(options: &DeployOptions) -> StopRequest {
    StopRequest {
        grace_seconds: options.grace_seconds,
        ..StopRequest::default()
    }
}

/// Returns whether the service, or the service that it is a step of, was not selected, and is
/// therefore left unchanged.
fn is_disabled(spec: &ServiceSpec, options: &DeployOptions) -> bool {
    let name = spec.pre_start_of.as_ref().unwrap_or(&spec.name);
    options.disabled.contains(name)
}

/// Returns whether the service is missing from the file, regardless of profiles.
fn is_orphan(service: &Service, stack: &Stack, options: &DeployOptions) -> bool {
    service.removal.is_none()
        && !stack.services.contains_key(&service.spec.name)
        && !is_disabled(&service.spec, options)
}

fn orphans(
    draft: &mut Draft<'_>,
    stack: &Stack,
    options: &DeployOptions,
    cause: DeploymentCause,
) -> Vec<String> {
    let state = draft.state();
    // No deployment has created Docker Compose's containers, so a rollback has nothing to undo.
    let foreign = match cause {
        DeploymentCause::Up => services::of_docker_compose(state, &stack.name),
        DeploymentCause::RollBack(_) => Vec::new(),
    };
    let orphans: Vec<Arc<Service>> = (state.stack_services(&stack.name).cloned())
        .chain(foreign)
        .filter(|service| is_orphan(service, stack, options))
        .collect();
    // A step is useless without its service, so it is always removed.
    let is_step = |service: &Arc<Service>| {
        let main = service.spec.pre_start_of.as_ref();
        main.is_some_and(|main| stack.services.contains_key(main))
    };
    // So is a service that is still waiting for its first start, which would otherwise start
    // unexpectedly.
    let has_never_started = |service: &Arc<Service>| {
        let mut tasks = state.service_tasks(&service.id).peekable();
        !service.is_standalone()
            && !service.is_scheduled()
            && (tasks.peek().is_some() || !slot::withdrawn(state, service).is_empty())
            && tasks.all(|task| slot::is_held_back(task))
            && !loss::has_anonymous_data(state, service)
    };
    let (useless, orphans): (Vec<_>, Vec<_>) =
        (orphans.into_iter()).partition(|service| is_step(service) || has_never_started(service));
    for service in useless {
        services::remove(draft, &service, stop_request(options));
    }
    if options.orphans == Orphans::Keep {
        let state = draft.state();
        let names = (orphans.iter())
            .filter(|it| {
                it.is_scheduled() || it.is_asleep() || state.service_tasks(&it.id).next().is_some()
            })
            .map(|service| service.spec.name.clone());
        let names: BTreeSet<String> = names.collect();
        return names.into_iter().collect();
    }
    for service in orphans {
        services::remove(draft, &service, stop_request(options));
    }
    Vec::new()
}
