//! Runs the builds of a scope on one of [its nodes](wharfie_model::node_limit), away from the cluster's keys.
//!
//! ```text
//! client ─ context ─► manager ─ forwarded ──────────────────────────► worker
//! client ─ build ───► manager: admits it, provides its base images ─► worker: builds
//!                     manager: pulls the result, and names it ◄───────┘
//! ```
//!
//! The worker is not trusted with any name, and gets no other images. A stack stays with one worker, which has its cache.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use scheduler::state::State;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _};
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;
use wharfie_api_types::x::build::BuildEvent;
use wharfie_build_input::{BuildRequest, Confinement, DelegatedBuild};
use wharfie_distribution::puller::ImageRequest;
use wharfie_image::{Image, ImageError, Platform, Reference};
use wharfie_model::container::PullPolicy;
use wharfie_model::id::NodeId;
use wharfie_model::image::BuildRecord;
use wharfie_model::node::{Availability, Node, NodeState, Role};
use wharfie_model::scope::StackScope;
use wharfie_model::sha256::Sha256;
use wharfie_sys::body::Body;
use wharfie_sys::clock::wall_time;
use wharfie_sys::error_chain::ErrorChain;
use wharfie_sys::tasks;

use crate::Context;
use crate::audit::late_result;
use crate::endpoint::DataEndpoint;
use crate::endpoint::body::BuildLines;
use crate::error::{EngineError, bad_request};
use crate::proxy::{self, Target};
use crate::request::ApiRequest;
use crate::response::{self, ApiResult};
use crate::x::login;

/// Far more than a step's output in one event.
const MAX_LINE_BYTES: u64 = 4 << 20;

/// The node that runs a build.
pub(in crate::x) struct Builder {
    node: Arc<Node>,
    target: Target,
}

/// Returns the node for a scope's builds, or `None` if that is this one.
///
/// # Errors
///
/// Returns a 503 error if none of the scope's nodes is available.
pub(in crate::x) fn target(
    context: &Context,
    scope: &StackScope,
) -> Result<Option<Builder>, EngineError> {
    let (state, limit) = (context.state(), scope.node_limit());
    let is_worker = context.membership.role() == Some(Role::Worker);
    if is_worker || !limit.applies_to(state.nodes.values().map(Arc::as_ref)) {
        return Ok(None);
    }
    let unavailable = || {
        EngineError::Unavailable(format!(
            "stack `{}` may build only where {limit}, and no such node is available",
            scope.stack
        ))
    };
    let node = choose(&state, scope, &context.node).ok_or_else(unavailable)?;
    if node.id == context.node {
        return Ok(None);
    }
    let target = proxy::node_target(context, &state, &node.id).ok_or_else(unavailable)?;
    let node = node.clone();
    Ok(Some(Builder { node, target }))
}

/// Prefers a worker with this manager's architecture, and otherwise goes by a hash, on which all managers agree.
fn choose<'a>(state: &'a State, scope: &StackScope, own: &NodeId) -> Option<&'a Arc<Node>> {
    let limit = scope.node_limit();
    let architecture = state.nodes.get(own).map(|it| &it.description.architecture);
    let available = state.nodes.values().filter(|node| {
        limit.allows(node)
            && node.state() == NodeState::Ready
            && node.availability != Availability::Drain
    });
    available.min_by_key(|node| {
        (
            Some(&node.description.architecture) != architecture,
            node.role != Role::Worker,
            node.id != *own,
            Sha256::digest(format!("{} {}", scope.stack, node.id)),
        )
    })
}

