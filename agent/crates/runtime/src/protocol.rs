//! The protocol between agent and shim, over a Unix socket that preserves message boundaries
//! (SOCK_SEQPACKET).
//!
//! Each connection has one purpose: watching the run, attaching, or one exec. A message is one JSON
//! packet, with file descriptors passed alongside. On an attached connection, each packet after the
//! reply consists of one byte that selects the stream, followed by the stream's data.
//!
//! ```text
//! agent ── Create / Start / Watch / Attach / Resize / Exec / Signal ──► shim
//! agent ◄── Created / Started / Ended / Terminal / Output / ExecStarted / ExecExited / Done / Failed ── shim
//! ```

use std::os::fd::AsFd;
use std::path::PathBuf;

use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use serde::{Deserialize, Serialize};
use wharfie_model::id::{ContainerId, TaskId};
use wharfie_model::run::Exit;
use wharfie_model::time::Timestamp;
use wharfie_sys::durable::Durability;

use super::ExecRequest;
use super::runtime_error::RuntimeError;
use crate::lease::LeaseFile;

/// Maximum packet size. An exec whose arguments and environment exceed it fails.
pub(super) use wharfie_sys::packet::MAX_PACKET_BYTES;
pub(super) use wharfie_sys::packet::{Packet, receive, send};

/// Maximum number of bytes of stream data in one packet.
pub(super) const CHUNK_BYTES: usize = 32 * 1024;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Create(Box<CreateRequest>),
    Start,
    Watch,
    Attach,
    Resize {
        rows: u16,
        columns: u16,
    },
    /// Sent with the program's standard streams, unless it has a terminal.
    Exec(Box<ExecRequest>),
    /// Signals the exec that was started on this connection.
    Signal {
        signal: i32,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct CreateRequest {
    pub(super) id: ContainerId,
    pub(super) task: TaskId,
    /// The container's directory.
    pub(super) directory: PathBuf,
    /// The directory for its socket.
    pub(super) exec_directory: PathBuf,
    pub(super) init_layer: PathBuf,
    pub(super) durability: Durability,
    #[serde(default)]
    pub(super) secret_env: SecretEnv,
    /// The shim kills the container when this lease expires.
    #[serde(default)]
    pub(super) lease: Option<LeaseFile>,
}

/// Variables (`NAME=VALUE`) that the process gets in addition to the variables in its bundle.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct SecretEnv(pub(super) Vec<String>);

/// Omits the values.
impl std::fmt::Debug for SecretEnv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretEnv").finish_non_exhaustive()
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    Created {
        pid: u32,
    },
    Started {
        at: Timestamp,
    },
    /// The exit of the container's run, sent to each watching connection.
    Ended(Exit),
    /// Sent with the engine's end of an exec's terminal.
    Terminal,
    /// Sent with the standard output of an exec that is already running, and again with its standard error.
    Output,
    ExecStarted {
        pid: u32,
    },
    ExecExited {
        code: i32,
    },
    Done,
    Failed(RuntimeError),
}

/// Messages that a new process sends to the shim before it executes its program. If the connection
/// closes without `Failed`, the program is running.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum SetupProgress {
    /// Sent with the engine's end of the terminal.
    Terminal,
    /// The process waits at the gate.
    Ready {
        warnings: Vec<String>,
    },
    Failed(RuntimeError),
}

/// First byte of each packet on an attached connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamTag {
    Stdin,
    Stdout,
    Stderr,
    /// The client sends no more input.
    StdinEnd,
    /// The container has exited, and all of its output has been sent.
    OutputEnd,
}

impl StreamTag {
    pub(super) fn byte(self) -> u8 {
        match self {
            Self::Stdin => 0,
            Self::Stdout => 1,
            Self::Stderr => 2,
            Self::StdinEnd => 3,
            Self::OutputEnd => 4,
        }
    }

    pub(super) fn of(byte: u8) -> Option<Self> {
        [
            Self::Stdin,
            Self::Stdout,
            Self::Stderr,
            Self::StdinEnd,
            Self::OutputEnd,
        ]
        .into_iter()
        .find(|tag| tag.byte() == byte)
    }
}

pub(super) fn encode(message: &impl Serialize) -> nix::Result<Vec<u8>> {
    let bytes = serde_json::to_vec(message).map_err(|_| Errno::EINVAL)?;
    if bytes.len() > MAX_PACKET_BYTES {
        return Err(Errno::E2BIG);
    }
    Ok(bytes)
}

/// Enlarges the send buffer so that it holds one message of the largest size.
pub(super) fn enlarge_send_buffer(socket: &impl AsFd) {
    // If this fails, the system's default is enough for all but the largest messages.
    let _ = setsockopt(socket, sockopt::SndBufForce, &(2 * MAX_PACKET_BYTES))
        .or_else(|_| setsockopt(socket, sockopt::SndBuf, &(2 * MAX_PACKET_BYTES)));
}
