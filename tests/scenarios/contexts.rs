//! Tests commands from a laptop that reaches its nodes through a real sshd, and shares no directory
//! with them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::support::cluster::Cluster;
use crate::support::storage::Server;
use crate::support::{Host, Ran, binary, client_binary, eventually};

/// Runs in the laptop's directory. Only the laptop sees `work`.
const LAPTOP: &str = r#"
mkdir .ssh work
mount -t tmpfs work work
mkdir work/app
ssh-keygen -q -t ed25519 -N '' -f key
cat >ssh_config <<CONFIG
IdentityFile $PWD/key
UserKnownHostsFile $PWD/known_hosts
StrictHostKeyChecking accept-new
BatchMode yes
LogLevel ERROR
RequestTTY force
CONFIG
mount --bind ssh_config /etc/ssh/ssh_config
"#;

/// Runs in a mount namespace of its own, with a server's directory, the laptop's, and the program.
/// The limits of sshd are its defaults.
const SSHD: &str = r#"
cd "$1"
mount -t tmpfs -o mode=755 run /run
mkdir -p /run/sshd bin
ln -sf "$3" bin/wharfie
echo 'root:*:19000::::::' >shadow
mount --bind shadow /etc/shadow
[ -e host-key ] || ssh-keygen -q -t ed25519 -N '' -f host-key
exec /usr/sbin/sshd -D -f /dev/null -h "$PWD/host-key" -E "$PWD/sshd.log" -o PidFile=none \
    -o "AuthorizedKeysFile=$2/key.pub" -o StrictModes=no \
    -o "SetEnv=HOME=$PWD PATH=$PWD/bin:/usr/bin:/bin WHARFIE_HOST=unix://$PWD/run/wharfie.sock"
"#;

const STACK: &str = r#"
x-wharfie: {context: prod}
services:
  web:
    build: .
    init: true
    command: sh -c 'echo started; exec sleep 1000000'
    volumes: ['./conf:/conf:ro', '../outside:/outside:ro']
    secrets: [password]
    develop: {watch: [{path: ./src, action: sync, target: /src, initial_sync: true}]}
secrets:
  password: {file: ./password}
"#;

pub(crate) struct Laptop<'a> {
    host: &'a Host,
    _servers: Vec<Server>,
}

impl<'a> Laptop<'a> {
    /// Starts sshd on every node, and creates the context `prod` with all of them.
    pub(crate) fn of(cluster: &'a Cluster) -> Self {
        let host = cluster.switch();
        let home = host.path("").display().to_string();
        host.run("sh", &["-euc", &format!("cd {home}\n{LAPTOP}")])
            .succeeds();
        let start = |index| {
            let server = cluster.host(index);
            fs::write(server.path("sshd.sh"), SSHD).unwrap();
            let directory = server.path("").display().to_string();
            let script = format!("sh -eu {directory}/sshd.sh {directory} {home} {}", binary());
            Server::start(server, &format!("unshare --mount {script}"))
        };
        let laptop = Self {
            host,
            _servers: (0..cluster.count()).map(start).collect(),
        };
        let mut create = "wharfie context create prod".to_owned();
        for index in 0..cluster.count() {
            let address = cluster.address(index);
            eventually("sshd listens", || {
                let ran = laptop.run(&format!("ssh -T root@{address} :"));
                (ran.code == 0).then_some(()).ok_or(ran.to_string())
            });
            create += &format!(" --host ssh://root@{address}");
        }
        laptop.run(&create).succeeds();
        laptop
    }

    /// Runs a shell command in the directory of the project `app`.
    pub(crate) fn run(&self, line: &str) -> Ran {
        let home = self.host.path("");
        let (home, programs) = (home.display(), Path::new(binary()).parent().unwrap());
        self.host.shell(&format!(
            "unset WHARFIE_HOST; export PATH={}:$PATH WHARFIE_EXEC_ROOT={home}/run WHARFIE_DATA_ROOT={home}/data; \
             cd {home}/work/app && {line}",
            programs.display()
        ))
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        let directory = format!("mkdir -p $(dirname {name})");
        self.run(&format!("{directory} && cat >{name} <<'END'\n{text}\nEND"))
            .succeeds();
    }
}

impl Drop for Laptop<'_> {
    /// Ends the shared logins, which outlive their commands.
    fn drop(&mut self) {
        self.run("for socket in ~/.ssh/wharfie-*; do ssh -S $socket -O exit any; done");
    }
}

