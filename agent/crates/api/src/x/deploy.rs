//! `PUT /x/stacks/{name}`: deploys a stack, after checks on this host. Services that Docker's clients create take the same
//! path.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use scheduler::control_plane::command::{
    Command, DeployOptions, ExpectedService, Orphans, Recreate,
};
use scheduler::control_plane::host_binding::bind_ports;
use scheduler::control_plane::{CommandError, base_of, check_limits};
use scheduler::plan;
use scheduler::reconcile::ties;
use scheduler::state::State;
use wharfie_api_types::x::stack::{Accepted, DeployRequest};
use wharfie_model::cluster::Secret;
use wharfie_model::container::{NetworkMode, Protocol, PullPolicy};
use wharfie_model::deploy_options::Base;
use wharfie_model::image::{BuildOrigin, ImagePin};
use wharfie_model::network::NetworkSpec;
use wharfie_model::pending_deployment::PendingDeployment;
use wharfie_model::scope::StackScope;
use wharfie_model::service::{Service, ServiceSpec};
use wharfie_model::stack::Stack;
use wharfie_model::volume::{Volume, VolumeSpec};
use wharfie_sys::clock::wall_time;
use wharfie_sys::tasks;

use super::image_resolution::{Baseline, Resolution, ResolvedImages};
use super::pull_override::FilePolicies;
use super::restored_workers::wait_for_restored_workers;
use super::volumes::snapshots::predecessors;
use super::{
    deploy_check, exposed_port, host_paths, image_resolution, linked_paths, login, operations,
    provenance, scoped, stack_builds,
};
use crate::Context;
use crate::caller::{self, USER_HEADER};
use crate::endpoint::body::Json;
use crate::error::{EngineError, bad_request};
use crate::request::ApiRequest;
use crate::response::ApiResult;
use crate::rootless;
use crate::typed::JsonRequest;

/// A deployment that was checked on this host, with the user's logins.
pub(super) struct Prepared {
    pub(super) stack: Stack,
    pub(super) options: DeployOptions,
    pub(super) logins: BTreeMap<String, Secret>,
    /// The images pinned by a plan, which are not resolved again.
    pins: BTreeMap<String, ImagePin>,
    /// `None` for an administrator.
    pub(super) scope: Option<StackScope>,
    /// The only images that a scope may have under their names.
    admitted_pins: BTreeMap<String, ImagePin>,
    /// As in [`DeployRequest::unbuilt`].
    pub(super) unbuilt: Vec<String>,
    /// As in [`DeployRequest::built_inputs`].
    pub(super) built_inputs: BTreeMap<String, String>,
    /// The client, and the services that it has built. `None` unless the request comes from Compose files.
    builder: Option<(BuildOrigin, Vec<String>)>,
    /// The file's pull policies, to be restored once the images are resolved.
    pub(super) file_policies: FilePolicies,
    /// Warnings about the request itself.
    pub(super) warnings: Vec<String>,
}

/// What a request is read for. Only a plan may have images that are yet to be built.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Plan,
    Deploy,
}

impl Prepared {
    /// # Errors
    ///
    /// [`EngineError`] if the request is malformed, or if this host cannot run the stack.
    pub(super) async fn read(
        context: &Context,
        request: &mut JsonRequest<DeployRequest>,
        name: &str,
        purpose: Purpose,
    ) -> Result<Self, EngineError> {
        let by = user_of(context, request);
        let DeployRequest {
            mut stack,
            options,
            pull,
            built,
            built_inputs,
            pins,
            registry_auth,
            mut unbuilt,
        } = request.json_exact().await?;
        unbuilt.retain(|_| purpose == Purpose::Plan);
        check_name(&stack, name)?;
        check_limits(&context.state(), &stack, &options)?;
        super::durations::check(&(&stack.services, &stack.volumes, &options, &pull))?;
        let logins = login::parse(registry_auth.as_deref())?;
        let file_policies = FilePolicies::replace(&mut stack, pull, &built);
        let mut options = provenance::complete(context, request, name, options, by)?;
        let (scope, mut admitted_pins) = (request.scope().cloned(), BTreeMap::new());
        if let Some(scope) = &scope {
            scoped::copies::detach(scope, &mut stack);
            scheduler::scope::claim(&context.state(), scope, &mut stack, &mut options);
            // The leader repeats this. The checks below would tell what the hosts have.
            scheduler::scope::check_stack(&context.state(), scope, &stack)
                .map_err(CommandError::from)?;
            let selected = options.dependencies.select(&stack, &options.services);
            unbuilt = scoped::images::with_same_images(&stack, &unbuilt);
            let admitted = scoped::images::admit_stack(
                context, scope, &mut stack, &selected, &unbuilt, &logins,
            );
            admitted_pins = Box::pin(admitted).await?;
        }
        let is_remote = host_paths::is_from_afar(request);
        let deployer = BuildOrigin {
            by: provenance::author(request),
            commit: options.commit.clone(),
        };
        let mut prepared = Self::new(context, stack, options, logins, is_remote).await?;
        if scope.is_some() {
            provenance::leave_client(&mut prepared.stack);
        }
        Ok(Self {
            builder: Some((deployer, [built, unbuilt.clone()].concat())),
            pins,
            scope,
            admitted_pins,
            unbuilt,
            built_inputs,
            file_policies,
            ..prepared
        })
    }

