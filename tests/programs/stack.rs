//! The stack of a cell: `stacks/common.yaml`, the program's file, and a generated file with the
//! replicas, placement, storage and version.
//!
//! The service `server` is the one that the operations apply to. `client` makes the requests,
//! through `proxy` if the program has one. Those two always run on the manager.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::judge::{self, Request};
use crate::lab::Lab;
use crate::plan::{Plan, Storage};
use crate::programs::Replicas;
use crate::support::{Ran, binary, finish, root};
use crate::table::Hosts;

pub(crate) struct Stack<'a> {
    plan: &'a Plan,
    /// The project's name. It is unique, because a cluster remembers addresses and paths by name.
    name: String,
    /// The project's directory on each host.
    directory: PathBuf,
    /// Where the test finds the manager's copy of that directory.
    files: PathBuf,
}

/// A running container of the stack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Container {
    pub(crate) name: String,
    pub(crate) host: usize,
    /// Whether it is healthy, or has no health check.
    pub(crate) is_ready: bool,
    pub(crate) version: Option<u32>,
}

impl<'a> Stack<'a> {
    /// Creates the project's directories, which are empty on every host.
    pub(crate) fn new(lab: &Lab, plan: &'a Plan, seed: u64) -> Self {
        let name = format!("s{seed}");
        for host in 0..lab.cluster.count() {
            for folder in ["journal", "share", "data", "data-1", "data-2", "data-3"] {
                let path = lab.srv_of(host).join(&name).join(folder);
                fs::create_dir_all(&path).unwrap();
                fs::set_permissions(&path, fs::Permissions::from_mode(0o777)).unwrap();
            }
        }
        let files = lab.srv_of(0).join(&name);
        fs::write(files.join("journal/requests"), "").unwrap();
        Self {
            plan,
            directory: lab.srv().join(&name),
            files,
            name,
        }
    }

    /// Writes the generated file, for the next `up`.
    pub(crate) fn define(&self, version: u32) {
        let cell = &self.plan.cell;
        let mut server = json!({
            "environment": {"VERSION": version.to_string()},
            "labels": {"version": version.to_string()},
            "deploy": {"replicas": cell.replicas},
        });
        // Otherwise, the operations on its node would hit the client too.
        let is_alone = cell.replicas == 1 || self.replicas_are(Replicas::SharedFiles);
        if cell.hosts == Hosts::Several && is_alone && !self.replicas_are(Replicas::OneMount) {
            server["deploy"]["placement"] = json!({"constraints": ["node.role == worker"]});
        }
        let mut volumes = json!({});
        if let Some((storage, store)) = self.plan.storage.zip(cell.program.store()) {
            let target = store.medium.directory().unwrap();
            let data = self.data("{{.Task.Slot}}");
            server["volumes"] = json!([match storage {
                Storage::NamedVolume => format!("data:{target}"),
                Storage::AnonymousVolume => target.to_owned(),
                Storage::BindMount => format!("{}/{data}:{target}", self.directory.display()),
            }]);
            if storage == Storage::NamedVolume {
                volumes["data"] = json!({"name": format!("{}_{data}", self.name)});
            }
        }
        let file = json!({"services": {"server": server}, "volumes": volumes});
        fs::write(self.files.join("cell.yaml"), file.to_string()).unwrap();
    }

    /// Runs `wharfie` on the manager with the stack's files.
    pub(crate) fn wharfie(&self, lab: &Lab, words: &str) -> Ran {
        let stacks = root().join("tests/programs/stacks");
        let files = [
            stacks.join("common.yaml"),
            stacks.join(format!("{}.yaml", self.plan.cell.program.name)),
            self.directory.join("cell.yaml"),
        ];
        let mut command = lab.manager().command(binary());
        command.args(["-p", &self.name]);
        for file in files {
            command.arg("-f").arg(file);
        }
        command
            .args(words.split_whitespace())
            .env("DIRECTORY", &self.directory)
            .env("REPLICAS", self.plan.cell.replicas.to_string())
            .env("SHARDS", self.shards().to_string());
        finish(&mut command, &format!("wharfie {words}"))
    }

    /// Returns the number of replicas that the client addresses one by one.
    pub(crate) fn shards(&self) -> usize {
        if self.replicas_are(Replicas::Shards) || self.replicas_are(Replicas::Members) {
            self.plan.cell.replicas
        } else {
            1
        }
    }

    /// Returns the name of the volume that has a slot's data.
    pub(crate) fn volume(&self, slot: usize) -> String {
        format!("{}_{}", self.name, self.data(&slot.to_string()))
    }

    pub(crate) fn journal(&self) -> Vec<Request> {
        let bytes = fs::read(self.files.join("journal/requests")).unwrap();
        judge::parse(&String::from_utf8_lossy(&bytes))
    }

    /// Returns the running containers of the stack, ordered by name.
    pub(crate) fn containers(&self, lab: &Lab) -> Result<Vec<Container>, String> {
        let list = format!("-p {} ps --status running --format json", self.name);
        let ran = succeeded(lab.manager().wharfie(&list))?;
        let mut containers: Vec<Container> = ran.stdout.lines().map(Container::parse).collect();
        containers.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(containers)
    }

    /// Asks the program, through its own client, which keys each slot has.
    pub(crate) fn keys(&self, lab: &Lab) -> Result<BTreeSet<(usize, usize)>, String> {
        let read = (lab.manager()).exec(&self.name, "client", "sh /client.sh read");
        let pair = |line: &str| {
            let (slot, key) = line.split_once(' ')?;
            Some((slot.parse().ok()?, key.trim().parse().ok()?))
        };
        Ok(succeeded(read)?.stdout.lines().filter_map(pair).collect())
    }

    fn replicas_are(&self, replicas: Replicas) -> bool {
        (self.plan.cell.program.store()).is_some_and(|store| store.replicas == replicas)
    }

    /// Returns the name of the directory or volume with a slot's data.
    fn data(&self, slot: &str) -> String {
        match self.shards() {
            1 => "data".to_owned(),
            _ => format!("data-{slot}"),
        }
    }
}

impl Container {
    /// Returns the slot, if this is a replica of the server.
    pub(crate) fn slot(&self) -> Option<usize> {
        self.name.split_once("-server-")?.1.parse().ok()
    }

    pub(crate) fn parse(line: &str) -> Self {
        let fields: Value = serde_json::from_str(line).unwrap();
        let field = |name: &str| fields[name].as_str().unwrap_or_default();
        let mut labels = field("Labels").split(',');
        Self {
            name: field("Name").to_owned(),
            host: field("Node").trim_start_matches("node").parse().unwrap(),
            is_ready: matches!(field("Health"), "" | "healthy"),
            version: labels.find_map(|label| label.strip_prefix("version=")?.parse().ok()),
        }
    }
}

/// Turns a command that failed into a fault.
pub(crate) fn succeeded(ran: Ran) -> Result<Ran, String> {
    match ran.code {
        0 => Ok(ran),
        _ => Err(ran.to_string()),
    }
}