#[test]
fn a_project_is_built_run_and_watched_from_afar() {
    let cluster = Cluster::of(1, 0);
    let laptop = Laptop::of(&cluster);
    laptop.write("compose.yaml", STACK);
    laptop.write("Dockerfile", "FROM busybox:1.35\nCOPY built /");
    for name in [
        "built",
        "conf/mounted",
        "password",
        "src/synced",
        "../outside/beside",
    ] {
        laptop.write(name, name);
    }
    let said = "Using context prod (ssh://root@10.77.0.1)";
    laptop.run("wharfie up -d").succeeds().says(said);
    let read = laptop
        .run("wharfie exec -T web cat /built /conf/mounted /outside/beside /run/secrets/password");
    assert_eq!(
        read.succeeds().stdout,
        "built\nconf/mounted\n../outside/beside\npassword\n"
    );
    laptop.run("wharfie logs").says("started").never_says(said);

    laptop.write("conf/mounted", "changed");
    laptop.run("wharfie up -d").succeeds();
    let copied = laptop.run(
        "wharfie cp password web:/tmp/in && wharfie cp web:/tmp/in out && cat out \
         && wharfie run --rm -T web cat /conf/mounted",
    );
    assert_eq!(copied.succeeds().stdout, "password\nchanged\n");

    let watched = "wharfie watch --no-up >../watch.log 2>&1 & trap 'kill $!' EXIT
        for try in $(seq 100); do grep -q 'Watch enabled' ../watch.log && break; sleep 0.2; done
        echo edited >src/synced
        for try in $(seq 100); do wharfie exec -T web cat /src/synced | grep edited && exit; sleep 0.2; done
        cat ../watch.log; exit 1";
    laptop.run(&format!("{{ {watched}; }}")).succeeds();

    let browsed = "wharfie -c prod ui --port 8099 >../ui.log & trap 'kill $!' EXIT
        for try in $(seq 100); do grep -q token= ../ui.log && break; sleep 0.2; done
        curl -fsS -H \"Authorization: Bearer $(sed s/.*token=// ../ui.log)\" http://127.0.0.1:8099/ui";
    laptop.run(&format!("{{ {browsed}; }}")).succeeds();
    let of_client = format!(
        "{{ {} -c prod ui --port 8098 >../link & trap 'kill $!' EXIT
        for try in $(seq 100); do grep -q token= ../link && break; sleep 0.2; done
        sed 's/.*token=\\(.*\\)/{{\"token\": \"\\1\"}}/' ../link | curl -fsS -d @- http://127.0.0.1:8098/ui/session; }}",
        client_binary()
    );
    laptop.run(&of_client).succeeds().says("page");

    // Each log is a session of its own, and sshd allows ten in one login.
    laptop.run("wharfie scale web=12").succeeds();
    let followed = "wharfie logs -f >../logs & trap 'kill $!' EXIT
        for try in $(seq 200); do [ $(sort -u ../logs | wc -l) = 12 ] && break; sleep 0.2; done
        cat ../logs";
    let logs = laptop.run(&format!("{{ touch ../logs; {followed}; }}"));
    let containers = BTreeSet::from_iter(logs.stdout.lines());
    assert_eq!(containers.len(), 12, "{logs}");
    assert_eq!(logs.stderr, "");
    let log = fs::read_to_string(cluster.host(0).path("sshd.log")).unwrap();
    assert!(!log.contains("no more sessions"), "{log}");

    laptop.run("wharfie -p app down -t0").succeeds().says(said);
    let left = cluster.host(0).wharfie("container ls -aq");
    assert_eq!(left.succeeds().stdout, "");
}

#[test]
fn a_context_fails_over_to_the_next_manager() {
    let mut cluster = Cluster::without_images(3, 0);
    cluster.kill(0);
    let laptop = Laptop::of(&cluster);
    laptop.run("wharfie context use prod").succeeds();
    eventually("the others have a leader", || {
        let leader = cluster.leader_seen_by(1).filter(|leader| *leader != 0);
        leader.ok_or_else(|| "they have none".to_owned())
    });
    laptop
        .run("echo 1 | wharfie secret create first")
        .succeeds()
        .says("warning: ssh://root@10.77.0.1 is not available")
        .says("Using context prod (ssh://root@10.77.0.2)");
    let again = laptop.run("wharfie secret ls -q").succeeds();
    assert_eq!(again.never_says("warning").stdout, "first\n");
    laptop
        .run("wharfie leave --force")
        .fails_with(1)
        .says("`leave` acts on one node");
}

#[test]
fn each_failure_of_ssh_has_its_own_error() {
    let cluster = Cluster::nodes(1);
    let laptop = Laptop::of(&cluster);
    let fails = |host: &str, error: &str| {
        let line = format!("wharfie -H ssh://{host} ls");
        laptop.run(&line).fails_with(1).says(error)
    };
    fails("root@10.77.0.1:23", "ssh could not log in").says("Connection refused");
    fails(
        "nobody@10.77.0.1",
        "Check that `ssh nobody@10.77.0.1` works",
    )
    .says("Permission denied");

    let program = cluster.host(0).path("bin/wharfie");
    fs::remove_file(&program).unwrap();
    fails("root@10.77.0.1", "the host has no `wharfie` in its PATH");
    let replace = |script: &str| {
        fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
        let line = format!("chmod +x {}", program.display());
        cluster.host(0).shell(&line).succeeds();
    };
    replace("echo no access >&2; exit 3");
    fails("root@10.77.0.1", "has failed with exit status: 3").says("no access");
    replace(&format!("echo Welcome; exec {} \"$@\"", binary()));
    fails("root@10.77.0.1", "the host's shell printed something");
}