    pub(super) async fn new(
        context: &Context,
        mut stack: Stack,
        options: DeployOptions,
        logins: BTreeMap<String, Secret>,
        is_remote: bool,
    ) -> Result<Self, EngineError> {
        wait_for_restored_workers(context).await?;
        let state = context.state();
        let selected = options.dependencies.select(&stack, &options.services);
        crate::volume_plugins::resolve_scopes(context, &mut stack).await?;
        linked_paths::check(&state, &stack, &selected).await?;
        let survey = host_paths::survey(context, &stack, is_remote).await;
        host_paths::check_available(&state, &stack, &selected, &survey)?;
        let mut warnings = host_paths::warnings(&state, &stack, &selected, &survey);
        host_paths::drop_needless_copies(&state, &mut stack, &survey);
        warnings.extend(unowned_volumes(&state, &stack, &selected));
        warnings.extend(Box::pin(predecessors::warnings(context, &state, &stack, &selected)).await);
        warnings.extend(deploy_check::misnamed_certificates(&stack, &selected));
        warnings.extend(super::dns_provider::check(&state, &stack, &selected)?);
        warnings.extend(drop_unpublished_ports(&mut stack, &state)?);
        bind_ports(&state, &mut stack);
        deploy_check::check(context, &stack, &selected, &options.scale).await?;
        if is_remote {
            provenance::leave_client(&mut stack);
        }
        Ok(Self {
            options: DeployOptions {
                logins: logins.clone(),
                host_paths: Some(survey),
                ..options
            },
            stack,
            logins,
            pins: BTreeMap::new(),
            scope: None,
            admitted_pins: BTreeMap::new(),
            unbuilt: Vec::new(),
            built_inputs: BTreeMap::new(),
            builder: None,
            file_policies: FilePolicies::default(),
            warnings,
        })
    }

    /// Resolves the images of the selected services, unless a plan has done so.
    pub(super) async fn resolve_images(
        &self,
        context: &Context,
    ) -> Result<ResolvedImages, EngineError> {
        let images = self.resolve_names(context).await?;
        let Some((deployer, built)) = &self.builder else {
            return Ok(images);
        };
        let state = context.state();
        for (name, spec) in &self.stack.services {
            let is_kept = self.options.recreate == Recreate::Never
                && state.service_named(&self.stack.name, name).is_some();
            let is_decided = is_kept || self.options.planned_base.is_some();
            if let Some(pin) = images.pins.get(name).filter(|_| !is_decided) {
                let image = &spec.container.image;
                stack_builds::check_meant(context, &self.stack, (deployer, built), image, pin)
                    .await?;
            }
        }
        Ok(images)
    }

    async fn resolve_names(&self, context: &Context) -> Result<ResolvedImages, EngineError> {
        if self.scope.is_some() {
            return self.resolve_admitted_images(context).await;
        }
        if self.options.planned_base.is_some() {
            return Ok(ResolvedImages {
                pins: self.pins.clone(),
                warnings: Vec::new(),
            });
        }
        let options = &self.options;
        let selected = options.dependencies.select(&self.stack, &options.services);
        let is_edit = |expected| matches!(expected, &ExpectedService::ChangedAt(_));
        let baseline = if options.expected.values().any(is_edit) {
            if self.only_scales(&context.state()) {
                return Ok(ResolvedImages::default());
            }
            Baseline::Service
        } else {
            Baseline::Stack
        };
        image_resolution::resolve_all(context, &self.stack, &selected, &self.logins, baseline).await
    }

