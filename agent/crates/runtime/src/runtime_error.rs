//! The error from a step that sets up or starts a container's process: an action, a path, and an
//! errno.
//!
//! The child process creates it and sends it to the shim, which converts it to Docker's message and
//! exit code.

use std::io;
use std::path::{Path, PathBuf};
use wharfie_model::reason::ReasonCode;
use wharfie_sys::error_chain::is_host_failure;

use nix::errno::Errno;
use serde::{Deserialize, Serialize};

use super::ContainerError;

/// A container runtime error that can be sent between processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RuntimeError {
    pub(super) step: FailedStep,
    /// The file or object that the step was applied to; may be empty.
    pub(super) path: String,
    /// The errno, or 0 if the error does not come from the kernel.
    pub(super) errno: i32,
    /// Overrides the message for `errno`.
    pub(super) reason: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum FailedStep {
    /// A verb that follows "cannot", e.g. `mount`.
    Setup(String),
    /// Opening the namespace of another container.
    JoinNamespace,
    WorkingDirectory,
    /// The program was not found or could not be executed.
    Program,
}

impl RuntimeError {
    pub(super) fn new(action: &str, path: impl AsRef<Path>, reason: impl Into<String>) -> Self {
        Self {
            step: FailedStep::Setup(action.to_owned()),
            path: path.as_ref().display().to_string(),
            errno: 0,
            reason: Some(reason.into()),
        }
    }

    fn of_io(action: &str, path: &Path, error: &io::Error) -> Self {
        Self {
            step: FailedStep::Setup(action.to_owned()),
            path: path.display().to_string(),
            errno: match (error.raw_os_error(), error.kind()) {
                (Some(errno), _) => errno,
                (None, io::ErrorKind::StorageFull) => libc::ENOSPC,
                (None, _) => 0,
            },
            reason: error.raw_os_error().is_none().then(|| error.to_string()),
        }
    }

    pub(super) fn program(name: &str, errno: Errno, reason: Option<String>) -> Self {
        Self {
            step: FailedStep::Program,
            path: name.to_owned(),
            errno: errno as i32,
            reason,
        }
    }

    pub(super) fn join_namespace(path: &Path, errno: Errno) -> Self {
        Self {
            step: FailedStep::JoinNamespace,
            path: path.display().to_string(),
            errno: errno as i32,
            reason: None,
        }
    }

    pub(super) fn reason_code(&self) -> Option<ReasonCode> {
        match (&self.step, Errno::from_raw(self.errno)) {
            (FailedStep::JoinNamespace, Errno::ENOENT | Errno::ESRCH) => {
                Some(ReasonCode::NamespaceLost)
            }
            (_, Errno::ENOENT | Errno::EACCES) => Some(ReasonCode::UnusableFile),
            (_, errno) => is_host_failure(&errno.into()).then_some(ReasonCode::HostFailure),
        }
    }

    /// Returns Docker's exit code: 127 for not found, 126 for not executable, 125 for engine
    /// errors.
    pub(super) fn exit_code(&self) -> i32 {
        let errno = Errno::from_raw(self.errno);
        match (&self.step, errno) {
            (FailedStep::Program, Errno::ENOENT) => 127,
            (FailedStep::Program, _)
            | (FailedStep::WorkingDirectory, Errno::ENOTDIR | Errno::EACCES) => 126,
            (FailedStep::WorkingDirectory, Errno::ENOENT) => 127,
            (
                FailedStep::WorkingDirectory | FailedStep::JoinNamespace | FailedStep::Setup(_),
                _,
            ) => 125,
        }
    }

    /// Converts this into the error for an exec. Docker's exit code is 126 for every step before
    /// the program.
    pub(super) fn of_exec(self) -> ContainerError {
        let is_before_program = self.step != FailedStep::Program;
        let mut error = ContainerError::from(self);
        if is_before_program && let ContainerError::Start { code, .. } = &mut error {
            *code = 126;
        }
        error
    }

