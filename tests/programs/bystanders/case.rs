//! Generates the bystanders and the steps of a case, and the files and commands that create them.

use std::fmt::Write as _;

use crate::support::random::Random;

const IMAGE: &str = "busybox:1.35";
const SLEEP: &str = "command: sleep 1000000, init: true";
const JOURNAL: &str = "['journal:/journal']";
const JOURNAL_AND_DATA: &str = "['journal:/journal', 'data:/data']";

/// A container that no step is aimed at.
#[derive(Clone, Copy, Debug)]
pub(super) enum Bystander {
    /// A completed service that another service has waited for.
    Migration(Ties),
    /// A running service that has the server's volumes through `volumes_from`.
    Sidecar,
    /// A standalone container that has exited with this code.
    Job(Ties, i32),
    /// A standalone container that was never started.
    Created(Ties),
    /// A running standalone container that has the data through `--volumes-from`.
    Borrower {
        has_subpath: bool,
        is_source_removed: bool,
    },
    /// A service behind a profile that was run once.
    Tool(Project),
    /// A service that the user has stopped.
    Stopped(Project),
    /// A running service in the network namespace of [`Project::owner`].
    NetworkSidecar(Project),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Project {
    /// Has the server, and goes through maintenance.
    App,
    /// Has `web` and `owner`, which are updated and rolled back.
    Front,
}

/// What connects a bystander to the server, besides the journal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ties {
    mounts_data: bool,
    shares_network: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// Runs this command, followed by the name of a file.
    Backup(&'static str),
    Restore,
    /// Moves the server's volumes to the other node.
    Move,
    /// Drains the server's node, and activates it again.
    Drain,
    Update,
    /// Deploys the next version, and rolls the whole project back.
    Rollback,
    /// Deploys a version of `web` that exits at once, and then one that works.
    FailedUpdate {
        failure_action: &'static str,
        command: &'static str,
    },
    /// Runs this command for a version of `owner` that exits at once, and is rolled back
    /// automatically. Unlike `web`, its old container does not have to stop first.
    FailedOwnerUpdate(&'static str),
    /// Backs up the cluster, and restores it on a spare host while the worker runs everything.
    ClusterRestore,
}

#[derive(Debug)]
pub(super) struct Case {
    /// The bystanders, with the names of their services or standalone containers.
    pub(super) bystanders: Vec<(String, Bystander)>,
    pub(super) steps: Vec<Step>,
    /// The replicas of `web`, the service that is updated.
    pub(super) replicas: usize,
    /// Its `update_config`. An explicit `start-first` is missing, because it may change the port.
    update_config: &'static str,
}

impl Project {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::App => "app",
            Self::Front => "front",
        }
    }

    /// Returns the service whose network namespace the sidecars share.
    pub(super) fn owner(self) -> &'static str {
        match self {
            Self::App => "server",
            Self::Front => "owner",
        }
    }

    pub(super) fn container(self, service: &str) -> String {
        format!("{}-{service}-1", self.name())
    }
}

impl Bystander {
    fn generate(may_be_standalone: bool, random: &mut Random) -> Self {
        let ties = Ties {
            mounts_data: random.happens(700),
            shares_network: random.happens(500),
        };
        match random.index(if may_be_standalone { 10 } else { 6 }) {
            0 | 1 => Self::Migration(ties),
            2 => Self::Sidecar,
            3 => Self::Tool(Project::App),
            4 => Self::Stopped(Project::App),
            5 => Self::NetworkSidecar(Project::App),
            6 => Self::Job(ties, *random.pick(&[0, 0, 3])),
            7 => Self::Created(ties),
            _ => Self::Borrower {
                has_subpath: random.happens(500),
                is_source_removed: random.happens(700),
            },
        }
    }

    /// Returns the attributes of a service that either project can have, if it is in this one.
    fn attributes(self, name: &str, project: Project) -> Option<String> {
        let volumes = match project {
            Project::App => JOURNAL_AND_DATA,
            Project::Front => JOURNAL,
        };
        let run = |script: &str| format!("command: [sh, -c, '{script}'], volumes: {volumes}");
        match self {
            Self::Tool(own) if own == project => {
                Some(format!("profiles: [tools], {}", run(&script(name, 0))))
            }
            Self::Stopped(own) if own == project => {
                let serve = format!("echo {name} >>/journal/runs; exec sleep 1000000");
                Some(format!("init: true, {}", run(&serve)))
            }
            Self::NetworkSidecar(own) if own == project => {
                let owner = project.owner();
                Some(format!("{SLEEP}, network_mode: 'service:{owner}'"))
            }
            _ => None,
        }
    }