    /// Resolves the images of a scope. The pins of its plan could name any image, so they are only compared.
    async fn resolve_admitted_images(
        &self,
        context: &Context,
    ) -> Result<ResolvedImages, EngineError> {
        let (stack, options) = (&self.stack, &self.options);
        let mut selected = options.dependencies.select(stack, &options.services);
        // The name of a build may stand for another image on the nodes.
        let is_built = |name: &String| {
            let pin = self.admitted_pins.get(name);
            self.unbuilt.contains(name) || pin.is_some_and(|pin| pin.digest.is_none())
        };
        let mounts_images = |name: &String| {
            let service = stack.services.get(name);
            service.is_some_and(|it| it.container.mounted_images().next().is_some())
        };
        selected.retain(|name| !is_built(name) || mounts_images(name));
        let resolved =
            image_resolution::resolve_all(context, stack, &selected, &self.logins, Baseline::Stack);
        let mut images = Box::pin(resolved).await?;
        images.pins.retain(|name, _| !is_built(name));
        images.pins.extend(self.admitted_pins.clone());
        let has_changed = |(key, planned): (&String, &ImagePin)| {
            images.pins.get(key).is_some_and(|it| !it.is_same(planned))
        };
        if options.planned_base.is_some() && self.pins.iter().any(has_changed) {
            let stack = stack.name.clone();
            return Err(CommandError::PlanOutdated { stack }.into());
        }
        Ok(images)
    }

    /// Returns whether this is a `docker service scale` request, which keeps the current images
    /// even if newer ones exist.
    fn only_scales(&self, state: &State) -> bool {
        let has_same_containers = |(name, wanted): (&String, &ServiceSpec)| {
            let deployed = state.service_named(&self.stack.name, name);
            deployed.is_some_and(|deployed| {
                deployed.spec.force_update == wanted.force_update
                    && deployed.spec.container.recreate_spec() == wanted.container.recreate_spec()
            })
        };
        !self.options.scale.is_empty() && self.stack.services.iter().all(has_same_containers)
    }

    /// Fills in the ports that the file omits, using the images' exposed ports.
    ///
    /// # Errors
    ///
    /// Same as [`exposed_port::fill_in`].
    pub(super) async fn fill_in_ports(
        &mut self,
        context: &Context,
        pins: &BTreeMap<String, ImagePin>,
    ) -> Result<(), EngineError> {
        let options = &self.options;
        let selected = options.dependencies.select(&self.stack, &options.services);
        exposed_port::fill_in(context, &mut self.stack, &selected, pins, &self.logins).await
    }

    /// Replaces the policies that pull an image even when it is already present. Returns the
    /// affected services.
    pub(super) fn replace_pull_policies(&mut self, policy: PullPolicy) -> Vec<String> {
        let mut replaced = Vec::new();
        for (name, service) in &mut self.stack.services {
            let pulls = matches!(
                service.container.pull_policy,
                PullPolicy::Always | PullPolicy::Every(_)
            );
            if pulls {
                Arc::make_mut(&mut service.container).pull_policy = policy;
                replaced.push(name.clone());
            }
        }
        replaced
    }

    /// Pulls the images that are still unknown, if the deployment stops containers before their
    /// successors have pulled them. A failed pull must leave the previous version serving.
    async fn pull_ahead(
        &self,
        context: &Context,
        selected: &BTreeSet<String>,
        pins: &mut BTreeMap<String, ImagePin>,
    ) -> Result<(), EngineError> {
        let (state, stack) = (context.state(), &self.stack);
        let unknown = image_resolution::unknown(&state, stack, selected, pins);
        let command = || Command::Deploy {
            stack: stack.clone(),
            options: self.options.clone(),
        };
        // A single service pulls its image before it stops anything.
        let updates_several = || {
            let options = DeployOptions {
                pins: pins.clone(),
                ..self.options.clone()
            };
            state.stacks.contains_key(&stack.name)
                && plan::deployment(&state, stack.clone(), options, state.at).is_ok_and(|plan| {
                    let changed = plan.services.iter().filter(|it| {
                        matches!(it.action, plan::Action::Create | plan::Action::Replace)
                    });
                    plan.stops_containers() && changed.count() > 1
                })
        };
        if unknown.is_empty()
            || !(plan::stops_containers_at_once(&state, &stack.name, command())
                || updates_several())
        {
            return Ok(());
        }
        for (pin_key, spec) in unknown {
            let resolution = Resolution::new(&spec, &self.logins);
            pins.insert(
                pin_key,
                image_resolution::pull(context, &resolution, None).await?,
            );
        }
        Ok(())
    }