/// Returns where a scope's request about a build context goes, unless this node serves it.
///
/// # Errors
///
/// Same as [`target`].
pub(in crate::x) fn of_context(
    context: &Context,
    request: &ApiRequest,
    endpoint: &DataEndpoint,
) -> Result<Option<(Target, String)>, EngineError> {
    let Some(scope) = request.scope() else {
        return Ok(None);
    };
    let mut path = format!("/x/host/build/{}/contexts", scope.stack);
    match endpoint {
        DataEndpoint::OpenBuildContext => {}
        // The ID becomes part of a path, with the rights of a manager.
        DataEndpoint::UploadBuildContext { id } => {
            path.push('/');
            path.extend(percent_encoding::utf8_percent_encode(
                id,
                percent_encoding::NON_ALPHANUMERIC,
            ));
        }
        _ => return Ok(None),
    }
    Ok(target(context, scope)?.map(|builder| (builder.target, path)))
}

/// Has another node run an admitted build, given with the client's logins. The client knows the image by `names`.
pub(in crate::x) async fn send(
    context: Arc<Context>,
    builder: Builder,
    (wanted, confinement, registry_auth): (BuildRequest, Confinement, Option<String>),
    names: Vec<String>,
) -> ApiResult<BuildLines<BuildEvent>> {
    let platforms = platforms(&wanted, &builder.node)?;
    let mut images = BTreeMap::new();
    for base in confinement.bases.values() {
        let ids = provide(&context, &wanted, base, &platforms, &builder.node).await?;
        images.extend((!ids.is_empty()).then(|| (base.clone(), ids)));
    }
    let request = BuildRequest {
        tags: Vec::new(),
        attestations: Default::default(),
        ..wanted.clone()
    };
    let delegated = DelegatedBuild {
        request,
        confinement,
        images,
        registry_auth,
    };
    let body = serde_json::to_vec(&delegated).map_err(|error| EngineError::internal(&error))?;
    let events = proxy::post_stream(&context, builder.target, "/x/host/build", body.into()).await?;
    let (body_tx, mut response) = response::stream("application/json");
    let (result_tx, late_result) = late_result::channel();
    response.extensions_mut().insert(late_result);
    tasks::spawn(async move {
        let relaying = async {
            let mut last = relay(events, &body_tx).await?;
            if let BuildEvent::Built {
                id,
                images,
                inputs,
                names: stored,
                ..
            } = &mut last
            {
                let images = images.iter().zip(&platforms).collect();
                adopt(&context, &wanted, id, images, inputs.clone()).await?;
                *stored = names;
            }
            Ok::<_, EngineError>(last)
        };
        let last = tokio::select! {
            last = relaying => last,
            () = body_tx.closed() => return,
        };
        let last = last.unwrap_or_else(|error| BuildEvent::Error {
            message: format!("node {}: {}", builder.node.name(), ErrorChain(&error)),
            detail: String::new(),
            exit: None,
        });
        let is_built = matches!(last, BuildEvent::Built { .. });
        result_tx.send(&is_built.then_some(()).ok_or(()));
        let _ = body_tx.send(response::json_line(&last)).await;
    });
    Ok(BuildLines(response, PhantomData))
}

/// Returns the build that a manager has sent, once this node has its base images.
pub(in crate::x) async fn receive(
    context: &Context,
    delegated: DelegatedBuild,
) -> ApiResult<BuildRequest> {
    let mut request = BuildRequest {
        logins: login::of_header(delegated.registry_auth.as_deref())?,
        confinement: Some(delegated.confinement),
        ..delegated.request
    };
    for (name, ids) in delegated.images {
        let mut images = Vec::new();
        for (platform, id) in ids {
            images.push(pull(context, &id, &parse_platform(&platform)?).await?);
        }
        request.built_bases.insert(name, images);
    }
    Ok(request)
}

/// Returns the platforms of the build's results, in their order.
fn platforms(request: &BuildRequest, node: &Node) -> Result<Vec<Platform>, EngineError> {
    let own = format!("linux/{}", node.description.architecture);
    let named = request.platforms.iter();
    let named = named.map(|it| {
        if matches!(it.as_str(), "" | "local") {
            &own
        } else {
            it
        }
    });
    (named.chain(request.platforms.is_empty().then_some(&own)))
        .map(|text| parse_platform(text))
        .collect()
}

