//! `/x/repository` and `/x/snapshots`: the backup repository and its content.
//!
//! The leader's [`schedule`] runs [`jobs`], which use [snapshots](super::volumes::snapshots), and keeps a
//! [`directory`] of backup files.

mod directory;
mod jobs;
pub(crate) mod schedule;
mod trial;

use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use scheduler::backups;
use scheduler::control_plane::Command;
use scheduler::operations::backup;
use wharfie_api_types::x::snapshot::RepositoryView;
use wharfie_cluster::identity::new_secret;
use wharfie_model::backup::{
    BackupStatus, BackupTrigger, Repository, RepositoryAccess, RepositoryNode, Snapshot,
    SnapshotList,
};
use wharfie_model::cluster::Secret;
use wharfie_model::node::{Node, NodeState};
use wharfie_sys::clock::wall_time;
use wharfie_sys::time_format::rfc3339_seconds;

use self::jobs::Job;
use super::operations;
use super::volumes::snapshots::{refusal, repository, restic};
use crate::endpoint::body::{Empty, Json};
use crate::error::{EngineError, bad_request};
use crate::response::ApiResult;
use crate::{Context, node_repository, proxy};

/// `GET /x/repository`
pub(super) fn inspect(context: &Context) -> ApiResult<Json<RepositoryView>> {
    let state = context.state();
    let repository = repository(&state)?;
    Ok(Json(RepositoryView {
        id: repository.id.clone(),
        cluster: repository.cluster(),
        location: repository.access.public_location(),
        environment: repository.access.environment.keys().cloned().collect(),
        state_saved_at: repository
            .status
            .latest
            .as_ref()
            .map(|it| rfc3339_seconds(it.at)),
        warnings: backups::warnings(&state, wall_time()),
    }))
}

/// `PUT /x/repository`
pub(super) async fn set(context: &Arc<Context>, given: RepositoryAccess) -> ApiResult<Empty> {
    let given = locate(context, given).await?;
    let (state, owner) = (context.state(), restic(context, &given)?);
    let id = owner.open_or_create().await?;
    let known = state.repository.as_ref().filter(|it| it.id == id);
    let known = known.map(|it| RepositoryAccess {
        password: it.access.password.clone(),
        key: it.access.key.clone(),
        ..given.clone()
    });
    let access = match known {
        Some(access) if restic(context, &access)?.id().await.is_ok() => access,
        _ => owner.add_key(new_secret()).await?,
    };
    let mut checks = Vec::new();
    for node in state
        .nodes
        .values()
        .filter(|node| node.state() == NodeState::Ready)
    {
        checks.push(check_on(context, node, &access, &id));
    }
    try_join_all(checks).await?;
    let repository = Repository {
        id,
        access,
        passphrase: given.password,
        status: BackupStatus::new(wall_time()),
    };
    context
        .command(Command::SetRepository {
            repository: Some(Box::new(repository)),
        })
        .await?;
    // Until then, the passphrase would not restore this cluster.
    if backups::is_worth_saving(&context.state()) {
        Job::SaveState.run(context).await.map_err(|error| {
            refusal(
                format!(
                    "the repository is set, but the cluster's state was not saved there: {error}"
                ),
                "The leader keeps trying. `wharfie repository inspect` shows the result.",
            )
        })?;
    }
    Ok(Empty)
}

/// Checks a location, and resolves `node:NAME`.
async fn locate(
    context: &Context,
    given: RepositoryAccess,
) -> Result<RepositoryAccess, EngineError> {
    let location = given.location.reveal();
    let id = match (location.strip_prefix("node:"), given.directory()) {
        (Some(name), _) => super::volumes::node_id(context, name)?,
        // `cluster restore` on the host that has kept the repository.
        (_, Some(it)) if it == context.data_root.join(node_repository::DIRECTORY) => {
            context.node.clone()
        }
        (_, Some(it)) if it.is_relative() || it.starts_with(&context.data_root) => {
            return Err(bad_request(
                "a repository's directory must be an absolute path outside of the data root",
            ));
        }
        (_, Some(it)) if context.data_root.starts_with(it) => {
            return Err(bad_request(
                "a repository's directory must not contain the data root",
            ));
        }
        (None, _) => {
            return Ok(RepositoryAccess {
                node: None,
                ..given
            });
        }
    };
    let state = context.state();
    let node = state
        .nodes
        .get(&id)
        .filter(|it| it.state() == NodeState::Ready);
    let node =
        node.ok_or_else(|| EngineError::Unavailable(format!("the node of {location} is down")))?;
    let token = match proxy::node_target(context, &state, &id) {
        Some(target) => proxy::post_json(context, &target, "/x/host/repository/token", &()).await?,
        None => node_repository::token(&context.data_root)?,
    };
    Ok(RepositoryAccess {
        location: Secret::new(format!("node:{}", node.name())),
        node: Some(RepositoryNode {
            id,
            address: node.address,
            token,
        }),
        ..given
    })
}

/// A directory that only one host has would be lost with that host.
async fn check_on(
    context: &Context,
    node: &Node,
    access: &RepositoryAccess,
    id: &str,
) -> Result<(), EngineError> {
    let Some(target) = proxy::node_target(context, &context.state(), &node.id) else {
        return Ok(());
    };
    let problem =
        match proxy::post_job::<String>(context, &target, "/x/host/repository", access).await {
            Ok(found) if found == id => return Ok(()),
            Ok(_) => "it has another repository at that location".to_owned(),
            Err(error) => error.to_string(),
        };
    let hint = "Every node needs restic, and access to the repository. A directory must be on storage that all nodes mount.";
    Err(refusal(
        format!("node {} cannot open the repository: {problem}", node.name()),
        hint,
    ))
}

/// `DELETE /x/repository`
pub(super) async fn unset(context: &Context) -> ApiResult<Empty> {
    repository(&context.state())?;
    context
        .command(Command::SetRepository { repository: None })
        .await?;
    Ok(Empty)
}

/// `GET /x/snapshots`
pub(super) async fn list(context: &Context) -> ApiResult<Json<SnapshotList>> {
    Ok(Json(
        restic(context, &repository(&context.state())?.access)?
            .snapshots()
            .await?,
    ))
}

/// `POST /x/snapshots`
pub(super) async fn create(
    context: &Arc<Context>,
    mut volumes: Vec<String>,
) -> ApiResult<Json<Vec<Snapshot>>> {
    let state = context.state();
    let cluster = volumes.is_empty().then_some(Job::SaveState);
    if cluster.is_some() {
        let all = state
            .volumes
            .values()
            .filter(|it| it.spec.backup.is_some() && it.node().is_some());
        volumes.extend(all.map(|it| it.spec.name.clone()));
    }
    for name in &volumes {
        backup::node(&state, name)?;
    }
    let mut planned = Vec::new();
    for group in backups::groups(&state, &volumes) {
        let one = backup::plan(&state, &group, BackupTrigger::User)?;
        backup::check(&state, &one)?;
        planned.push(one);
    }
    drop(state);
    // All begin at once, so that none depends on the client.
    let results = join_all(planned.into_iter().map(|one| jobs::back_up(context, one))).await;
    let mut taken = results.into_iter().collect::<Result<Vec<_>, _>>()?;
    if let Some(job) = cluster {
        taken.extend(job.run(context).await?);
    }
    Ok(Json(taken))
}

/// `POST /x/snapshots/cancel`
pub(super) async fn cancel(
    context: &Context,
    volumes: Vec<String>,
) -> ApiResult<Json<Vec<String>>> {
    operations::send_cancellation(context, Command::CancelBackups { volumes }).await
}