    /// Resolves the images, and has the leader deploy the stack, unless that would undo a command after `base`.
    pub(super) async fn deploy(
        mut self,
        context: &Arc<Context>,
        base: Base,
    ) -> Result<Accepted, EngineError> {
        self.options.base = Some(base.clone());
        self.options.snapshots.clear();
        let mut images = self.resolve_images(context).await?;
        stack_builds::check_not_overtaken(&self.built_inputs, &images.pins)?;
        let selected = (self.options.dependencies).select(&self.stack, &self.options.services);
        self.file_policies
            .pull(
                context,
                &self.stack,
                &selected,
                &self.logins,
                &mut images.pins,
            )
            .await?;
        self.fill_in_ports(context, &images.pins).await?;
        self.pull_ahead(context, &selected, &mut images.pins)
            .await?;
        self.file_policies.restore(&mut self.stack);
        let Self {
            stack,
            mut options,
            scope,
            warnings: own_warnings,
            ..
        } = self;
        options.pins = images.pins;
        context.publish_routes().await?;
        let mut warnings = images.warnings;
        warnings.extend(own_warnings);
        warnings.extend(context.networks.warnings_with(proxied_ports(&stack)));
        // It would tell a scope which files this host has.
        if scope.is_none() {
            warnings.extend(other_directory_warning(&context.state(), &stack));
        }
        for (name, service) in &stack.services {
            let of_service = rootless::warnings(&service.container).into_iter();
            warnings.extend(of_service.map(|warning| format!("service `{name}`: {warning}")));
        }
        let keeps_orphans = options.orphans == Orphans::Keep;
        let has_routes = (stack.services.values()).any(|service| !service.routes.is_empty());
        if has_routes {
            warnings.extend(super::ingress::firewall_warnings(context, &stack).await);
        }
        let name = stack.name.clone();
        warnings.extend(scheduler::backups::before_update::warnings(
            &context.state(),
            &name,
        ));
        let preview = Command::Deploy {
            stack: stack.clone(),
            options: options.clone(),
        };
        // The preview takes as long as the deployment itself, so they run concurrently.
        let (before, stack_name) = (context.state(), name.clone());
        let preview = preview.within(scope.as_ref());
        let earlier = before.clone();
        let previewed =
            tasks::spawn_blocking(move || plan::warnings_of(&before, &stack_name, preview));
        let request = PendingDeployment {
            definition: stack,
            options,
            base,
            scope,
        };
        let requested_at = request.base.requested_at;
        let applied = operations::deployment::run(context, request).await;
        let applied = applied.map_err(|error| {
            provenance::name_rival(error, &context.state(), &name, requested_at)
        })?;
        warnings.extend(provenance::superseded(&earlier, &context.state(), &name));
        warnings.extend((previewed.await).map_err(|error| EngineError::internal(&error))?);
        warnings.extend(applied.warnings);
        if has_routes {
            warnings.extend(
                super::ingress::certificate_warnings(context, &name, applied.revision).await?,
            );
        }
        warnings.extend(applied.replaced_networks.iter().map(network_warning));
        warnings.extend(orphans_warning(&applied.orphans).filter(|_| keeps_orphans));
        let snapshots = applied.snapshots.iter().map(|volume| snapshot_note(volume));
        let stop_first = applied.stop_first.iter().map(stop_first_note);
        let ties = tie_notes(&earlier, &context.state(), &name);
        Ok(Accepted {
            revision: applied.revision,
            warnings,
            notes: snapshots.chain(ties).chain(stop_first).collect(),
        })
    }
}