fn parse_platform(text: &str) -> Result<Platform, EngineError> {
    (text.parse::<Platform>()).map_err(|error| bad_request(error.to_string()))
}

/// Gets a base image that only the managers can find, and lets the node pull it. Returns its IDs by platform.
async fn provide(
    context: &Context,
    request: &BuildRequest,
    base: &str,
    platforms: &[Platform],
    node: &Node,
) -> Result<BTreeMap<String, String>, EngineError> {
    let mut ids = BTreeMap::new();
    let name: Reference = base.parse().map_err(ImageError::from)?;
    if name.digest().is_some() {
        return Ok(ids);
    }
    let peer_images = context.puller.peer_images();
    let pulls = request.pull && !request.fresh_bases.contains(base);
    for platform in platforms {
        let wanted = ImageRequest {
            image: base,
            platform: Some(platform),
            policy: if pulls {
                PullPolicy::Always
            } else {
                PullPolicy::Missing
            },
            pin: None,
            login: request.logins.get(name.registry()),
        };
        let built = peer_images.pull_built(base, platform).await;
        let image = match built.map_err(|error| EngineError::internal(&error))?.image {
            Some(image) if !pulls => {
                context.puller.check(wanted, &image).await?;
                image
            }
            Some(_) | None => context.puller.ensure(wanted).await?,
        };
        peer_images.grant(node.id.clone(), image.id.to_string());
        ids.insert(platform.to_string(), image.id.to_string());
    }
    Ok(ids)
}

/// Passes the events on to the client, and returns the one that ends the build.
async fn relay(events: Body, body_tx: &mpsc::Sender<Bytes>) -> Result<BuildEvent, EngineError> {
    let mut reader = StreamReader::new(events.into_data_stream());
    loop {
        let (mut line, mut limited) = (Vec::new(), (&mut reader).take(MAX_LINE_BYTES));
        let read = limited.read_until(b'\n', &mut line).await;
        if read.map_err(|error| EngineError::internal(&error))? == 0 {
            return Err(EngineError::Unavailable(
                "the build has ended without a result".to_owned(),
            ));
        }
        match serde_json::from_slice(&line).map_err(|error| EngineError::internal(&error))? {
            last @ (BuildEvent::Built { .. } | BuildEvent::Error { .. }) => return Ok(last),
            // If the client has gone, the caller notices.
            event => drop(body_tx.send(response::json_line(&event)).await),
        }
    }
}

/// Pulls the result, and stores it as if this node had built it.
async fn adopt(
    context: &Context,
    request: &BuildRequest,
    id: &str,
    all: Vec<(&String, &Platform)>,
    inputs: Option<String>,
) -> Result<(), EngineError> {
    let (images, mut pulled) = (&context.images, Vec::new());
    for (id, platform) in all {
        pulled.push(pull(context, id, platform).await?.id);
    }
    let main = pulled.iter().find(|it| it.to_string() == id).copied();
    let main = main.ok_or_else(|| EngineError::Internal("the build has no image".to_owned()))?;
    let former = request.tags.first().and_then(|it| images.former_build(it));
    for name in &request.tags {
        images
            .tag(id, &name.parse().map_err(ImageError::from)?)
            .await?;
        for other in pulled.iter().filter(|it| **it != main) {
            images.add_variant(name, main, *other).await?;
        }
    }
    let former = former.as_ref().map(|(other, it)| (it, *other == main));
    let (stack, is_uncached) = (
        request.stack.clone().unwrap_or_default(),
        request.is_uncached(),
    );
    let record = BuildRecord::new(
        stack,
        request.origin.clone(),
        inputs,
        is_uncached,
        former,
        wall_time(),
    );
    Ok(images.record_build(main, record).await?)
}

async fn pull(context: &Context, id: &str, platform: &Platform) -> Result<Arc<Image>, EngineError> {
    let pulled = context
        .puller
        .peer_images()
        .pull_unnamed(id, platform)
        .await;
    pulled.map_err(|error| EngineError::Unavailable(ErrorChain(&error).to_string()))
}
