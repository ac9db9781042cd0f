//! Runs a node without root, as root of a user namespace that has its own mounts and network.
//!
//! ```text
//! [`requirements`] ─► [`scope`] of systemd ─► [`namespaces`]: join or create ─► the node starts as usual ─► [`uplink`]
//! ```
//!
//! | what needs root | what a rootless node does |
//! |---|---|
//! | owners of files and processes | maps the user's ranges of subuid(5) and subgid(5) |
//! | bridges, packet filter | creates them in its own network namespace |
//! | outbound traffic | sends it through slirp4netns(1) |
//! | published ports | binds them on the host and proxies connections ([`host_network`]) |
//! | cgroups | uses the subtree that systemd delegates, or none |
//!
//! The namespaces last as long as any process is in them, whether the node or a container's shim.
//! The node's process can therefore be replaced while containers are running, and the kernel
//! removes everything after the last process exits.
//!
//! It is the same node, so the drivers need no second implementation. One thread stays in the host's network, so
//! that registries and listeners are where the user expects them.

mod namespaces;
mod requirements;
mod scope;
mod uplink;

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::process::ExitCode;

use nix::fcntl::{Flock, FlockArg};
use nix::unistd::geteuid;
use wharfie_sys::host_network;

use super::preflight::{MissingFeature, describe};

pub(super) use uplink::start_uplink;

/// A reason why a node cannot run without root.
#[derive(Debug, thiserror::Error)]
pub enum RootlessError {
    #[error("{}\nA node that runs as root, e.g. with sudo, needs none of this.", describe(.0))]
    MissingFeatures(Vec<MissingFeature>),
    #[error("cannot {action}")]
    Io {
        action: &'static str,
        source: io::Error,
    },
    #[error(
        "this user may not create a user namespace ({reason}): see \"What the host needs\" in docs/how-to/rootless.md, or run the node as root"
    )]
    Forbidden { reason: String },
    #[error("{program} has failed: {output}")]
    Program {
        program: &'static str,
        output: String,
    },
}

fn failed<E: Into<io::Error>>(action: &'static str) -> impl FnOnce(E) -> RootlessError {
    move |error| RootlessError::Io {
        action,
        source: error.into(),
    }
}

/// Makes this process root of the node's namespaces. The process must be single-threaded.
///
/// # Errors
///
/// Returns [`RootlessError`] if the host lacks a requirement, or forbids user namespaces.
pub fn enter(exec_root: &Path) -> Result<(), RootlessError> {
    if geteuid().is_root() {
        return host_network::follow_node().map_err(failed("enter the network namespace"));
    }
    let ranges = requirements::check().map_err(RootlessError::MissingFeatures)?;
    let directory = exec_root.join("rootless");
    let created = DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&directory);
    let directory = created
        .and_then(|()| directory.canonicalize())
        .map_err(failed("create the exec root"))?;
    // Two commands may start a node at the same time.
    let lock = File::open(&directory).map_err(failed("open the exec root"))?;
    let _lock = Flock::lock(lock, FlockArg::LockExclusive)
        .map_err(|(_, errno)| errno)
        .map_err(failed("lock the exec root"))?;
    let (network, cgroup) = (directory.join("netns"), directory.join("cgroup"));
    let scope = scope::create();
    let working_directory = std::env::current_dir();
    if !namespaces::join(&network)? {
        namespaces::create(&ranges, &network)?;
        forget_old_namespaces(exec_root);
        scope::mount(scope.as_deref(), &cgroup)?;
    }
    // Joining a mount namespace changes the working directory to its root.
    let _ = working_directory.and_then(std::env::set_current_dir);
    scope::enter(&cgroup)?;
    host_network::leave(&network).map_err(failed("enter the network namespace"))
}

/// Deletes the records of bridges that disappeared with earlier namespaces, and the socket of a
/// name server that is still in them.
fn forget_old_namespaces(exec_root: &Path) {
    let _ = std::fs::remove_dir_all(exec_root.join("network"));
    let _ = std::fs::remove_file(exec_root.join("dns.sock"));
}

/// Runs this process as a helper of a rootless node, if it was started as one.
pub fn run_helper() -> Option<ExitCode> {
    match std::env::args_os().next()?.to_str()? {
        namespaces::HELPER => Some(namespaces::run_helper()),
        uplink::NAME => Some(uplink::run()),
        _ => None,
    }
}