/// Removes the published ports of services that have no network to publish them on. Returns
/// warnings about those ports, and about domains that cannot be routed for the same reason.
///
/// Only external networks need checking here; the loader has already checked the networks defined
/// in the file.
///
/// # Errors
///
/// Fails if such a port has `source_ranges`, which would not protect a container on a macvlan network.
fn drop_unpublished_ports(stack: &mut Stack, state: &State) -> Result<Vec<String>, EngineError> {
    let Stack {
        networks: declared,
        services,
        ..
    } = stack;
    let can_publish = |name: &str| {
        let mut declared = declared.values();
        let declared = declared.find(|spec| spec.name == name && !spec.external);
        let known = declared.or_else(|| Some(&state.network_named(name)?.spec));
        // A missing network is reported by the deployment.
        known.is_none_or(NetworkSpec::can_publish)
    };
    let mut warnings = Vec::new();
    for (name, service) in services {
        let NetworkMode::Attached(networks) = &service.container.network else {
            continue;
        };
        if networks.is_empty() || networks.iter().any(|other| can_publish(&other.network)) {
            continue;
        }
        let reason = "none of its networks is reachable from the host";
        if (service.container.ports.iter()).any(|port| !port.source_ranges.is_unrestricted()) {
            return Err(bad_request(format!(
                "service `{name}`: `source_ranges` cannot be enforced, because {reason}: remove the setting"
            )));
        }
        if !service.container.ports.is_empty() {
            warnings.push(format!(
                "{name}: its ports are not published, because {reason}"
            ));
            Arc::make_mut(&mut service.container).ports.clear();
        }
        if !service.routes.is_empty() {
            warnings.push(format!(
                "{name}: its domains are not routed, because {reason}"
            ));
        }
    }
    Ok(warnings)
}

/// Returns the user at the other end of the socket, such as `ann@example.com as root@node1` or `root@node1 from 203.0.113.7`,
/// or only the host if a manager forwarded the request.
pub(crate) fn user_of(context: &Context, request: &ApiRequest) -> String {
    if let Some(caller) = request.caller().filter(|caller| caller.scope.is_some()) {
        return caller.name.clone();
    }
    let state = context.state();
    let node = state.nodes.get(&context.node);
    let host = node.map_or_else(|| context.node.to_string(), |node| node.name().to_owned());
    let of_web_view = request.header(USER_HEADER).map(str::to_owned);
    let of_socket = || request.socket().and_then(|socket| socket.peer_name());
    let Some(user) = of_web_view.or_else(of_socket) else {
        return host;
    };
    let of_ssh = request
        .caller()
        .and_then(|it| it.origin.strip_prefix("ssh "));
    match (caller::author(request.headers()), of_ssh) {
        (Some(author), _) => format!("{author} as {user}@{host}"),
        (None, Some(address)) => format!("{user}@{host} from {address}"),
        (None, None) => format!("{user}@{host}"),
    }
}

/// `PUT /x/stacks/{name}`
pub(super) async fn deploy(
    context: &Arc<Context>,
    mut request: JsonRequest<DeployRequest>,
    name: &str,
) -> ApiResult<Json<Accepted>> {
    let base = begin(context, name).await?;
    let prepared = Prepared::read(context, &mut request, name, Purpose::Deploy).await?;
    Ok(Json(prepared.deploy(context, base).await?))
}

/// Returns the base of a deployment that begins now, or when a rollback has replaced the stack's data.
pub(super) async fn begin(context: &Context, stack: &str) -> Result<Base, EngineError> {
    let requested_at = wall_time();
    operations::wait_for_stack(context, stack).await?;
    Ok(base_of(&context.state(), stack, requested_at))
}

/// Checks a stack, resolves its images, and deploys it.
///
/// # Errors
///
/// Returns [`EngineError`] if this host cannot run it, an image is missing, or the control plane refuses it.
pub(crate) async fn deploy_stack(
    context: &Arc<Context>,
    stack: Stack,
    options: DeployOptions,
    logins: BTreeMap<String, Secret>,
) -> Result<Accepted, EngineError> {
    let base = begin(context, &stack.name).await?;
    // Docker's clients do not say where they are.
    let prepared = Prepared::new(context, stack, options, logins, false).await?;
    prepared.deploy(context, base).await
}

