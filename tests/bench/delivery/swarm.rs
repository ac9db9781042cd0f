//! Docker Swarm on the hosts of a test cluster, with Debian's registry next to its manager.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::cluster::Cluster;
use crate::support::docker::Dockerd;
use crate::support::{Host, Ran, eventually};

const REGISTRY: &str = "10.77.0.1:5000";

pub(crate) struct Swarm<'a> {
    /// The first one is the manager.
    daemons: Vec<Dockerd<&'a Host>>,
    registry: Child,
}

impl<'a> Swarm<'a> {
    /// Starts a swarm whose nodes all have busybox. The cluster must run no nodes of its own.
    pub(crate) fn start(cluster: &'a Cluster) -> Self {
        let hosts = (0..cluster.count()).map(|index| cluster.host(index));
        let swarm = Self {
            daemons: hosts.map(Dockerd::on).collect(),
            registry: start_registry(cluster.host(0)),
        };
        let address = cluster.address(0);
        swarm.docker(&format!("swarm init --advertise-addr {address}"));
        let token = swarm.docker("swarm join-token -q worker").stdout;
        for worker in &swarm.daemons[1..] {
            let join = ["swarm", "join", "--token", token.trim(), &address];
            worker.docker(&join).succeeds();
        }
        swarm
    }

    pub(crate) fn build(&self, context: &Path) {
        self.docker(&format!(
            "build -q -t {REGISTRY}/app:1 {}",
            context.display()
        ));
    }

    /// Pushes the image, and waits until each node runs it.
    pub(crate) fn deploy(&self) {
        let image = format!("{REGISTRY}/app:1");
        self.docker(&format!("push -q {image}"));
        if !self.docker("service ls -q").stdout.is_empty() {
            self.docker(&format!("service update -q --image {image} web"));
            return;
        }
        // The client would otherwise watch the finished service for five more seconds. Replicas
        // could gather on one node in an update, and the others would receive nothing.
        let create = "service create -q --name web --init --mode global --health-interval 1s \
                      --update-order start-first --update-monitor 1ms --health-cmd";
        let mut create = Vec::from_iter(create.split_whitespace());
        create.extend(["wget -qO- 127.0.0.1/hostname", &image]);
        create.extend(["httpd", "-f", "-h", "/etc"]);
        self.daemons[0].docker(&create).succeeds();
    }

    fn docker(&self, words: &str) -> Ran {
        let words = Vec::from_iter(words.split_whitespace());
        self.daemons[0].docker(&words).succeeds()
    }
}

impl Drop for Swarm<'_> {
    fn drop(&mut self) {
        // Otherwise, the manager would replace the containers that each daemon removes at its end.
        for daemon in self.daemons.iter().rev() {
            daemon.docker(&["swarm", "leave", "--force"]);
        }
        let _ = kill(
            Pid::from_raw(self.registry.id().cast_signed()),
            Signal::SIGTERM,
        );
        let _ = self.registry.wait();
    }
}

fn start_registry(host: &Host) -> Child {
    let (config, storage) = (host.path("registry.yml"), host.path("registry"));
    let text = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: '{REGISTRY}'}}",
        storage.display()
    );
    fs::write(&config, text).unwrap();
    let mut command = host.command("docker-registry");
    command.arg("serve").arg(config);
    let process = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    eventually("the registry answers", || {
        host.get(&format!("http://{REGISTRY}/v2/"))
    });
    process.unwrap()
}