    /// Returns the commands that create a standalone bystander, each with its exit code.
    pub(super) fn commands(self, name: &str) -> Vec<(Vec<String>, i32)> {
        let words = |line: &str| -> Vec<String> {
            let words = ["container"].into_iter().chain(line.split_whitespace());
            words.map(str::to_owned).collect()
        };
        let job = |verb: &str, ties: Ties, code: i32| {
            let mut line = format!("{verb} --name {name} -v app_journal:/journal");
            if ties.mounts_data {
                line += " -v app_data:/data";
            }
            if ties.shares_network {
                line += " --network container:app-server-1";
            }
            let mut command = words(&format!("{line} {IMAGE} sh -c"));
            command.push(script(name, code));
            vec![(command, code)]
        };
        match self {
            Self::Migration(_)
            | Self::Sidecar
            | Self::Tool(_)
            | Self::Stopped(_)
            | Self::NetworkSidecar(_) => Vec::new(),
            Self::Job(ties, code) => job("run", ties, code),
            Self::Created(ties) => job("create", ties, 0),
            Self::Borrower {
                has_subpath,
                is_source_removed,
            } => {
                let mount = if has_subpath {
                    "--mount type=volume,src=app_data,dst=/data/sub,volume-subpath=sub"
                } else {
                    "-v app_data:/data"
                };
                let source = format!("{name}-source");
                // Without a restart policy, it could be a job, and a restore would be refused.
                let borrow =
                    format!("--init --restart always --name {name} --volumes-from {source}");
                let mut lines = vec![
                    format!("run --name {source} {mount} {IMAGE} true"),
                    format!("run -d {borrow} {IMAGE} sleep 1000000"),
                ];
                if is_source_removed {
                    lines.push(format!("rm {source}"));
                }
                lines.iter().map(|line| (words(line), 0)).collect()
            }
        }
    }
}

impl Case {
    pub(super) fn generate(seed: u64) -> Self {
        const BACKUPS: [&str; 4] = [
            "volume backup app_data",
            "volume backup app_data",
            "volume backup --pause app_data",
            "cluster backup --volumes",
        ];
        let random = &mut Random::new(seed);
        // A volume that a standalone container uses cannot move.
        let moves = random.happens(300);
        let count = if moves { 3 } else { 6 };
        let in_front = [
            Bystander::Tool(Project::Front),
            Bystander::Stopped(Project::Front),
            Bystander::NetworkSidecar(Project::Front),
        ];
        let bystanders = (0..count)
            .map(|_| Bystander::generate(!moves, random))
            .chain(in_front)
            .enumerate()
            .map(|(number, bystander)| (format!("by{number}"), bystander))
            .collect();
        let command: &'static str = random.pick::<&str>(&["up -d", "up -d --wait"]);
        let failed_update = Step::FailedUpdate {
            failure_action: random.pick::<&str>(&["pause", "continue", "rollback"]),
            command,
        };
        // Every case has an update that works, because `failed_update` ends with one.
        let update = *random.pick(&[Step::Update, Step::FailedOwnerUpdate(command)]);
        let mut steps = vec![Step::Backup(random.pick::<&str>(&BACKUPS)), Step::Restore];
        let others = [Step::Drain, update, failed_update];
        for step in others.into_iter().chain(moves.then_some(Step::Move)) {
            let position = random.index(steps.len() + 1);
            steps.insert(position, step);
        }
        // A fixed position takes no random number, so each seed keeps its other steps.
        steps.push(Step::Rollback);
        // Only after a move is the data on the worker, which outlives the manager.
        steps.extend(moves.then_some(Step::ClusterRestore));
        Self {
            bystanders,
            steps,
            replicas: 1 + random.index(2),
            update_config: random.pick::<&str>(&["null", "{monitor: 1s}"]),
        }
    }

    pub(super) fn needs_spare_host(&self) -> bool {
        (self.steps.iter()).any(|step| matches!(step, Step::ClusterRestore))
    }

    /// Returns the running containers that have the data, starting with its owner.
    pub(super) fn readers(&self) -> Vec<String> {
        let mut readers = vec!["app-server-1".to_owned()];
        for (name, bystander) in &self.bystanders {
            match bystander {
                Bystander::Sidecar => readers.push(format!("app-{name}-1")),
                Bystander::Borrower { .. } => readers.push(name.clone()),
                Bystander::Migration(_)
                | Bystander::Job(..)
                | Bystander::Created(_)
                | Bystander::Tool(_)
                | Bystander::Stopped(_)
                | Bystander::NetworkSidecar(_) => {}
            }
        }
        readers
    }

