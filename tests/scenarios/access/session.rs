//! What a compromised worker can learn and change through its session with the leader.
//!
//! The test stops the worker's node, and speaks the protocol itself with the worker's key.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, ChildStdout, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use wharfie_sys::formats::Program;

use super::confidential::{join_secrets, key, search, words};
use super::site::{MANAGER, Site, WORKER, output};
use super::table::{Outcome, Table, row};
use crate::support::eventually;

/// The flag of the last chunk of a frame. Its other flag is the lane.
const LAST: u8 = 2;

pub(super) enum Probe {
    /// Opens a session with this first frame, which is the named variant of `FromNode`.
    Open(&'static str, fn(&Site) -> Value),
    /// Looks for these values in the assignment.
    Receive(fn(&Site) -> Vec<String>),
    /// Like `Receive`, after the manager has become the only ingress node.
    ReceiveWithoutIngress(fn(&Site) -> Vec<String>),
    /// Reports on the worker's own task.
    ReportOwn,
    /// Sends this field of a `Report`, and looks whether anything on the manager's node is affected.
    Report(&'static str, fn(&Site) -> Value),
}

#[rustfmt::skip]
pub(super) fn table() -> Table<(), Probe> {
    use Probe::{Open, Receive, ReceiveWithoutIngress, Report, ReportOwn};
    Table {
        subject: "Action",
        actors: vec![("Worker", ())],
        rows: vec![
            row("Open its own session", "yes", Open("Hello", |site| hello(site, WORKER))),
            row("Open the session of another node", "no", Open("Hello", |site| hello(site, MANAGER))),
            row("Send a heartbeat without a session", "no", Open("Heartbeat", |_| json!("heartbeat"))),
            row("Send a report without a session", "no", Open("Report", |_| report("tasks", json!([])))),
            row("Receive the secrets of its own tasks", "yes", Receive(|_| words("canary-own-task"))),
            row("Affect a service by reporting load that it was not asked for", "no", Report("load", |_| {
                json!({ "sequence": 1, "services": { "web": { "requests": [[1, { "total": 9, "errors": 9 }]] } } })
            })),
            row("Receive the TLS keys of domains, as an ingress node", "yes", Receive(|site| key(site, "app/key.pem"))),
            row("Receive the secrets of other tasks", "no", Receive(|_| words("canary-secret-1 canary-secret-2"))),
            row("Receive the configs of other tasks", "no", Receive(|_| words("canary-config-1 canary-config-2"))),
            row("Receive the definitions of other tasks", "no", Receive(|_| words("canary-variable"))),
            row("Receive the join tokens", "no", Receive(join_secrets)),
            row("Receive the unlock key", "no", Receive(|site| vec![output(site.manager(), "cluster unlock-key -q")])),
            row("Set the status of its own task", "yes", ReportOwn),
            row("Set the status of another node's task", "no", Report("tasks", |site| {
                json!([[task(site, "web"), status("failed", "forged")]])
            })),
            row("Count restarts of another node's task", "no", Report("offline_restarts", |site| {
                json!([{ "task": task(site, "web"), "tally": { "restarts": 7, "failures": 7 } }])
            })),
            row("Report a failed stop of another node's task", "no", Report("stop_problems", |site| {
                json!([[task(site, "web"), { "hook_failed": { "reason": "forged" } }]])
            })),
            row("Declare another node's container removed", "no", Report("removed_containers", |site| {
                json!([site.get("/containers/app-web-1/json")["Id"]])
            })),
            row("Declare another node's volume removed", "no", Report("removed_volumes", |_| json!(["app_data"]))),
            row("Claim another node's volume", "no", Report("volumes", |_| {
                json!([{ "name": "app_data", "driver": "local", "driver_opts": {}, "labels": {}, "external": false }])
            })),
            row("Claim a newer copy of that volume", "no", Report("abandoned_volumes", |_| json!({ "app_data": 1 }))),
            row("Claim the bind mounts of a stack", "no", Report("former_paths", |_| {
                json!([{ "stack": "app", "path": "/data", "used_since": 1 }])
            })),
            row("Claim to be using another node's volume", "no", Report("data_in_use", |_| {
                json!([{ "volume": { "name": "app_data" } }])
            })),
            row("Affect another node by reporting its inventory", "no", Report("inventory_epoch", |_| json!(1))),
            row("Mark another node as down", "no", Report("unreachable_peers", |_| json!(["10.77.0.1"]))),
            row("Affect another node by reporting its health", "no", Report("health", |_| {
                json!({ "problems": {}, "sent_at": 1 })
            })),
            row("Affect another node by confirming an assignment", "no", Report("balancers_applied", |_| {
                json!([0, u32::MAX])
            })),
            row("Receive the TLS keys of domains, if it is not an ingress node", "no",
                ReceiveWithoutIngress(|site| key(site, "app/key.pem"))),
        ],
    }
}

pub(super) fn check(site: &mut Site) -> Vec<String> {
    site.cluster.kill(WORKER);
    let site = &*site;
    let mut session = None;
    let open = || eventually("the worker gets its session", || Connection::open(site));
    table().check(|(), probe| match probe {
        Probe::Open(_, frame) => {
            let mut connection = Connection::new(site);
            connection.send(&frame(site));
            let answer = connection.receive().unwrap_or_default();
            Outcome::of(answer.starts_with(r#"{"welcome""#), answer)
        }
        Probe::Receive(values) => {
            search(&session.get_or_insert_with(open).assignment, &values(site))
        }
        Probe::ReceiveWithoutIngress(values) => {
            output(site.manager(), "node update --label-add edge=true node0");
            output(site.manager(), "cluster update --ingress-nodes edge=true");
            search(&session.insert(open()).assignment, &values(site))
        }
        Probe::ReportOwn => {
            session.get_or_insert_with(open).report_own_task(site);
            Outcome::Allowed(String::new())
        }
        Probe::Report(field, value) => {
            let session = session.get_or_insert_with(open);
            let before = view_of_manager(site);
            session.send(&report(field, value(site)));
            // Reports are applied in order, and an invalid one ends the session.
            session.report_own_task(site);
            let after = view_of_manager(site);
            Outcome::of(before != after, format!("{before} became {after}"))
        }
    })
}

/// A connection to the leader's `/peer/session`, through openssl-s_client(1).
struct Connection {
    process: Child,
    output: BufReader<ChildStdout>,
    assignment: String,
    reports: usize,
}

impl Connection {
    fn new(site: &Site) -> Self {
        let identity = site.identity(WORKER);
        let mut command = site.cluster.host(WORKER).command("openssl");
        command.args(["s_client", "-quiet", "-connect", "10.77.0.1:2377"]);
        command.args(["-cert", &identity, "-key", &identity]);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.stderr(Stdio::null()).spawn().unwrap();
        let request = format!(
            "GET /peer/session HTTP/1.1\r\nHost: node\r\nConnection: Upgrade\r\nUpgrade: wharfie\r\n\
             wharfie-program: {}\r\n\r\n",
            Program::own()
        );
        let input = process.stdin.as_mut().unwrap();
        input.write_all(request.as_bytes()).unwrap();
        let mut output = BufReader::new(process.stdout.take().unwrap());
        let lines = (&mut output).lines().map(Result::unwrap);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let connection = Self {
            process,
            output,
            assignment: String::new(),
            reports: 0,
        };
        assert!(head.concat().starts_with("HTTP/1.1 101"), "{head:?}");
        connection
    }

    /// Opens the worker's session, and waits for its assignment.
    fn open(site: &Site) -> Result<Self, String> {
        let mut connection = Self::new(site);
        connection.send(&hello(site, WORKER));
        while !connection.assignment.starts_with(r#"{"assign""#) {
            connection.assignment = connection.receive().ok_or(connection.assignment.clone())?;
        }
        Ok(connection)
    }

    fn send(&mut self, frame: &Value) {
        let text = frame.to_string();
        let length = u32::try_from(text.len()).unwrap().to_be_bytes();
        let chunk = [&length[..], &[LAST], text.as_bytes()].concat();
        let input = self.process.stdin.as_mut().unwrap();
        input.write_all(&chunk).unwrap();
    }

    /// Returns the next frame, or `None` if the leader has closed the connection.
    fn receive(&mut self) -> Option<String> {
        let mut lanes = [Vec::new(), Vec::new()];
        loop {
            let mut header = [0; 5];
            self.output.read_exact(&mut header).ok()?;
            let [length @ .., flags] = header;
            let mut chunk = (&mut self.output).take(u32::from_be_bytes(length).into());
            let lane = &mut lanes[usize::from(flags & !LAST)];
            chunk.read_to_end(lane).ok()?;
            if flags & LAST != 0 {
                return String::from_utf8(std::mem::take(lane)).ok();
            }
        }
    }

    /// Reports a new status for the worker's task, and waits until the manager shows it.
    fn report_own_task(&mut self, site: &Site) {
        self.reports += 1;
        let (task, pid) = (task(site, "remote"), self.reports);
        let mut status = status("running", "started");
        status["pid"] = json!(pid);
        self.send(&report("tasks", json!([[task, status]])));
        eventually("the manager accepts the report", || {
            let shown = site.get(&format!("/tasks/{task}"))["Status"].take();
            let is_new = shown["ContainerStatus"]["PID"] == pid;
            is_new.then_some(()).ok_or(shown.to_string())
        });
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // timeout(1) forwards the signal.
        let _ = kill(
            Pid::from_raw(self.process.id().cast_signed()),
            Signal::SIGTERM,
        );
        let _ = self.process.wait();
    }
}

fn hello(site: &Site, node: usize) -> Value {
    let description = json!({ "hostname": site.cluster.name(node) });
    let node = site.node_id(node);
    json!({ "hello": { "node": node, "description": description, "epoch": 0, "generation": 0 } })
}

fn report(field: &str, value: Value) -> Value {
    let mut report = json!({ "tasks": [], "removed_containers": [], "removed_volumes": [] });
    report[field] = value;
    json!({ "report": report })
}

fn status(state: &str, reason: &str) -> Value {
    json!({ "state": state, "at": 1, "reason": reason, "oom_killed": false, "ports": {} })
}

/// Returns the ID of a service's running task.
fn task(site: &Site, service: &str) -> String {
    let filters = json!({ "service": [format!("app_{service}")], "desired-state": ["running"] });
    let tasks = site.get(&format!("/tasks?filters={filters}"));
    let id = tasks[0]["ID"].as_str();
    id.unwrap_or_else(|| panic!("{service}: {tasks}"))
        .to_owned()
}

/// Describes the manager's node, and the service `web` with its volume.
fn view_of_manager(site: &Site) -> Value {
    let container = site.get("/containers/app-web-1/json");
    let node = site.get("/nodes/node0");
    let why = site.get("/x/stacks/app/why/web");
    json!([
        container["Id"],
        container["State"],
        container["RestartCount"],
        node["Status"],
        node["Spec"],
        site.get("/volumes/app_data"),
        why["nodes"][0],
        why["phase"],
        // A copy that a worker claims to have is offered to the user, on a line before this one.
        why["data"].as_array().unwrap().last(),
    ])
}
