//! Deploys from Git: webhooks and polls, failed commits, drift, credentials, hostile repositories and a change of leader.

use std::fs;
use std::process::{Child, Stdio};
use std::time::Instant;

use crate::support::cluster::Cluster;
use crate::support::{Host, Ran, binary, eventually, root};

const SECRET: &str = "0123456789abcdef0123";

const STACK: &str = "
x-wharfie: {context: of-a-developer}
services:
  web:
    build: .
    init: true
    command: httpd -f -p 80 -h /www
    stop_grace_period: 1s
    volumes: ['./motd:/motd:ro']
";

/// A repository on a host, and a server for it.
pub(crate) struct Origin<'a> {
    host: &'a Host,
    server: Child,
}

impl<'a> Origin<'a> {
    /// Serves the repository as `git://ADDRESS/app.git`.
    pub(crate) fn on(host: &'a Host) -> Self {
        let daemon = "$(git --exec-path)/git-daemon --export-all --base-path=served";
        Self::served_by(host, daemon, 9418)
    }

    fn served_by(host: &'a Host, program: &str, port: u16) -> Self {
        let home = host.path("").display().to_string();
        let create = "git init -q --bare -b main served/app.git && git init -q -b main pusher";
        host.shell(&format!("cd {home} && {create}")).succeeds();
        let mut command = host.command("sh");
        command.args(["-c", &format!("cd {home} && exec {program}")]);
        let server = command.stderr(Stdio::null()).spawn().unwrap();
        eventually("the server listens", || {
            let sockets = host.shell("ss -ltn").stdout;
            let is_open = sockets.contains(&format!(":{port} "));
            is_open.then_some(()).ok_or(sockets)
        });
        Self { host, server }
    }

    pub(crate) fn shell(&self, line: &str) -> Ran {
        let work = self.host.path("pusher").display().to_string();
        self.host.shell(&format!("cd {work} && {line}")).succeeds()
    }

    /// Pushes a commit with these files, and returns its abbreviated ID.
    pub(crate) fn push(&self, files: &[(&str, &str)]) -> String {
        for (name, text) in files {
            fs::write(self.host.path("pusher").join(name), text).unwrap();
        }
        let push = "git add -A && git -c user.name=A -c user.email=a@example.com commit -q --allow-empty -m change \
                    && git push -q ../served/app.git HEAD && git -C ../served/app.git update-server-info \
                    && git rev-parse --short=12 HEAD";
        self.shell(push).stdout.trim().to_owned()
    }

    pub(crate) fn push_version(&self, version: &str) -> String {
        let dockerfile = "FROM busybox:1.35\nCOPY index.html /www/\n";
        self.push(&[
            ("compose.yaml", STACK),
            ("Dockerfile", dockerfile),
            ("motd", "hello"),
            ("index.html", version),
        ])
    }
}

impl Drop for Origin<'_> {
    fn drop(&mut self) {
        // timeout(1) forwards the signal.
        let pid = nix::unistd::Pid::from_raw(self.server.id().cast_signed());
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        let _ = self.server.wait();
    }
}

#[track_caller]
fn eventually_says(host: &Host, words: &str, text: &str) {
    eventually(text, || {
        let ran = host.wharfie(words);
        ran.stdout
            .contains(text)
            .then_some(())
            .ok_or(ran.to_string())
    });
}

/// Returns a command that sends a webhook as GitHub does, and prints the status.
fn webhook(secret: &str) -> String {
    format!(
        "curl -s -o /dev/null -w '%{{http_code}}' -d '{{}}' http://127.0.0.1:8080/x/sources/app/webhook \
         -H \"X-Hub-Signature-256: sha256=$(printf '{{}}' | openssl dgst -sha256 -hmac {secret} -r | cut -c1-64)\""
    )
}

/// `ssh` runs in the sandbox of `git`, where it must still get a source's key and store the server's.
#[test]
fn a_source_is_read_over_ssh() {
    let host = Host::new();
    let home = host.path("").display().to_string();
    host.shell(&format!(
        "cd {home} && mount -t tmpfs run /run && mkdir /run/sshd && echo 'root:*:::::::' >shadow \
         && mount --bind shadow /etc/shadow && for key in key host-key; do ssh-keygen -q -t ed25519 -N '' -f $key; done"
    ))
    .succeeds();
    let sshd = format!(
        "/usr/sbin/sshd -D -f /dev/null -h {home}/host-key -o AuthorizedKeysFile={home}/key.pub -o StrictModes=no -o PidFile=none"
    );
    let origin = Origin::served_by(&host, &sshd, 22);
    let commit = origin.push_version("one");
    let url = format!(
        "ssh://root@127.0.0.1{}",
        host.path("served/app.git").display()
    );
    let add = format!("source add app {url} --allow image=busybox --ssh-key-file {home}/key");
    host.wharfie(&add).succeeds().says(&commit);
    host.exec("app", "web", "cat /www/index.html").says("one");
    host.wharfie("source rm app").succeeds();
    host.wharfie("-p app down").succeeds();
}

