//! Why an image was not built.
//!
//! The errors in the submodules include their cause in their own message, because clients receive a single line. They keep
//! the cause in a field that is not a `source`, so that printing the chain of causes does not repeat it.

mod context;
mod files;
mod network;
mod request;
mod run;

use std::sync::Arc;

use tokio::task::JoinError;
use wharfie_api_types::x::build::ProgramExit;
use wharfie_build_input::InvalidRequest;
use wharfie_build_input::fetch::FetchError;
use wharfie_dockerfile::{Dockerfile, excerpt};
use wharfie_image::{Digest, ImageError};
use wharfie_runtime::ContainerError;
use wharfie_sys::error_chain::ErrorChain;

pub use self::context::ContextError;
pub use self::files::FileError;
pub use self::network::StepNetworkError;
pub use self::request::RequestError;
pub use self::run::RunError;

/// The cause of an error whose operation calls several drivers, each with its own error type.
pub(super) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The reason a build failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BuildError {
    #[error(transparent)]
    Invalid(Arc<InvalidRequest>),
    #[error("{message}")]
    Step {
        message: String,
        /// The last lines of the step's output.
        output: String,
        /// The step's lines in the Dockerfile.
        excerpt: String,
        exit: Option<ProgramExit>,
    },
    /// A `RUN` command exited with this code.
    #[error("exit code: {0}")]
    Exit(i32),
    #[error("{0} is not allowed")]
    Entitlement(String),
    #[error(
        "this {host} host has no emulator for {platform}: install one (on Debian, `apt install qemu-user-static`), or build on a host of that architecture"
    )]
    Emulation { platform: String, host: String },
    /// An imported cache references a layer that it does not have.
    #[error("cannot use the cache {name}: {reason}")]
    BrokenCache { name: String, reason: String },
    #[error("{reference}: {source}")]
    BaseImage {
        reference: String,
        source: Arc<ImageError>,
    },
    #[error(transparent)]
    Image(Arc<ImageError>),
    #[error(transparent)]
    Container(Arc<ContainerError>),
    #[error(transparent)]
    Request(Arc<RequestError>),
    #[error(transparent)]
    Context(Arc<ContextError>),
    #[error("{}", ErrorChain(.0))]
    Fetch(Arc<FetchError>),
    #[error(transparent)]
    Run(Arc<RunError>),
    #[error(transparent)]
    Network(Arc<StepNetworkError>),
    #[error(transparent)]
    Files(Arc<FileError>),
    /// The disk has only its reserve left.
    #[error(transparent)]
    Disk(Arc<std::io::Error>),
    #[error("layer {0} was removed")]
    LayerRemoved(Digest),
    #[error(transparent)]
    EncodeConfig(Arc<serde_json::Error>),
    /// A blocking task panicked, or the node is shutting down.
    #[error(transparent)]
    Task(Arc<JoinError>),
    /// The image was built, but the caller cannot deliver it to the client.
    #[error(transparent)]
    Delivery(Arc<dyn std::error::Error + Send + Sync>),
}

/// Implements `From` for the variants that share their cause. Every step that waits for a failed step gets a clone.
macro_rules! from_shared {
    ($($variant:ident($cause:ty),)*) => {$(
        impl From<$cause> for BuildError {
            fn from(error: $cause) -> Self {
                Self::$variant(Arc::new(error))
            }
        }
    )*};
}

from_shared! {
    Invalid(InvalidRequest),
    Image(ImageError),
    Container(ContainerError),
    Request(RequestError),
    Context(ContextError),
    Fetch(FetchError),
    Run(RunError),
    Network(StepNetworkError),
    Files(FileError),
    Task(JoinError),
}

impl BuildError {
    /// Returns multi-line details: the location in the Dockerfile and the last output.
    pub fn detail(&self) -> String {
        match self {
            Self::Invalid(error) => error.detail().to_owned(),
            Self::Step {
                output, excerpt, ..
            } => format!("{output}\n{excerpt}").trim_matches('\n').to_owned(),
            _ => String::new(),
        }
    }

    /// Returns the command whose failure ended the build.
    pub fn exit(&self) -> Option<&ProgramExit> {
        match self {
            Self::Step { exit, .. } => exit.as_ref(),
            _ => None,
        }
    }
}

/// Adds the lines of the `FROM` that names an image.
pub(super) fn placed(file: &Dockerfile, image: &str, error: BuildError) -> BuildError {
    let mut stages = file.stages.iter();
    let Some(stage) = stages.find(|stage| stage.from.image.text == image) else {
        return error;
    };
    BuildError::Step {
        message: ErrorChain(&error).to_string(),
        output: String::new(),
        excerpt: excerpt(file, file.lines(&stage.from.image.range)),
        exit: None,
    }
}