    /// Returns the user-facing message, using Docker's wording where Docker has the same error.
    pub(super) fn message(&self) -> String {
        let reason = self
            .reason
            .clone()
            .unwrap_or_else(|| describe(Errno::from_raw(self.errno)));
        match &self.step {
            FailedStep::Setup(action) if self.path.is_empty() => {
                format!("cannot {action}: {reason}")
            }
            FailedStep::Setup(action) => format!("cannot {action} {}: {reason}", self.path),
            FailedStep::JoinNamespace => format!("cannot join namespace {}: {reason}", self.path),
            FailedStep::WorkingDirectory => format!(
                "chdir to cwd ({:?}) set in config.json failed: {reason}",
                self.path
            ),
            FailedStep::Program => format!("exec: {:?}: {reason}", self.path),
        }
    }
}

/// A record or a file under `/proc` that exists but cannot be read. Both the agent and the shim read such files.
#[derive(Debug)]
pub(super) struct ReadError {
    pub(super) path: PathBuf,
    pub(super) source: io::Error,
}

impl ReadError {
    pub(super) fn new(path: impl Into<PathBuf>, source: io::Error) -> Self {
        let path = path.into();
        Self { path, source }
    }
}

impl From<ReadError> for ContainerError {
    fn from(ReadError { path, source }: ReadError) -> Self {
        let action = "read";
        Self::Io {
            action,
            path,
            source,
        }
    }
}

impl From<ReadError> for RuntimeError {
    fn from(ReadError { path, source }: ReadError) -> Self {
        Self::of_io("read", &path, &source)
    }
}

impl From<tokio::task::JoinError> for ContainerError {
    fn from(error: tokio::task::JoinError) -> Self {
        RuntimeError::new("finish the task", "", error.to_string()).into()
    }
}

impl From<RuntimeError> for ContainerError {
    fn from(error: RuntimeError) -> Self {
        Self::Start {
            code: error.exit_code(),
            message: error.message(),
            reason_code: error.reason_code(),
        }
    }
}

/// Returns the C library's message in lowercase, as Go prints it.
pub(super) fn describe(errno: Errno) -> String {
    errno.desc().to_lowercase()
}

/// Adds the action and the path to a kernel error.
pub(super) trait ErrorContext<T> {
    fn context(self, action: &str, path: impl AsRef<Path>) -> Result<T, RuntimeError>;
}

impl<T> ErrorContext<T> for nix::Result<T> {
    fn context(self, action: &str, path: impl AsRef<Path>) -> Result<T, RuntimeError> {
        self.map_err(|errno| RuntimeError {
            step: FailedStep::Setup(action.to_owned()),
            path: path.as_ref().display().to_string(),
            errno: errno as i32,
            reason: None,
        })
    }
}

impl<T> ErrorContext<T> for io::Result<T> {
    fn context(self, action: &str, path: impl AsRef<Path>) -> Result<T, RuntimeError> {
        self.map_err(|error| RuntimeError::of_io(action, path.as_ref(), &error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_step_and_the_errno_decide_the_reason_code() {
        let path = Path::new("/no space left on device");
        let setup = |errno| {
            nix::Result::<()>::Err(errno)
                .context("mount", path)
                .unwrap_err()
        };
        let join = |errno| RuntimeError::join_namespace(path, errno);
        for (error, expected) in [
            (setup(Errno::EINVAL), None),
            (setup(Errno::ESRCH), None),
            (setup(Errno::ENOENT), Some(ReasonCode::UnusableFile)),
            (setup(Errno::ENOSPC), Some(ReasonCode::HostFailure)),
            (join(Errno::ENOENT), Some(ReasonCode::NamespaceLost)),
            (join(Errno::EMFILE), Some(ReasonCode::HostFailure)),
        ] {
            assert_eq!(error.reason_code(), expected, "{error:?}");
        }
    }
}
