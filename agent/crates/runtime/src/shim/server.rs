//! The shim's event loop, and its last steps after the container has exited.
//!
//! ```text
//! Preparing ──Ready──► Waiting ──Start──► Starting ──connection closed──► Running ──► exited
//!     └────────────────────┴───── Failed ─────┴──────────────────────────────────────▲
//! ```

mod execs;

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::MsgFlags;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use wharfie_model::fencing::LEASE_EXPIRED;
use wharfie_model::reason::ReasonCode;
use wharfie_model::run::Exit;
use wharfie_model::time::Timestamp;
use wharfie_sys::clock::wall_time;
use wharfie_sys::durable::Durability;

use self::execs::{EndedExec, Exec};
use super::Container;
use super::client::{Client, ClientRole, accept};
use super::streams::OutputRead;
use super::would_block;
use crate::kernel;
use crate::protocol;
use crate::protocol::{
    CHUNK_BYTES, CreateRequest, Packet, Reply, Request, SetupProgress, StreamTag,
};
use crate::record;
use crate::record::ExitRecord;
use crate::runtime_error::RuntimeError;

// After the container has exited, the shim waits this long for an attached client that is not
// reading, then exits. That client misses `OutputEnd`, and so knows that its output is incomplete.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

/// Idle time after which the shim frees the memory it allocated for heavy output.
const QUIET_PERIOD_MS: u16 = 1000;
/// The time between two checks of a lease. It is part of the margin that the leader adds.
const LEASE_CHECK_MS: u16 = 200;

#[derive(Debug)]
enum Stage {
    /// The process has not reached the gate. A client may already have requested the start.
    Preparing {
        start: Option<u64>,
    },
    Waiting,
    /// The gate is open. The client gets a reply once the program is running.
    Starting {
        client: u64,
    },
    Running {
        at: Timestamp,
    },
    Failed(RuntimeError),
}

pub(super) struct Server {
    container: Container,
    request: CreateRequest,
    stage: Stage,
    clients: BTreeMap<u64, Client>,
    next_client: u64,
    execs: Vec<Exec>,
    ended_execs: VecDeque<EndedExec>,
    lease_checked_at: Instant,
    has_lost_lease: bool,
}

/// An event source of the loop.
#[derive(Clone, Copy, Debug)]
enum EventSource {
    Signals,
    Listener,
    Progress,
    Output(usize),
    Input,
    Client(u64),
    Exec(Pid),
}

impl Server {
    pub(super) fn new(container: Container, request: CreateRequest, control: OwnedFd) -> Self {
        // The connection that created the container also watches it.
        let first = Client::new(control, ClientRole::Watching);
        Self {
            container,
            request,
            stage: Stage::Preparing { start: None },
            clients: BTreeMap::from([(0, first)]),
            next_client: 1,
            execs: Vec::new(),
            ended_execs: VecDeque::new(),
            lease_checked_at: Instant::now(),
            has_lost_lease: false,
        }
    }

    /// Runs until the container has exited, and leaves only its exit record.
    pub(super) fn run(mut self) {
        loop {
            let ready = self.wait();
            if ready.is_empty() && self.container.streams.is_busy() {
                self.container.streams.release_memory();
            }
            for (source, events) in ready {
                match source {
                    EventSource::Signals => {
                        if let Some(code) = self.reap() {
                            return self.finish_run(code);
                        }
                    }
                    EventSource::Listener => self.accept(),
                    EventSource::Progress => self.on_progress(),
                    EventSource::Output(index) => {
                        self.forward_output(index);
                    }
                    EventSource::Input => self.container.streams.flush_input(),
                    EventSource::Client(id) => self.serve(id, events),
                    EventSource::Exec(pid) => self.on_exec_progress(pid),
                }
            }
            self.remove_closed_clients();
            if self.lease_checked_at.elapsed().as_millis() >= LEASE_CHECK_MS.into() {
                self.enforce_lease();
            }
        }
    }

    /// Kills the container if its lease has expired.
    fn enforce_lease(&mut self) {
        self.lease_checked_at = Instant::now();
        self.has_lost_lease |=
            (self.request.lease.as_ref()).is_some_and(|it| it.remaining().is_none());
        if self.has_lost_lease {
            // The signal comes first, because killing a v1 cgroup waits for a freeze. The next check retries both.
            let _ = kill(self.container.spawned.pid, Signal::SIGKILL);
            let _ = self.container.cgroup.kill();
        }
    }