    /// Returns the Compose file of the project `app`. It is deployed as a whole only once, because
    /// a later `up` may rerun a migration.
    pub(super) fn app(&self) -> String {
        let mut file = "volumes:\n  data:\n  journal:\nservices:\n".to_owned();
        let mut add = |name: &str, attributes: &str| {
            let _ = writeln!(file, "  {name}: {{image: {IMAGE}, {attributes}}}");
        };
        add("server", &format!("{SLEEP}, volumes: {JOURNAL_AND_DATA}"));
        for (name, bystander) in &self.bystanders {
            match bystander {
                Bystander::Migration(ties) => {
                    let volumes = if ties.mounts_data {
                        JOURNAL_AND_DATA
                    } else {
                        JOURNAL
                    };
                    let script = script(name, 0);
                    let mut job = format!("command: [sh, -c, '{script}'], volumes: {volumes}");
                    if ties.shares_network {
                        job += ", network_mode: 'service:server'";
                    }
                    add(name, &job);
                    let waits = format!("{name}: {{condition: service_completed_successfully}}");
                    let dependent = format!("{SLEEP}, depends_on: {{{waits}}}");
                    add(&format!("after-{name}"), &dependent);
                }
                Bystander::Sidecar => add(name, &format!("{SLEEP}, volumes_from: [server]")),
                Bystander::Job(..)
                | Bystander::Created(_)
                | Bystander::Borrower { .. }
                | Bystander::Tool(_)
                | Bystander::Stopped(_)
                | Bystander::NetworkSidecar(_) => {}
            }
        }
        file + &self.services(Project::App)
    }

    /// Returns the Compose file of the project `front`, in which `web` responds with its version.
    /// An `up` must name its services, because it would otherwise start the stopped one.
    pub(super) fn front(&self, version: usize) -> String {
        let serve =
            format!("mkdir -p /www && echo {version} >/www/index.html && exec httpd -f -h /www");
        let web = format!("update_config: {}", self.update_config);
        let sleep = format!("echo {version} && exec sleep 1000000");
        let owner = "update_config: {order: start-first, monitor: 1s}";
        self.front_with((&serve, &web), (&sleep, owner))
    }

    /// Returns a version of `front` in which every container of `web` and `owner` fails.
    pub(super) fn broken_front(&self, failure_action: &str) -> String {
        // The long period keeps a busy machine from noticing the failure too late.
        let deploy = |order: &str| {
            let config = format!("order: {order}, monitor: 20s, failure_action: {failure_action}");
            format!("update_config: {{{config}}}, rollback_config: {{monitor: 1s}}")
        };
        let (web, owner) = (deploy("stop-first"), deploy("start-first"));
        self.front_with(("exit 7", &web), ("exit 7", &owner))
    }

    /// Takes the script and the `deploy` attributes of each service.
    fn front_with(&self, web: (&str, &str), owner: (&str, &str)) -> String {
        let ((web_script, web_deploy), (owner_script, owner_deploy)) = (web, owner);
        let (replicas, bystanders) = (self.replicas, self.services(Project::Front));
        format!(
            "volumes:
  journal: {{external: true, name: app_journal}}
services:
  web:
    image: {IMAGE}
    init: true
    command: [sh, -c, '{web_script}']
    ports: ['8080-8082:80']
    deploy: {{replicas: {replicas}, {web_deploy}}}
  owner:
    image: {IMAGE}
    init: true
    command: [sh, -c, '{owner_script}']
    deploy: {{{owner_deploy}}}
{bystanders}"
        )
    }

    /// Returns the lines for the tools, stopped services and network sidecars of a project.
    fn services(&self, project: Project) -> String {
        let mut lines = String::new();
        for (name, bystander) in &self.bystanders {
            if let Some(attributes) = bystander.attributes(name, project) {
                let _ = writeln!(lines, "  {name}: {{image: {IMAGE}, {attributes}}}");
            }
        }
        lines
    }
}

/// Returns the Compose file of the project `batch`, whose job never ends.
pub(super) fn batch() -> String {
    format!("services:\n  job: {{image: {IMAGE}, {SLEEP}, deploy: {{mode: replicated-job}}}}\n")
}

/// Returns a shell script that adds a line to the journal each time it runs.
fn script(name: &str, code: i32) -> String {
    format!("echo {name} >>/journal/runs; exit {code}")
}
