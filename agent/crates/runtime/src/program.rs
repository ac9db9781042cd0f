//! Looks up a process's program in PATH as a shell does, then executes it.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::errno::Errno;
use nix::sys::stat::{SFlag, stat};
use nix::unistd::{AccessFlags, access, chdir, execve, getcwd};

use super::kernel;
use super::runtime_error::{FailedStep, RuntimeError, describe};

mod explain;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A program's arguments, environment and working directory.
#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) args: Vec<String>,
    pub(super) env: Vec<String>,
    pub(super) cwd: String,
    /// Whether `HOME` was set by the image or the container, rather than looked up for the user.
    pub(super) has_own_home: bool,
    /// Whether `TERM` is set only because the container has a terminal.
    pub(super) has_default_term: bool,
    /// The names or IDs of the groups that every user has.
    pub(super) group_add: Vec<String>,
}

impl Program {
    /// Changes to the working directory, and checks that it is inside the container.
    pub(super) fn enter_working_dir(&self) -> Result<(), RuntimeError> {
        let working_dir_error = |errno, reason| RuntimeError {
            step: FailedStep::WorkingDirectory,
            path: self.cwd.clone(),
            errno,
            reason,
        };
        chdir(Path::new(&self.cwd)).map_err(|errno| working_dir_error(errno as i32, None))?;
        // A leaked descriptor of a host directory would give access to the host (CVE-2024-21626). getcwd(3) then
        // reports that the directory cannot be reached from this root.
        if getcwd().is_ok_and(|directory| directory.starts_with("/")) {
            return Ok(());
        }
        Err(working_dir_error(
            0,
            Some("it is outside the container".to_owned()),
        ))
    }

    /// Finds the program in the container. Must be called as the user that will run it.
    ///
    /// # Errors
    ///
    /// Errors use the messages of Go's `exec.LookPath` and Docker's exit codes, which are familiar
    /// to Docker users.
    pub(super) fn find(&self) -> Result<CString, RuntimeError> {
        let Some(name) = self.args.first().filter(|name| !name.is_empty()) else {
            return Err(RuntimeError::program(
                "",
                Errno::ENOENT,
                Some("no command".to_owned()),
            ));
        };
        if name.contains('/') {
            return match executable(name) {
                Ok(()) => text(name),
                Err(Errno::ENOENT) => {
                    let reason = format!("stat {name}: no such file or directory");
                    Err(RuntimeError::program(name, Errno::ENOENT, Some(reason)))
                }
                Err(errno) => Err(RuntimeError::program(name, errno, None)),
            };
        }
        let path = self
            .env
            .iter()
            .rev()
            .find_map(|entry| entry.strip_prefix("PATH="))
            .unwrap_or(DEFAULT_PATH);
        let mut denied = None;
        for directory in path.split(':') {
            let directory = if directory.is_empty() { "." } else { directory };
            let candidate = format!("{}/{name}", directory.trim_end_matches('/'));
            match executable(&candidate) {
                Ok(()) => return text(&candidate),
                Err(Errno::ENOENT | Errno::ENOTDIR) => {}
                Err(errno) => denied = Some(errno),
            }
        }
        match denied {
            Some(errno @ Errno::EACCES) => Err(RuntimeError::program(name, errno, None)),
            _ => {
                let reason = "executable file not found in $PATH".to_owned();
                Err(RuntimeError::program(name, Errno::ENOENT, Some(reason)))
            }
        }
    }

    /// Executes the program. Returns only on failure.
    pub(super) fn execute(&self, path: &CString) -> RuntimeError {
        let name = self.args.first().cloned().unwrap_or_default();
        let strings = |list: &[String]| -> Result<Vec<CString>, RuntimeError> {
            list.iter().map(|item| text(item)).collect()
        };
        let (args, env) = match (strings(&self.args), strings(&self.env)) {
            (Ok(args), Ok(env)) => (args, env),
            (Err(error), _) | (_, Err(error)) => return error,
        };
        if let Err(errno) = kernel::close_on_exec_from(3) {
            return RuntimeError::program(
                &name,
                errno,
                Some("cannot close inherited file descriptors".to_owned()),
            );
        }
        let Err(errno) = execve(path, &args, &env);
        let reason = explain::explain(&read_head(path), errno)
            .map(|explanation| format!("{} ({explanation})", describe(errno)));
        RuntimeError::program(&name, errno, reason)
    }
}

/// Returns the first bytes of the program's file, or nothing if its user may not read it.
fn read_head(path: &CStr) -> Vec<u8> {
    let mut head = Vec::new();
    if let Ok(file) = File::open(OsStr::from_bytes(path.to_bytes())) {
        let _ = file
            .take(explain::MAX_HEAD_BYTES as u64)
            .read_to_end(&mut head);
    }
    head
}

fn executable(path: &str) -> nix::Result<()> {
    let status = stat(path)?;
    if SFlag::from_bits_truncate(status.st_mode) & SFlag::S_IFMT == SFlag::S_IFDIR {
        return Err(Errno::EISDIR);
    }
    access(path, AccessFlags::X_OK)
}

fn text(value: &str) -> Result<CString, RuntimeError> {
    CString::new(value).map_err(|_| {
        RuntimeError::program(
            value,
            Errno::EINVAL,
            Some("it contains a NUL character".to_owned()),
        )
    })
}