    /// Waits until a source is ready. Returns no sources if a burst of output ended a while ago.
    /// Outputs are listed in reverse order, so that removing a closed output does not change the
    /// index of the next.
    fn wait(&self) -> Vec<(EventSource, PollFlags)> {
        let mut sources = Vec::new();
        let mut polled = Vec::new();
        let mut add = |source: EventSource, fd, events: PollFlags| {
            sources.push(source);
            polled.push(PollFd::new(fd, events));
        };
        let read = PollFlags::POLLIN;
        add(EventSource::Signals, self.container.signals.as_fd(), read);
        add(EventSource::Listener, self.container.listener.as_fd(), read);
        if !matches!(self.stage, Stage::Running { .. } | Stage::Failed(_)) {
            add(
                EventSource::Progress,
                self.container.spawned.progress.as_fd(),
                read,
            );
        }
        if !self.clients.values().any(Client::is_backlogged) {
            let outputs: Vec<_> = self.container.streams.sources().enumerate().collect();
            for (index, fd) in outputs.into_iter().rev() {
                add(EventSource::Output(index), fd, read);
            }
        }
        if let Some(fd) = self.container.streams.blocked_input() {
            add(EventSource::Input, fd, PollFlags::POLLOUT);
        }
        for exec in &self.execs {
            if let Some(progress) = &exec.progress {
                add(EventSource::Exec(exec.pid), progress.as_fd(), read);
            }
        }
        for (id, client) in &self.clients {
            let mut events = PollFlags::empty();
            if client.role != ClientRole::Attached || self.container.streams.accepts_input() {
                events |= PollFlags::POLLIN;
            }
            if client.has_queued() {
                events |= PollFlags::POLLOUT;
            }
            add(EventSource::Client(*id), client.as_fd(), events);
        }
        let timeout = if self.request.lease.is_some() {
            PollTimeout::from(LEASE_CHECK_MS)
        } else if self.container.streams.is_busy() {
            PollTimeout::from(QUIET_PERIOD_MS)
        } else {
            PollTimeout::NONE
        };
        if poll(&mut polled, timeout).is_err() {
            return Vec::new();
        }
        sources
            .into_iter()
            .zip(polled)
            .filter_map(|(source, polled)| Some((source, polled.revents()?)))
            .filter(|(_, events)| !events.is_empty())
            .collect()
    }

    fn accept(&mut self) {
        if let Some(client) = accept(&self.container.listener) {
            self.clients.insert(self.next_client, client);
            self.next_client += 1;
        }
    }

    /// Removes the clients that have closed their connection.
    fn remove_closed_clients(&mut self) {
        let mut attached_left = false;
        self.clients.retain(|_, client| {
            attached_left |= client.closed && client.role == ClientRole::Attached;
            !client.closed
        });
        if attached_left {
            self.container.streams.input_client_done();
        }
    }

    fn reply(&mut self, client: u64, reply: &Reply) {
        if let Some(client) = self.clients.get_mut(&client) {
            client.reply(reply);
        }
    }

    /// Handles a message from the container's first process, before it executes its program.
    fn on_progress(&mut self) {
        match next_progress(&self.container.spawned.progress) {
            Received::WouldBlock => {}
            Received::Message(SetupProgress::Terminal, Some(master)) => {
                // On failure the terminal is closed, and the hangup terminates the container's
                // process.
                let _ = self.container.streams.set_terminal(master);
            }
            Received::Message(SetupProgress::Terminal, None) => {}
            Received::Message(SetupProgress::Ready { warnings }, _) => {
                self.container.state.warnings.extend(warnings);
                let before = std::mem::replace(&mut self.stage, Stage::Waiting);
                if let Stage::Preparing {
                    start: Some(client),
                } = before
                {
                    self.open_gate(client);
                }
            }
            Received::Message(SetupProgress::Failed(error), _) => self.fail(error),
            Received::Eof => self.on_program_started(),
        }
    }

    fn open_gate(&mut self, client: u64) {
        self.enforce_lease();
        let opened = nix::unistd::write(&self.container.spawned.progress, b"g");
        match opened {
            Ok(_) => self.stage = Stage::Starting { client },
            Err(errno) => self.fail(RuntimeError::program("gate", errno, None)),
        }
    }