#[test]
fn a_push_goes_live_through_a_webhook_and_a_failed_commit_is_tried_once() {
    let mut host = Host::bare();
    fs::write(host.path("agent.yaml"), "ui: {address: '127.0.0.1:8080'}\n").unwrap();
    let settings = host.path("agent.yaml").display().to_string();
    host.options = vec!["--config-file".to_owned(), settings];
    host.start_agent();
    host.import("busybox", "busybox:1.35", &["--change", r#"CMD ["sh"]"#]);
    let origin = Origin::on(&host);
    let first = origin.push_version("one");
    fs::write(host.path("secret"), SECRET).unwrap();
    let secret = host.path("secret").display().to_string();
    let add = format!(
        "source add app git://127.0.0.1/app.git --allow image=busybox --interval 0 --webhook-secret-file {secret}"
    );
    let typo = host.wharfie(&format!("{add} --ref mian"));
    typo.fails_with(1).says("no branch or tag `mian`");
    let added = host.wharfie(&add).succeeds();
    added.says(&first).never_says("tcp://");
    host.exec("app", "web", "cat /motd").says("hello");

    host.shell(&webhook("another")).says("401");
    let hook = format!("#!/bin/sh\n{}\n", webhook(SECRET));
    fs::write(host.path("served/app.git/hooks/post-receive"), hook).unwrap();
    origin.shell("chmod +x ../served/app.git/hooks/post-receive");
    let pushed = Instant::now();
    let second = origin.push_version("two");
    let page = "-p app exec -T web wget -qO- 127.0.0.1";
    eventually_says(&host, page, "two");
    eprintln!("live after {:?}", pushed.elapsed());
    eventually_says(&host, "source ls", &format!("{second}   deployed"));
    let history = host.wharfie("-p app rollout history");
    history.says(&format!("source app (commit {second})"));

    // The files of a fresh checkout have new times, in whole seconds.
    std::thread::sleep(std::time::Duration::from_secs(1));
    let same = origin.push(&[("README", "no service uses this")]);
    eventually_says(&host, "source ls", &format!("{same}   deployed"));
    host.wharfie("-p app rollout history").never_says(&same);

    let broken = origin.push(&[("Dockerfile", "FROM busybox:1.35\nRUN echo oops && false\n")]);
    eventually_says(&host, "source ls", &format!("{broken} failed"));
    host.wharfie("source logs app").says("oops");
    host.wharfie("alert ls").says("Source app cannot deploy");
    let last = || {
        let listed = host.wharfie("source ls --format json").stdout;
        let source: serde_json::Value = serde_json::from_str(&listed).unwrap();
        let status = &source["status"];
        (status["answered"] == status["requested"])
            .then(|| status["last"].clone())
            .ok_or(listed)
    };
    let failure = eventually("the commit has failed", last);
    host.shell(&webhook(SECRET)).says("204");
    assert_eq!(eventually("the webhook is handled", last), failure);
    host.wharfie(page).says("two");
    let events = "curl -s --max-time 1 --unix-socket run/wharfie.sock 'http://node/events?since=1'";
    let events = host.shell(&format!(
        "cd {} && {events} | grep '\"fail\"'",
        host.path("").display()
    ));
    events.says(&broken).says(r#""Type":"source""#);

    // A paused source ignores a push. `sync` deploys it, and undoes a change by hand.
    host.wharfie("source pause app").succeeds();
    let third = origin.push_version("three");
    host.wharfie("-p app stop").succeeds();
    let listed = host.wharfie("source ls").never_says(&third);
    listed.says("drifted: service web was stopped");
    host.wharfie("source sync app").succeeds().says(&third);
    host.wharfie("source ls")
        .says("paused")
        .never_says("drifted");
    origin.shell(&format!("git push -qf ../served/app.git {second}:main"));
    host.wharfie("source sync app").succeeds().says(&second);
    host.wharfie("source logs app").says("is older than commit");
    host.wharfie("source rm app").succeeds();
    host.wharfie(page).says("two");
    host.wharfie("-p app down").succeeds();
}

#[test]
fn a_repository_reaches_neither_the_manager_nor_more_than_a_token() {
    let host = Host::new();
    fs::write(host.path("httpd.conf"), "/:x-access-token:hush\n").unwrap();
    let httpd = "busybox httpd -f -p 127.0.0.1:8000 -c $PWD/httpd.conf -h served";
    let origin = Origin::served_by(&host, httpd, 8000);
    fs::write(host.path("token"), "hush\n").unwrap();
    let home = host.path("").display().to_string();
    let service = "services: {web: {image: 'busybox:1.35', init: true, command: sleep 1000";
    let harmless = format!("{service}, environment: ['SEEN=$GIVEN:$PATH:$HOME.']}}}}");
    origin.shell("ln -s /etc/passwd link");
    origin.push(&[("compose.yaml", &harmless)]);
    let add = "source add app http://127.0.0.1:8000/app.git --allow image=busybox --interval 0 -e GIVEN=yes";
    host.wharfie(add).fails_with(1).says("--token-file");
    host.wharfie(&format!("{add} --token-file {home}/token"))
        .succeeds();
    host.exec("app", "web", "env").says("SEEN=yes::.");
    host.wharfie("source ls --format json").never_says("hush");

    // Stored variables would stand in for a missing `env_file`.
    host.wharfie("-p app env rm GIVEN").succeeds();
    // Everyone may read these files, so only the root directory keeps them out of reach.
    let with_secret =
        |secret: &str| format!("{service}, secrets: [s]}}}}\nsecrets: {{s: {secret}}}");
    for (file, reason) in [
        (with_secret("{file: /etc/passwd}"), "/etc/passwd"),
        (with_secret("{file: ./link}"), "link"),
        (
            format!("{service}, env_file: ../../../../../../../etc/os-release}}}}"),
            "os-release",
        ),
        (
            format!("{service}, build: {{context: /etc, dockerfile_inline: 'FROM scratch'}}}}}}"),
            "/etc",
        ),
        (with_secret("{x-wharfie: {command: 'echo hi'}}"), "command"),
        (format!("{service}, privileged: true}}}}"), "privileged"),
        (format!("{service}, volumes: ['/etc:/host']}}}}"), "/etc"),
    ] {
        origin.push(&[("compose.yaml", &file)]);
        host.wharfie("source sync app").fails_with(1).says(reason);
    }
    host.wharfie("-p app rollout history")
        .succeeds()
        .never_says("\n2 ");
    host.wharfie("source rm app").succeeds();
    host.wharfie("-p app down").succeeds();
}

#[test]
fn a_source_follows_the_highest_tag_if_its_paths_have_changed() {
    let host = Host::new();
    let origin = Origin::on(&host);
    let tag = |name: &str| {
        origin.shell(&format!(
            "git tag {name} && git push -q ../served/app.git {name}"
        ))
    };
    origin.push_version("nine");
    tag("v1.9");
    origin.push_version("untagged");
    let add = "source add app git://127.0.0.1/app.git --allow image=busybox --interval 1s --ref v* --path index.html";
    host.wharfie(add).succeeds();
    let page = "-p app exec -T web cat /www/index.html";
    host.wharfie(page).says("nine");
    let ten = origin.push_version("ten");
    tag("v1.10");
    origin.push_version("a candidate");
    tag("v2.0-rc1");
    eventually_says(&host, "source ls", &format!("{ten}   deployed"));
    host.wharfie(page).says("ten");
    let skipped = origin.push(&[("motd", "not among the paths"), ("index.html", "ten")]);
    tag("v1.11");
    eventually_says(
        &host,
        "source ls",
        &format!("{skipped} changes none of its paths"),
    );
    host.exec("app", "web", "cat /motd").says("hello");
    host.wharfie("source rm app").succeeds();
    host.wharfie("-p app down").succeeds();
}

#[test]
fn submodules_come_only_from_the_server_of_the_repository() {
    let host = Host::new();
    let origin = Origin::on(&host);
    let first = origin.push(&[("motd", "of the submodule")]);
    let with_submodule = |url: &str| {
        let pinned = format!(
            "mkdir -p inner && git update-index --add --cacheinfo 160000,$(git rev-parse {first}),inner"
        );
        origin.shell(&pinned);
        let stack = "services: {web: {image: 'busybox:1.35', init: true, command: sleep 1000, volumes: ['./inner/motd:/motd:ro']}}";
        let modules = format!("[submodule \"inner\"]\npath = inner\nurl = {url}\n");
        origin.push(&[(".gitmodules", &modules), ("compose.yaml", stack)]);
    };
    with_submodule("../app.git");
    host.wharfie(
        "source add app git://127.0.0.1/app.git --allow image=busybox --recurse-submodules",
    )
    .succeeds();
    host.exec("app", "web", "cat /motd")
        .says("of the submodule");
    with_submodule("git://127.0.0.2/app.git");
    let refused = host.wharfie("source sync app");
    refused.fails_with(1).says("is on another server");
    host.wharfie("source rm app").succeeds();
    host.wharfie("-p app down").succeeds();
}

/// Returns a host with the address 10.78.0.2, which outlives the nodes of the cluster.
fn server_beside(cluster: &Cluster) -> Host {
    let server = Host::bare();
    cluster
        .switch()
        .join(&server, "10.78.0.1/24", "10.78.0.2/24");
    cluster
        .switch()
        .shell("sysctl -w net.ipv4.ip_forward=1")
        .succeeds();
    server
        .shell("ip route add default via 10.78.0.1")
        .succeeds();
    server
}

#[test]
fn a_new_leader_finishes_the_commit_of_the_old_one() {
    let mut cluster = Cluster::of(3, 0);
    let server = server_beside(&cluster);
    let origin = Origin::on(&server);
    origin.push_version("one");
    let slow = "FROM busybox:1.35\nRUN sleep 3\nCOPY index.html /www/\n";
    let commit = origin.push(&[("Dockerfile", slow)]);
    let leader = eventually("there is a leader", || {
        cluster.leader().ok_or_else(String::new)
    });
    let other = (leader + 1) % 3;
    let add = "source add -d app git://10.78.0.2/app.git --allow image=busybox --interval 1s";
    cluster.host(other).wharfie(add).succeeds();
    eventually_says(cluster.host(other), "source ls", "deploying");
    cluster.kill(leader);

    let host = cluster.host(other);
    eventually_says(host, "source ls", &format!("{commit}   deployed"));
    let polled = origin.push(&[
        ("index.html", "two"),
        ("Dockerfile", &slow.replace("RUN", "#")),
    ]);
    eventually_says(host, "-p app rollout history", &polled);
    host.wharfie("source rm app").succeeds();
    cluster.start(leader);
}

#[test]
fn a_commit_fails_if_the_leader_keeps_crashing() {
    let mut cluster = Cluster::of(1, 0);
    let server = server_beside(&cluster);
    let origin = Origin::on(&server);
    origin.push_version("one");
    origin.push(&[("Dockerfile", "FROM busybox:1.35\nRUN sleep 600\n")]);
    let add = "source add -d app git://10.78.0.2/app.git --allow image=busybox --interval 1s";
    cluster.host(0).wharfie(add).succeeds();
    for attempt in 1..=3 {
        eventually("the commit is tried", || {
            let log = cluster.host(0).agent_log();
            let attempts = log.matches("deploying a commit").count();
            (attempts == attempt).then_some(()).ok_or(log)
        });
        cluster.kill(0);
        cluster.start(0);
    }
    let host = cluster.host(0);
    eventually_says(host, "source ls", "the leader stopped 3 times");
    let fixed = origin.push_version("two");
    eventually_says(host, "source ls", &format!("{fixed}   deployed"));
    host.wharfie("source rm app").succeeds();
}

#[test]
fn the_preview_recipe_gives_each_branch_a_stack_and_a_domain() {
    let host = Host::new();
    let origin = Origin::on(&host);
    let page = fs::read_to_string(root().join("docs/how-to/git.md")).unwrap();
    let block = |name: &str| {
        let (_, rest) = page.split_once(&format!(" {name}\n")).unwrap();
        rest.split_once("```").unwrap().0
    };
    // No registry has the base image here.
    let script = block("previews.sh").replace("--detach", "--detach --allow image=busybox");
    fs::write(host.path("previews.sh"), script).unwrap();
    origin.push_version("main");
    origin.shell("git checkout -q -b preview/cart");
    origin.push(&[
        ("index.html", "cart"),
        ("compose.preview.yaml", block("compose.preview.yaml")),
    ]);
    let programs = std::path::Path::new(binary()).parent().unwrap().display();
    let run = format!(
        "PATH={programs}:$PATH sh ../previews.sh git://127.0.0.1/app.git preview.localhost"
    );
    origin.shell(&run);
    eventually("the preview answers", || {
        let ran = host.shell("curl -skL --resolve cart.preview.localhost:443:127.0.0.1 http://cart.preview.localhost");
        (ran.stdout == "cart")
            .then_some(())
            .ok_or(host.wharfie("source ls").to_string())
    });

    origin.shell("git push -q ../served/app.git :preview/cart");
    origin.shell(&run);
    assert_eq!(host.wharfie("source ls -q").stdout, "");
    host.wharfie("ls").succeeds().never_says("preview");
}