fn snapshot_note(volume: &str) -> String {
    format!(
        "volume {volume} has a snapshot from before this update, for `wharfie rollback --with-data`"
    )
}

/// Says where the services with a tie to their host run, unless an earlier deployment has said the same.
fn tie_notes(before: &State, after: &State, stack: &str) -> Vec<String> {
    let note = |service: &Arc<Service>| {
        let text = ties::explain(after, service)?;
        let known = (before.service(&service.id)).and_then(|old| ties::explain(before, old));
        (known.as_ref() != Some(&text)).then(|| format!("{}: {text}", service.spec.name))
    };
    after.stack_services(stack).filter_map(note).collect()
}

fn stop_first_note((service, reason): (&String, &String)) -> String {
    format!("{service}: the old container stops before the new one starts, because {reason}")
}

fn network_warning((network, difference): (&String, &String)) -> String {
    format!(
        "network {network} is replaced, because its definition has changed ({difference}): its containers are restarted"
    )
}

/// Returns the warning about orphans, in Docker Compose's wording.
fn orphans_warning(orphans: &[String]) -> Option<String> {
    let names = orphans.join(", ");
    (!orphans.is_empty()).then(|| {
        format!(
            "Found orphan containers ({names}) for this project. If you removed or renamed this service in your compose file, you can run this command with the --remove-orphans flag to clean it up."
        )
    })
}

/// Returns the ports that IPv6 clients will reach through the userland proxy, as far as can be
/// determined from the file alone.
fn proxied_ports(stack: &Stack) -> Vec<(u16, Protocol)> {
    if stack
        .networks
        .values()
        .any(|network| network.external || network.enable_ipv6)
    {
        return Vec::new();
    }
    stack
        .services
        .values()
        .flat_map(|service| &service.container.ports)
        .filter(|port| port.host_ip.is_none())
        .filter_map(|port| Some((port.published?.0, port.protocol)))
        .collect()
}

/// Warns if the stack was deployed from another directory whose files still exist. Two projects
/// that accidentally share a name (`A/docker`, `B/docker`) would replace each other's containers.
fn other_directory_warning(state: &State, stack: &Stack) -> Option<String> {
    let deployed = state.stacks.get(&stack.name)?;
    let is_moved =
        deployed.working_dir != stack.working_dir && deployed.config_files != stack.config_files;
    let still_exists = || {
        deployed
            .config_files
            .iter()
            .any(|file| Path::new(file).exists())
    };
    (is_moved && still_exists()).then(|| {
        format!(
            "project `{}` was deployed from {}, and is now replaced by the project in {}. If these are different \
             projects, rename one of them with `name:` in its file or with -p.",
            stack.name, deployed.working_dir, stack.working_dir
        )
    })
}

/// Checks that the path and the body name the same stack.
pub(super) fn check_name(stack: &Stack, name: &str) -> Result<(), EngineError> {
    if stack.name == name && !name.is_empty() {
        return Ok(());
    }
    Err(bad_request(format!(
        "the request path specifies stack `{name}`, but the body specifies `{}`",
        stack.name
    )))
}

/// A volume with settings is also taken over from a project that is down.
fn is_adopted(state: &State, known: &Volume, wanted: &VolumeSpec, stack: &str) -> bool {
    let has_settings = wanted.shared || wanted.backup.is_some() || wanted.snapshot_before_update;
    (known.stack.as_ref())
        .is_none_or(|owner| has_settings && owner != stack && !state.stacks.contains_key(owner))
}

/// Warns about existing volumes that the project will adopt.
fn unowned_volumes(state: &State, stack: &Stack, selected: &BTreeSet<String>) -> Vec<String> {
    let services = selected.iter().filter_map(|name| stack.services.get(name));
    let mounted: BTreeSet<&str> = services
        .flat_map(|service| service.container.named_volumes())
        .collect();
    let declared = stack.volumes.values().filter(|spec| !spec.external);
    declared
        .filter(|spec| mounted.contains(spec.name.as_str()))
        .filter(|spec| (state.volumes.get(&spec.name)).is_some_and(|known| is_adopted(state, known, spec, &stack.name)))
        .map(|spec| {
            format!(
                "volume {} already exists, and now belongs to this project: `down -v` removes it. Use `external: true` to keep an existing volume.",
                spec.name
            )
        })
        .collect()
}