    /// Handles the progress connection closing without an error, either by execve or because the
    /// process was killed.
    fn on_program_started(&mut self) {
        let Stage::Starting { client } = self.stage else {
            // Killed before its program was executed; SIGCHLD follows.
            let error = RuntimeError::new(
                "start container",
                "",
                "it was killed before its program ran",
            );
            return self.fail(error);
        };
        let at = wall_time();
        self.stage = Stage::Running { at };
        self.container.state.started_at = Some(at);
        self.write_state();
        self.reply(client, &Reply::Started { at });
        kernel::release_memory();
    }

    /// Writes the state record. Errors are ignored, because the record only helps later agents,
    /// which can request it again.
    fn write_state(&self) {
        let _ = record::write(
            &self.request.exec_directory,
            record::STATE,
            &self.container.state,
            Durability::Atomic,
        );
    }

    fn fail(&mut self, error: RuntimeError) {
        let before = std::mem::replace(&mut self.stage, Stage::Failed(error.clone()));
        if let Stage::Starting { client }
        | Stage::Preparing {
            start: Some(client),
        } = before
        {
            self.reply(client, &Reply::Failed(error));
        }
    }

    /// Reads from one output and sends the data to the attached clients. Returns whether there was
    /// any data.
    fn forward_output(&mut self, index: usize) -> bool {
        let OutputRead::Data(tag, data) = self.container.streams.read(index) else {
            return false;
        };
        for client in self.clients.values_mut() {
            if client.role == ClientRole::Attached {
                for part in data.chunks(CHUNK_BYTES) {
                    client.send([&[tag.byte()], part].concat());
                }
            }
        }
        true
    }

