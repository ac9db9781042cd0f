//! Pauses containers while their files are copied, for a backup or a `commit`.
//!
//! A file records each such pause. It tells the pause from a user's, and lets the next process end
//! the pause if this one dies.

use std::path::PathBuf;

use wharfie_model::id::ContainerId;
use wharfie_runtime::ContainerError;
use wharfie_sys::{durable, if_exists};

use crate::Context;
use crate::error::EngineError;

/// A directory in the data root, with an empty file for each container.
const DIRECTORY: &str = "paused-for-copy";

/// Whether other commands notice a pause. The container is listed as running either way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// For a copy that may take long: `exec` is refused, and a stop ends the pause.
    Visible,
    /// For a short pause that no user has asked for: they wait for its end.
    Hidden,
}

fn file(context: &Context, container: &ContainerId) -> PathBuf {
    context.data_root.join(DIRECTORY).join(container.as_str())
}

pub(crate) fn is_recorded(context: &Context, container: &ContainerId) -> bool {
    file(context, container).exists()
}

/// Refuses a request that cannot be served while a copy has paused the container.
pub(crate) fn check(context: &Context, container: &ContainerId) -> Result<(), EngineError> {
    if is_recorded(context, container) && context.containers.is_paused(container)? {
        return Err(EngineError::Conflict(format!(
            "Container {container} is paused while its files are copied, try again when the backup or commit has finished"
        )));
    }
    Ok(())
}

/// Pauses a container until [`resume`]. Returns false if it is not running.
pub async fn pause(
    context: &Context,
    container: &ContainerId,
    pause: Pause,
) -> Result<bool, EngineError> {
    context.containers.hidden_pause_ended(container).await;
    std::fs::create_dir_all(context.data_root.join(DIRECTORY))
        .and_then(|()| durable::replace(&file(context, container), b""))
        .map_err(|error| EngineError::internal(&error))?;
    let paused = match pause {
        Pause::Visible => context.containers.pause(container).await,
        Pause::Hidden => context.containers.pause_hidden(container).await,
    };
    let Err(error) = paused else {
        return Ok(true);
    };
    resume(context, container).await;
    match error {
        ContainerError::NotRunning { .. } | ContainerError::Unknown { .. } => Ok(false),
        error => Err(error.into()),
    }
}

pub async fn resume(context: &Context, container: &ContainerId) {
    if let Err(error) = context.containers.resume(container).await {
        tracing::debug!(%container, %error, "a container that was paused for a copy has exited");
    }
    // If the file remains, the next startup resumes a container that is already running.
    let _ = std::fs::remove_file(file(context, container));
}

/// Resumes the containers that the previous process has left paused.
pub async fn resume_all(context: &Context) {
    for file in if_exists::entries_or_warn(context.data_root.join(DIRECTORY)) {
        let id = ContainerId::new(&*file.file_name().to_string_lossy());
        resume(context, &id).await;
    }
}
