//! The data of an operation: brought to its nodes while the containers run, and put in place once they have stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use scheduler::reconcile::volume_copies;
use wharfie_api_types::x::snapshot::Source;
use wharfie_model::id::NodeId;
use wharfie_model::operation::Goal;

use crate::Context;
use crate::error::EngineError;
use crate::x::delivery::rollback;
use crate::x::volumes::prefetch;
use crate::x::volumes::snapshots::fetch::Fetched;
use crate::x::volumes::snapshots::repository;
use crate::x::volumes::transfer::{self, Transfer};

/// Open requests to nodes. When they are dropped, the nodes delete what they have received.
pub(super) enum Payload {
    Transfers(Vec<Transfer>),
    Snapshots(Vec<Fetched>),
}

impl Payload {
    /// Does everything that needs time or space, and changes nothing.
    pub(super) async fn prepare(context: &Arc<Context>, goal: &Goal) -> Result<Self, EngineError> {
        let state = context.state();
        let mut downloads = BTreeMap::<&NodeId, Vec<_>>::new();
        match goal {
            Goal::Move {
                sources,
                to,
                overwrite,
            } => {
                let replicas = volume_copies::moving_replicas(&state, &goal.volumes(), to);
                prefetch::images(context, &replicas, to).await?;
                return Ok(Self::Transfers(
                    transfer::precopy(context, sources, to, *overwrite).await?,
                ));
            }
            Goal::Restore {
                repository: id,
                volumes,
            } => {
                let repository = repository(&state)?;
                if repository.id != *id {
                    let text = format!("{goal} has failed: the backup repository was changed");
                    return Err(EngineError::Conflict(text));
                }
                for (volume, restore) in volumes {
                    let source = Source::Repository {
                        access: Box::new(repository.access.clone()),
                        snapshot: restore.snapshot.id.clone(),
                        name: restore.source.clone(),
                    };
                    let sources = downloads.entry(&restore.node).or_default();
                    sources.push((volume.clone(), source));
                }
            }
            Goal::Rollback {
                stack,
                deployment,
                snapshots,
                ..
            } => {
                Box::pin(rollback::prefetch(context, &state, stack, *deployment)).await?;
                for (volume, local) in snapshots {
                    let sources = downloads.entry(&local.node).or_default();
                    sources.push((volume.clone(), Source::Local(local.at)));
                }
            }
            // Its moves have the data.
            Goal::Drain { .. } => {}
            // It holds no container, and has a step of its own.
            Goal::Deploy { .. } => {}
            // Nothing is brought to a node.
            Goal::Backup(_) | Goal::Rebalance { .. } => {}
        }
        let mut fetched = Vec::new();
        for (node, sources) in downloads {
            fetched.push(Fetched::on(context, node, sources).await?);
        }
        Ok(Self::Snapshots(fetched))
    }

    /// Returns whether a node has closed its request. A move needs no such check: it fails without harm.
    pub(super) fn is_lost(&mut self) -> bool {
        match self {
            Self::Transfers(_) => false,
            Self::Snapshots(snapshots) => snapshots.iter_mut().any(Fetched::is_lost),
        }
    }

    /// Returns when all data is in place, and on the disks.
    pub(super) async fn transfer(self) -> Result<(), EngineError> {
        match self {
            Self::Transfers(transfers) => {
                for transfer in transfers {
                    transfer.finish().await?;
                }
            }
            Self::Snapshots(snapshots) => {
                for fetched in snapshots {
                    fetched.install().await?;
                }
            }
        }
        Ok(())
    }
}
