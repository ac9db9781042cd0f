//! Runs a container by one of the routes, and observes it.

use std::fs;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::generate::Case;
use super::ports::{Listeners, neighbor_of};
use crate::engine::Engine;
use crate::probe::{self, Facts};
use crate::support::docker::{self, Dockerd};
use crate::support::{Host, PATIENCE, binary, finish, image};

const NAME: &str = "subject";

/// What this suite observes in addition to [`probe::SCRIPT`].
const MORE_FACTS: &str = r#"
echo "arguments:$# $*"
case $$ in 1) echo process:first;; *) echo process:other;; esac
stat -c 'file %n:%F %a %u %g %t %T' . /data /data/* /volume /volume/* /mnt /tmp /run /dev/shm \
    /dev/other /etc/hosts /etc/hostname /etc/resolv.conf 2>/dev/null
[ -e /dev/other ] && { true >/dev/other && echo device:writable; } 2>/dev/null
echo probe:end
"#;

/// The files of both images, and those that containers mount from the host.
const FILES: &str = "
mkdir -p host/directory/sub root/data/sub root/volume
echo A=file >host/variables; echo FROM_FILE=1 >>host/variables; echo 203.0.113.9 mounted >host/hosts
cd root; tar -xf $1; mv ../probe .; chmod 755 probe; ln -s data link
echo app:x:1000:1001::/home/app:/bin/sh >>etc/passwd
printf 'app:x:1001:\nstaff:x:50:\nextra:x:60:app,root\n' >>etc/group
touch data/file volume/file; chown -R 1000:50 data volume; chmod 2775 data; chmod 751 volume
tar -cf ../image.tar .";

const IMAGES: [(&str, &[&str]); 2] = [
    ("plain", &[r#"CMD ["/probe"]"#]),
    (
        "configured",
        &[
            r#"ENTRYPOINT ["/probe", "entrypoint"]"#,
            r#"CMD ["command"]"#,
            "ENV FROM_IMAGE=image PATH=/usr/bin",
            "USER app",
            "WORKDIR /volume",
            "VOLUME /volume",
            "EXPOSE 81",
        ],
    ),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// `docker run` with dockerd.
    Dockerd,
    /// `docker run` with wharfie's socket.
    Api,
    /// `wharfie container run`.
    CommandLine,
    /// `wharfie up`.
    File,
}

pub(super) struct Lab {
    node: Host,
    dockerd: Dockerd,
    /// The neighbors of the node and of dockerd.
    neighbors: [Host; 2],
}

/// The facts about a container, or the reason why it did not start.
pub(super) type Observed = Result<Facts, String>;

impl Lab {
    pub(super) fn start() -> Self {
        let (mut node, dockerd) = (Host::bare(), Dockerd::start());
        let neighbors = [&node, &dockerd.host].map(|host| {
            host.resolv_conf("nameserver 203.0.113.1\nsearch host.test\noptions attempts:1\n");
            neighbor_of(host)
        });
        node.start_agent();
        let lab = Self {
            node,
            dockerd,
            neighbors,
        };
        lab.create_files();
        for route in [Route::Dockerd, Route::Api] {
            lab.create_images_and_networks(route);
        }
        lab
    }

    pub(super) fn observe(&self, case: &Case, route: Route) -> Observed {
        let engine = self.engine(route);
        let observed = self.start_container(case, route).and_then(|()| {
            let mut facts = wait_for_probe(&engine)?;
            let executed = execute_probe(&engine)?.0.into_iter();
            (facts.0).extend(executed.map(|(name, value)| (format!("exec {name}"), value)));
            if case.has("-p ") {
                facts.0.extend(self.survey_ports(route)?.0);
            }
            Ok(facts)
        });
        if route == Route::File {
            self.node.wharfie("-p case down -v -t 0");
        }
        // Each of these exists only in some cases.
        let _ = engine.remove(NAME);
        let _ = engine.send("DELETE /volumes/named", b"");
        let _ = fs::remove_dir_all(self.node.path("host/missing"));
        observed
    }

    fn start_container(&self, case: &Case, route: Route) -> Result<(), String> {
        let directory = self.node.path("host").display().to_string();
        let mut command = match route {
            Route::Dockerd => self.dockerd.command(&docker::client()),
            Route::Api => self.node.command(&docker::client()),
            Route::CommandLine | Route::File => self.node.command(binary()),
        };
        if route == Route::File {
            let file = self
                .node
                .project("case", &case.compose_file(NAME, &directory));
            command.arg("-f").arg(file).args(["up", "-d"]);
        } else {
            command.args(["-H", &self.address(route), "container", "run", "-d"]);
            command.args(["--name", NAME]);
            command.args(case.arguments(&directory));
        }
        command
            .envs(docker::SHORT_LIVED)
            .env("FROM_CLIENT", "client")
            .env_remove("DOCKER_HOST");
        let ran = finish(&mut command, "the client");
        match ran.code {
            0 => Ok(()),
            _ => Err(ran.stderr),
        }
    }

    fn survey_ports(&self, route: Route) -> Observed {
        let inspected = self
            .engine(route)
            .get(&format!("/containers/{NAME}/json"))?;
        let ports = inspected["NetworkSettings"]["Ports"].as_object();
        let reported: Vec<u16> = (ports.into_iter().flat_map(|ports| ports.values()))
            .filter_map(Value::as_array)
            .flatten()
            .filter_map(|binding| binding["HostPort"].as_str()?.parse().ok())
            .collect();
        let machines = match route {
            Route::Dockerd => [&self.dockerd.host, &self.neighbors[1]],
            Route::Api | Route::CommandLine | Route::File => [&self.node, &self.neighbors[0]],
        };
        let listeners = Listeners::in_container(inspected["State"]["Pid"].as_u64().unwrap());
        Ok(listeners.survey(machines, &reported))
    }

    fn address(&self, route: Route) -> String {
        match route {
            Route::Dockerd => self.dockerd.socket(),
            Route::Api | Route::CommandLine | Route::File => self.node.socket(),
        }
    }

    fn engine(&self, route: Route) -> Engine {
        Engine::at(&self.address(route))
    }

    fn create_files(&self) {
        let script = probe::SCRIPT.replace("echo probe:end\n", MORE_FACTS);
        let program = format!("#!/bin/sh{script}[ \"$1\" = once ] || exec sleep 600\n");
        fs::write(self.node.path("probe"), program).unwrap();
        let script = format!("cd {}{FILES}", self.node.path("").display());
        let busybox = image("busybox").display().to_string();
        (self.node.run("sh", &["-ec", &script, "sh", &busybox])).succeeds();
    }

    fn create_images_and_networks(&self, route: Route) {
        let (address, archive) = (self.address(route), self.node.path("image.tar"));
        for (name, changes) in IMAGES {
            let mut import = self.node.command(&docker::client());
            import.args(["-H", &address, "import"]);
            import.args(changes.iter().flat_map(|change| ["--change", change]));
            finish(import.arg(&archive).arg(name), "docker import").succeeds();
        }
        let subnets = json!({"Config": [{"Subnet": "fd00:1::/64"}]});
        let dual = json!({"Name": "dual", "EnableIPv6": true, "IPAM": subnets});
        for network in [json!({"Name": "four"}), dual] {
            let body = network.to_string();
            (self
                .engine(route)
                .send("POST /networks/create", body.as_bytes()))
            .unwrap();
        }
    }
}

fn wait_for_probe(engine: &Engine) -> Observed {
    let start = Instant::now();
    loop {
        let state = &engine.get(&format!("/containers/{NAME}/json"))?["State"];
        let output = engine.logs(NAME)?;
        match Facts::parse(&output) {
            Some(facts) => return Ok(facts),
            None if state["Status"] == "exited" || start.elapsed() > PATIENCE => {
                return Err(format!("the probe did not finish: {state}\n{output}"));
            }
            None => std::thread::sleep(Duration::from_millis(100)),
        }
    }
}

fn execute_probe(engine: &Engine) -> Observed {
    let output = engine.execute(NAME, &["/probe", "once"])?;
    Facts::parse(&output).ok_or(output)
}
