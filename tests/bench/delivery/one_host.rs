//! Compares wharfie on one host with dockerd and Docker Compose.

use std::fmt::Write as _;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::thread::sleep;

use crate::results::{Results, time};
use crate::support::cluster::{Cluster, secs};
use crate::support::docker::{self, Dockerd};
use crate::support::{Host, Ran, binary, eventually, finish, image};
use crate::{cluster, releases};

const NGINX: &str = "services:
  web:
    image: nginx:1.22
    command: [sh, -c, \"echo 'server { listen 80; access_log off; return 200; }' >/etc/nginx/conf.d/default.conf; exec nginx -g 'daemon off;'\"]
    ports: ['8080:80']";

/// A host whose engine has busybox.
struct Engine<'a> {
    name: &'static str,
    cluster: &'a Cluster,
    /// `None` if the host runs wharfie.
    dockerd: Option<Dockerd<&'a Host>>,
}

impl Engine<'_> {
    fn host(&self) -> &Host {
        self.cluster.host(0)
    }

    fn compose(&self, text: &str, words: &str) -> Ran {
        let mut command = match &self.dockerd {
            Some(dockerd) => {
                // Docker Compose needs a working directory that is in the host's mount namespace.
                let mut command = dockerd.command("env");
                command.args(["--chdir=/", &docker::compose().expect("Docker Compose")]);
                command
            }
            None => self.host().command(binary()),
        };
        command.arg("-f").arg(self.host().project("app", text));
        finish(command.args(words.split(' ')), words).succeeds()
    }

    fn import(&self, name: &str, tag: &str) {
        let archive = image(name).display().to_string();
        match &self.dockerd {
            Some(dockerd) => drop(dockerd.docker(&["import", &archive, tag]).succeeds()),
            None => self.host().import(name, tag, &[]),
        }
    }

    /// Sums the PSS of the engine's processes, without those in containers. Source: proc_pid_smaps(5).
    fn megabytes_in_memory(&self) -> f64 {
        let rollup = |pid| fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok();
        let rollups = String::from_iter(self.host().processes().into_iter().filter_map(rollup));
        let sizes = rollups.lines().filter_map(|line| line.strip_prefix("Pss:"));
        sizes.map(|size| first_number(size) * 1024.0 / 1e6).sum()
    }
}

fn with_each_engine(mut measure: impl FnMut(&Engine<'_>)) {
    for (name, program) in releases() {
        let cluster = &cluster(&program, 0);
        measure(&Engine {
            name,
            cluster,
            dockerd: None,
        });
    }
    let cluster = &Cluster::hosts(1);
    let dockerd = Some(Dockerd::on(cluster.host(0)));
    measure(&Engine {
        name: "Docker",
        cluster,
        dockerd,
    });
}

/// Imports an image, and measures its size on disk.
pub(crate) fn import(_: &Path, results: &mut Results) {
    with_each_engine(|engine| {
        let seconds = time(|| engine.import("postgres", "postgres:15"));
        results.add("import, s", engine.name, seconds);
        let store = engine.dockerd.as_ref().map_or("data/images", |_| "docker");
        let megabytes = engine.host().disk_usage(store) as f64 / 1e6;
        results.add("disk after the import, MB", engine.name, megabytes);
    });
}

/// Changes a variable of one service.
pub(crate) fn variable(_: &Path, results: &mut Results) {
    with_each_engine(|engine| {
        for (row, more) in [
            (
                "health check",
                "healthcheck: {test: wget -qO- 127.0.0.1/hostname}",
            ),
            ("no health check", ""),
            ("idle connection", ""),
        ] {
            let file = |version: u32| {
                format!(
                    "services: {{web: {{image: 'busybox:1.35', init: true, command: httpd -f -h /etc, \
                     ports: ['8080:80'], environment: [V={version}], {more}}}}}"
                )
            };
            engine.compose(&file(1), "up -d");
            sleep(secs(1));
            let _idle = (row == "idle connection")
                .then(|| (engine.host()).inside(|| TcpStream::connect("127.0.0.1:8080").unwrap()));
            let seconds = time(|| engine.compose(&file(2), "up -d"));
            results.add(
                &format!("a variable changes, {row}, s"),
                engine.name,
                seconds,
            );
            engine.compose(&file(2), "down");
        }
    });
}

/// Runs 50 services that only sleep, and removes them.
pub(crate) fn stack(_: &Path, results: &mut Results) {
    let mut file = String::from("services:\n");
    for number in 1..=50 {
        let service = "image: 'busybox:1.35', command: sleep 9999, stop_signal: SIGKILL";
        let _ = writeln!(file, "  s{number}: {{{service}}}");
    }
    with_each_engine(|engine| {
        engine.compose(&file, "up -d");
        // Allocators release memory after a while.
        sleep(secs(12));
        let megabytes = engine.megabytes_in_memory();
        results.add("PSS with 50 containers, MB", engine.name, megabytes);
        let seconds = time(|| engine.compose(&file, "down"));
        results.add("`down` of 50 services, s", engine.name, seconds);
    });
}

/// Sends each request on a new connection from another host to nginx's published port.
pub(crate) fn connections(_: &Path, results: &mut Results) {
    with_each_engine(|engine| {
        engine.import("nginx", "nginx:1.22");
        engine.compose(NGINX, "up -d");
        let (client, url) = (
            engine.cluster.switch(),
            format!("http://{}:8080/", engine.cluster.address(0)),
        );
        eventually("nginx answers", || client.get(&url));
        let load = format!("wrk -t1 -c16 -d4s -H 'Connection: close' {url}");
        let text = client
            .shell(&load)
            .succeeds()
            .never_says("Socket errors")
            .stdout;
        let rate = first_number(text.split_once("Requests/sec:").unwrap().1);
        results.add("new connections per second", engine.name, rate);
        engine.compose(NGINX, "down");
    });
}

fn first_number(text: &str) -> f64 {
    text.split_whitespace().next().unwrap().parse().unwrap()
}