    fn serve(&mut self, id: u64, events: PollFlags) {
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        if events.contains(PollFlags::POLLOUT) {
            client.flush();
        }
        if !events.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
            return;
        }
        let role = client.role;
        let Some(packet) = client.receive() else {
            return;
        };
        if role == ClientRole::Attached {
            return self.receive_input(&packet.bytes);
        }
        match packet.parse() {
            Ok(request) => self.answer(id, request, packet),
            Err(_) => {
                if let Some(client) = self.clients.get_mut(&id) {
                    client.closed = true;
                }
            }
        }
    }

    fn receive_input(&mut self, packet: &[u8]) {
        let Some((tag, bytes)) = packet.split_first() else {
            return;
        };
        match StreamTag::of(*tag) {
            Some(StreamTag::Stdin) => self.container.streams.write_input(bytes),
            Some(StreamTag::StdinEnd) => self.container.streams.input_client_done(),
            Some(StreamTag::Stdout | StreamTag::Stderr | StreamTag::OutputEnd) | None => {}
        }
    }

    fn answer(&mut self, id: u64, request: Request, packet: Packet) {
        let reply = match request {
            Request::Start => return self.start(id),
            Request::Exec(request) => return self.exec(id, &request, packet.descriptors),
            Request::Watch => {
                // A new agent reads the record after this request, so rewrite it in case it is
                // corrupt.
                self.write_state();
                self.set_role(id, ClientRole::Watching)
            }
            Request::Attach => return self.attach(id),
            Request::Resize { rows, columns } => {
                match self.container.streams.resize(rows, columns) {
                    Ok(()) => Reply::Done,
                    Err(error) => Reply::Failed(error),
                }
            }
            Request::Signal { signal } => return self.signal_exec(id, signal),
            Request::Create(_) => Reply::Failed(RuntimeError::new(
                "create container",
                "",
                "it has already been created",
            )),
        };
        self.reply(id, &reply);
    }

    fn set_role(&mut self, id: u64, role: ClientRole) -> Reply {
        if let Some(client) = self.clients.get_mut(&id) {
            client.role = role;
        }
        Reply::Done
    }

    fn attach(&mut self, id: u64) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.role = ClientRole::Attached;
            client.reply(&Reply::Done);
        }
    }

    fn start(&mut self, id: u64) {
        let reply = match &mut self.stage {
            Stage::Preparing { start } => {
                *start = Some(id);
                return;
            }
            Stage::Waiting => return self.open_gate(id),
            Stage::Running { at } => Reply::Started { at: *at },
            Stage::Failed(error) => Reply::Failed(error.clone()),
            Stage::Starting { .. } => Reply::Failed(RuntimeError::new(
                "start container",
                "",
                "it is already being started",
            )),
        };
        self.reply(id, &reply);
    }

    /// Reaps all children that have exited. Returns the exit code if the container's first process is among them.
    fn reap(&mut self) -> Option<i32> {
        while let Ok(Some(_)) = self.container.signals.read_signal() {}
        let mut exit_code = None;
        loop {
            let (pid, code) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                Ok(WaitStatus::Exited(pid, code)) => (pid, code),
                Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, 128 + signal as i32),
                Ok(WaitStatus::StillAlive) | Err(_) => return exit_code,
                Ok(_) => continue,
            };
            if pid == self.container.spawned.pid {
                exit_code = Some(code);
            } else {
                self.on_exec_ended(pid, code);
            }
        }
    }

    fn finish_run(mut self, code: i32) {
        // Unread messages from the first process determine whether its program ran.
        for _ in 0..3 {
            if !matches!(self.stage, Stage::Running { .. } | Stage::Failed(_)) {
                self.on_progress();
            }
        }
        // If this fails, the removal of the cgroup tries again.
        let _ = self.container.cgroup.kill();
        for index in (0..self.container.streams.sources().count()).rev() {
            while self.forward_output(index) {}
        }
        let oom_killed = match self.container.cgroup.oom_kills() {
            Ok(kills) => kills > 0,
            Err(error) => {
                let cause = RuntimeError::from(error).message();
                let warning =
                    format!("cannot tell whether the container ran out of memory: {cause}");
                self.container.streams.log_warning(&warning);
                false
            }
        };
        self.container.streams.finish_log();
        // If this fails, the agent removes the cgroup together with the container.
        let has_removed_cgroup = self.container.cgroup.remove().is_ok();
        self.reap();
        let record = ExitRecord {
            task: self.request.task.clone(),
            exit: self.exit(code, oom_killed),
            has_removed_cgroup,
        };
        let written = record::write(
            &self.request.directory,
            record::EXIT,
            &record,
            self.request.durability,
        );
        let exec_directory = &self.request.exec_directory;
        let _ = record::delete(exec_directory, record::SOCKET);
        if written.is_ok() {
            let _ = record::delete(exec_directory, record::STATE);
        }
        for client in self.clients.values_mut() {
            match client.role {
                ClientRole::Watching => client.reply(&Reply::Ended(record.exit.clone())),
                ClientRole::Attached => client.send(vec![StreamTag::OutputEnd.byte()]),
                ClientRole::Requests | ClientRole::Exec(_) => {}
            }
        }
        self.drain_clients();
    }

    fn exit(&self, code: i32, oom_killed: bool) -> Exit {
        let (code, started_at, error) = match &self.stage {
            Stage::Running { at } => (code, Some(*at), None),
            Stage::Failed(error) => (error.exit_code(), None, Some(error)),
            Stage::Preparing { .. } | Stage::Waiting | Stage::Starting { .. } => (code, None, None),
        };
        let (error, error_code) = match error {
            _ if self.has_lost_lease => (
                Some(LEASE_EXPIRED.to_owned()),
                Some(ReasonCode::LeaseExpired),
            ),
            Some(error) => (Some(error.message()), error.reason_code()),
            None => (None, None),
        };
        Exit {
            code,
            oom_killed,
            started_at,
            finished_at: wall_time(),
            error,
            error_code,
        }
    }

    /// Waits until all clients have received their queued messages; gives up after [`DRAIN_TIMEOUT`] without progress.
    fn drain_clients(&mut self) {
        let mut last_progress = Instant::now();
        let mut last_queued = usize::MAX;
        loop {
            self.clients.retain(|_, client| {
                client.flush();
                client.has_queued()
            });
            let queued = self.clients.values().map(Client::queued_bytes).sum();
            if queued < last_queued {
                (last_queued, last_progress) = (queued, Instant::now());
            }
            if self.clients.is_empty() || last_progress.elapsed() > DRAIN_TIMEOUT {
                return;
            }
            let mut polled: Vec<PollFd<'_>> = self
                .clients
                .values()
                .map(|client| PollFd::new(client.as_fd(), PollFlags::POLLOUT))
                .collect();
            let _ = poll(&mut polled, PollTimeout::from(100_u8));
        }
    }
}

/// The result of reading a progress connection.
enum Received {
    Message(SetupProgress, Option<OwnedFd>),
    Eof,
    WouldBlock,
}

fn next_progress(progress: &OwnedFd) -> Received {
    match protocol::receive(progress, MsgFlags::MSG_DONTWAIT) {
        Ok(None) => Received::Eof,
        Ok(Some(mut packet)) => match packet.parse() {
            Ok(message) => Received::Message(message, packet.descriptors.pop()),
            Err(_) => Received::WouldBlock,
        },
        Err(errno) if would_block(errno) => Received::WouldBlock,
        Err(_) => Received::Eof,
    }
}
