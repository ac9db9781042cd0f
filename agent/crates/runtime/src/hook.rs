//! OCI `createContainer` hooks: host programs that modify a container's file system before its
//! program starts, e.g. to link a GPU driver's libraries and update their cache.
//!
//! They run in the new process's namespaces while the host's files are still visible. The
//! container's root is `rootfs` in the bundle, next to `config.json`.
//!
//! Source: OCI runtime specification, `config.md`, "CreateContainer Hooks"; `runtime.md`, "State".

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::Serialize;
use wharfie_model::sorted_json;

use super::oci::{Hook, Spec};
use super::runtime_error::{ErrorContext, RuntimeError};

/// Default timeout for hooks that specify none.
const DEFAULT_HOOK_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Number of bytes of a hook's standard error that are searched for its last line.
const MAX_ERROR_BYTES: u64 = 4096;

/// Runs the `createContainer` hooks, one after the other.
///
/// # Errors
///
/// Returns the first hook that failed, with the last line of its standard error. The hooks after it are not run.
pub(super) fn create_container(spec: &Spec, id: &str, bundle: &Path) -> Result<(), RuntimeError> {
    let hooks = spec.hooks.iter().flat_map(|hooks| &hooks.create_container);
    for hook in hooks {
        run(hook, &state(spec, id, bundle)).map_err(|mut error| {
            error.path = hook.path.display().to_string();
            error
        })?;
    }
    Ok(())
}

/// The state of a container, as the OCI runtime specification defines it.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct State<'a> {
    oci_version: &'a str,
    id: &'a str,
    status: &'a str,
    pid: i64,
    bundle: &'a str,
    annotations: &'a BTreeMap<String, String>,
}

/// Returns the container state that a hook reads from its standard input. The PID is the host PID,
/// because `/proc` is still the host's.
fn state(spec: &Spec, id: &str, bundle: &Path) -> String {
    let own_link = std::fs::read_link("/proc/self").unwrap_or_default();
    let pid: i64 = own_link.to_string_lossy().parse().unwrap_or_default();
    let state = State {
        oci_version: &spec.version,
        id,
        status: "creating",
        pid,
        bundle: &bundle.to_string_lossy(),
        annotations: &spec.annotations,
    };
    sorted_json::to_value(&state).to_string()
}

fn run(hook: &Hook, state: &str) -> Result<(), RuntimeError> {
    let action = "run the hook";
    let mut output = File::from(memfd_create("hook", MFdFlags::MFD_CLOEXEC).context(action, "")?);
    let stderr = output.try_clone().context(action, "")?;
    let mut command = Command::new(&hook.path);
    if let Some((name, rest)) = hook.args.split_first() {
        std::os::unix::process::CommandExt::arg0(&mut command, name);
        command.args(rest);
    }
    let mut child = command
        .env_clear()
        .envs(hook.env.iter().filter_map(|line| line.split_once('=')))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(stderr)
        .spawn()
        .context(action, "")?;
    if let Some(mut stdin) = child.stdin.take() {
        // A hook that does not read its input may have closed it.
        let _ = stdin.write_all(state.as_bytes());
    }
    let timeout = hook
        .timeout
        .and_then(|seconds| u64::try_from(seconds).ok())
        .map_or(DEFAULT_HOOK_TIMEOUT, Duration::from_secs);
    let reason = match wait(&mut child, timeout).context(action, "")? {
        Some(status) if status.success() => return Ok(()),
        Some(status) => status.to_string(),
        None => format!("it was killed after {} s", timeout.as_secs()),
    };
    Err(RuntimeError::new(
        action,
        "",
        reason + &last_line(&mut output),
    ))
}

/// Waits for a hook to exit; kills it after `timeout` and returns `None`.
fn wait(child: &mut Child, timeout: Duration) -> std::io::Result<Option<ExitStatus>> {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if started.elapsed() >= timeout {
            child.kill()?;
            child.wait()?;
            return Ok(None);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn last_line(output: &mut File) -> String {
    let mut bytes = Vec::new();
    if output.rewind().is_err()
        || output
            .take(MAX_ERROR_BYTES)
            .read_to_end(&mut bytes)
            .is_err()
    {
        return String::new();
    }
    String::from_utf8_lossy(&bytes)
        .lines()
        .rev()
        .find(|line| !line.trim().is_empty())
        .map(|line| format!(": {}", line.trim()))
        .unwrap_or_default()
}
