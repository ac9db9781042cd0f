//! The shim's execs: additional programs in the container.
//!
//! An exec with an [idempotency key](ExecRequest::idempotency_key) outlives its agent. The shim keeps
//! its output open and remembers its exit code, so that the next agent can resume it.

use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use nix::fcntl::{OFlag, open};
use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::Mode;
use nix::unistd::Pid;

use super::{Received, Server, Stage, next_progress};
use crate::ExecRequest;
use crate::exec::RunningContainer;
use crate::protocol::{Reply, SetupProgress};
use crate::runtime::Streams;
use crate::runtime_error::{ErrorContext, RuntimeError};
use crate::shim::client::ClientRole;

/// Number of exit codes that are remembered. An agent only resumes the latest sequence of hooks.
const MAX_ENDED_EXECS: usize = 256;

pub(super) struct Exec {
    pub(super) pid: Pid,
    client: u64,
    /// `None` once the program has been executed.
    pub(super) progress: Option<OwnedFd>,
    idempotency_key: Option<String>,
    /// With a key: the read ends of the output. Without a reader, the program would die of SIGPIPE.
    outputs: Vec<OwnedFd>,
}

pub(super) struct EndedExec {
    idempotency_key: String,
    pid: Pid,
    code: i32,
}

impl Server {
    pub(super) fn exec(&mut self, id: u64, request: &ExecRequest, descriptors: Vec<OwnedFd>) {
        if (request.idempotency_key.as_ref()).is_some_and(|key| self.resume_exec(id, key)) {
            return;
        }
        match self.fork_exec(id, request, descriptors) {
            Ok(exec) => {
                self.set_role(id, ClientRole::Exec(exec.pid));
                self.execs.push(exec);
            }
            Err(error) => self.reply(id, &Reply::Failed(error)),
        }
    }

    /// Hands the exec with this key over to a client. Returns false if there is none.
    fn resume_exec(&mut self, id: u64, key: &String) -> bool {
        let ended = (self.ended_execs.iter()).find(|exec| exec.idempotency_key == *key);
        if let Some(&EndedExec { pid, code, .. }) = ended {
            self.reply(id, &started(pid));
            self.reply(id, &Reply::ExecExited { code });
            return true;
        }
        let mut running = self.execs.iter_mut();
        let Some(exec) = running.find(|exec| exec.idempotency_key.as_ref() == Some(key)) else {
            return false;
        };
        exec.client = id;
        if let Some(client) = self.clients.get_mut(&id) {
            for output in &exec.outputs {
                client.reply_with_fd(&Reply::Output, output.as_fd());
            }
        }
        let (pid, has_started) = (exec.pid, exec.progress.is_none());
        self.set_role(id, ClientRole::Exec(pid));
        if has_started {
            self.reply(id, &started(pid));
        }
        true
    }

    fn fork_exec(
        &self,
        client: u64,
        request: &ExecRequest,
        descriptors: Vec<OwnedFd>,
    ) -> Result<Exec, RuntimeError> {
        if !matches!(self.stage, Stage::Running { .. }) {
            return Err(RuntimeError::new(
                "exec",
                "",
                "the container is not running",
            ));
        }
        let streams = if request.tty {
            Streams::Terminal(request.size)
        } else {
            let pipes = <[OwnedFd; 3]>::try_from(descriptors)
                .map_err(|_| RuntimeError::new("exec", "", "three streams are required"))?;
            Streams::Pipes(pipes)
        };
        let outputs = match &streams {
            Streams::Pipes([_, stdout, stderr]) if request.idempotency_key.is_some() => {
                vec![read_end(stdout)?, read_end(stderr)?]
            }
            Streams::Pipes(_) | Streams::Terminal(_) => Vec::new(),
        };
        let container = RunningContainer {
            init: self.container.spawned.pid,
            pidfd: &self.container.spawned.pidfd,
            cgroup: &self.container.cgroup,
            confinement: &self.container.confinement,
            program: &self.container.program,
        };
        let spawned = container.fork(request, &streams)?;
        Ok(Exec {
            pid: spawned.pid,
            client,
            progress: Some(spawned.progress),
            idempotency_key: request.idempotency_key.clone(),
            outputs,
        })
    }

    pub(super) fn on_exec_progress(&mut self, pid: Pid) {
        let Some(index) = self.execs.iter().position(|exec| exec.pid == pid) else {
            return;
        };
        let Some(progress) = &self.execs[index].progress else {
            return;
        };
        let client = self.execs[index].client;
        match next_progress(progress) {
            Received::Message(SetupProgress::Terminal, Some(master)) => {
                if let Some(client) = self.clients.get_mut(&client) {
                    client.reply_with_fd(&Reply::Terminal, master.as_fd());
                }
            }
            Received::Message(SetupProgress::Failed(error), _) => {
                self.reply(client, &Reply::Failed(error));
                self.execs.remove(index);
            }
            Received::Eof => {
                self.execs[index].progress = None;
                self.reply(client, &started(pid));
            }
            Received::WouldBlock
            | Received::Message(SetupProgress::Terminal | SetupProgress::Ready { .. }, _) => {}
        }
    }

    /// Signals this connection's exec, and all processes in its process group.
    pub(super) fn signal_exec(&mut self, id: u64, signal: i32) {
        let running = self.execs.iter().find(|exec| exec.client == id);
        if let (Some(exec), Ok(signal)) = (running, Signal::try_from(signal)) {
            // The exec is a child that has not been reaped, so its pid was not reused.
            let _ = killpg(exec.pid, signal);
        }
    }

    pub(super) fn on_exec_ended(&mut self, pid: Pid, code: i32) {
        // Up to two messages may be unread: the terminal, and the end of the setup.
        for _ in 0..2 {
            self.on_exec_progress(pid);
        }
        if let Some(index) = self.execs.iter().position(|exec| exec.pid == pid) {
            let exec = self.execs.remove(index);
            self.reply(exec.client, &Reply::ExecExited { code });
            if let Some(idempotency_key) = exec.idempotency_key {
                self.ended_execs.push_front(EndedExec {
                    idempotency_key,
                    pid,
                    code,
                });
                self.ended_execs.truncate(MAX_ENDED_EXECS);
            }
        }
    }
}

fn started(pid: Pid) -> Reply {
    let pid = pid.as_raw() as u32;
    Reply::ExecStarted { pid }
}

/// Opens the read end of a pipe, given its write end. See proc_pid_fd(5).
fn read_end(pipe: &OwnedFd) -> Result<OwnedFd, RuntimeError> {
    let path = format!("/proc/self/fd/{}", pipe.as_raw_fd());
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    open(path.as_str(), flags, Mode::empty()).context("open", &path)
}
