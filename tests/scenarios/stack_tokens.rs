//! A CI job that has only a token deploys its own stack, and reaches neither the host nor another stack.

use std::io::{BufRead as _, BufReader, Write as _};
use std::{fs, thread};

use crate::support::{Host, Ran, binary, eventually};

const SHOP: &str = r#"
services:
  web:
    build: .
    init: true
    command: sh -c 'cat /version /site.txt /run/secrets/key | tee /data/index.html; exec httpd -f -h /data'
    ports: ["8080:80"]
    secrets: [key]
    stop_grace_period: 1s
    volumes: ["data:/data", "./site.txt:/site.txt:ro"]
    x-wharfie: {min_healthy: 0s}
volumes: {data: {}}
secrets: {key: {file: key}}
"#;

const BANK: &str = r#"
services:
  db: {image: "private:1", init: true, command: sleep 300, volumes: ["data:/data"]}
volumes: {data: {}}
"#;

/// A manager with the web UI's port, and a token for the stack `shop`.
struct Job {
    host: Host,
    token: String,
}

impl Job {
    fn start() -> Self {
        let mut host = Host::bare();
        let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (certificate, key) = (host.path("ui.pem"), host.path("ui-key.pem"));
        fs::write(&certificate, pair.cert.pem()).unwrap();
        fs::write(&key, pair.signing_key.serialize_pem()).unwrap();
        let (certificate, key) = (certificate.display(), key.display());
        let settings =
            format!("ui: {{address: '127.0.0.1:8443', tlscert: {certificate}, tlskey: {key}}}");
        let file = host.path("agent.yaml");
        fs::write(&file, settings).unwrap();
        host.options = vec![format!("--config-file={}", file.display())];
        host.start_agent();
        host.import("busybox", "busybox:1.35", &[]);
        let create = "token create ci --stack shop --expires 90d --allow port=8080 --allow image=busybox --allow fetch=localhost";
        let token = host.wharfie(create).succeeds().stdout.trim().to_owned();
        let job = Self { host, token };
        job.write("compose.yaml", SHOP);
        job.write("site.txt", "site\n");
        job.write("key", "key\n");
        job.release("v1");
        job
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.host.path("shop")).unwrap();
        fs::write(self.host.path("shop").join(name), text).unwrap();
    }

    fn release(&self, version: &str) {
        let text = format!("FROM busybox:1.35\nRUN echo {version} >/version\n");
        self.write("Dockerfile", &text);
    }

    /// Returns a command line of the job.
    fn line(&self, words: &str) -> String {
        let (project, ca) = (self.host.path("shop"), self.host.path("ui.pem"));
        format!(
            "cd {} && WHARFIE_TOKEN={} {} -H https://localhost:8443 --tlscacert {} {words}",
            project.display(),
            self.token,
            binary(),
            ca.display()
        )
    }

    fn run(&self, words: &str) -> Ran {
        self.host.shell(&self.line(words))
    }

    #[track_caller]
    fn serves(&self, expected: &str) {
        let page = eventually("the shop answers", || {
            self.host.get("http://127.0.0.1:8080/")
        });
        assert_eq!(page, expected);
    }
}

#[test]
fn a_job_builds_deploys_and_rolls_back_until_its_token_is_removed() {
    let job = Job::start();
    job.run("plan").succeeds().says("web");
    job.run("up -d --build --wait").succeeds();
    job.serves("v1\nsite\nkey\n");
    job.run("ps").succeeds().says("shop-web-1");
    job.run("logs").succeeds().says("v1");

    job.release("v2");
    job.run("up -d --build --wait").succeeds();
    // The container has a copy, although this host has the job's own file.
    job.write("site.txt", "changed\n");
    (job.host.exec("shop", "web", "cat /site.txt")).says("site");
    job.serves("v2\nsite\nkey\n");
    job.run("rollback").succeeds();
    job.serves("v1\nsite\nkey\n");
    job.run("rollout history").succeeds().says("token ci");
    // Its builds take no name that anybody else uses.
    job.host.wharfie("image inspect shop-web").fails_with(1);

    let output = job.host.path("followed").display().to_string();
    let follow = format!(
        "({}) >{output} 2>&1 & logs=$!
        timeout 20 sh -c 'until grep -q v1 {output}; do sleep 0.1; done' &&
        {} token rm ci && ! wait $logs",
        job.line("logs -f"),
        binary()
    );
    job.host.shell(&follow).succeeds();
    (job.run("ps").fails_with(1)).says("a valid token is required");
    job.host.wharfie("-p shop down -v").succeeds();
}

#[test]
fn a_job_reaches_neither_the_host_nor_another_stack() {
    let job = Job::start();
    (job.host).import("busybox", "private:1", &["--change", "ENV PRIVATE=1"]);
    job.host.compose("bank", BANK, "up -d").succeeds();
    let refused = |words: &str, expected: &str| {
        let ran = job.run(words).fails_with(1);
        ran.says("access is limited to stack `shop`").says(expected);
    };
    for (attributes, rest, expected) in [
        ("privileged: true", "", "--allow privileged"),
        ("volumes: ['/etc:/host:ro']", "", "--allow bind-ro=/etc"),
        ("ports: ['8081:80']", "", "--allow port=8081/tcp"),
        ("pid: 'container:bank-db-1'", "", "namespace of `bank-db-1`"),
        (
            "volumes: ['data:/data']",
            "volumes: {data: {name: bank_data}}",
            "--allow volume=bank_data",
        ),
        (
            "networks: [bank]",
            "networks: {bank: {name: bank_default, external: true}}",
            "--allow network=bank_default",
        ),
    ] {
        let file = format!("services: {{web: {{image: 'busybox:1.35', {attributes}}}}}\n{rest}");
        job.write("compose.yaml", &file);
        refused("plan", expected);
        refused("up -d", expected);
    }
    job.write("compose.yaml", "services: {web: {image: 'private:1'}}");
    refused("up -d", "--allow image=private");
    job.write("compose.yaml", "services: {web: {build: .}}");
    job.write("Dockerfile", "FROM private:1\n");
    refused("build", "--allow image=private");
    job.write("Dockerfile", "FROM scratch\nADD http://127.0.0.1:9/a /a\n");
    refused("build", "--allow fetch=127.0.0.1");
    let redirect =
        "HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1:9/a\r\nContent-Length: 0\r\n\r\n";
    let server = job.host.tcp_listener("127.0.0.1:8099");
    thread::spawn(move || {
        let (mut client, _) = server.accept().unwrap();
        BufReader::new(&client)
            .lines()
            .map_while(Result::ok)
            .find(String::is_empty);
        client.write_all(redirect.as_bytes()).unwrap();
    });
    job.write(
        "Dockerfile",
        "FROM scratch\nADD http://localhost:8099/a /a\n",
    );
    (job.run("build").fails_with(1))
        .says("redirects to a server that needs `--allow fetch=127.0.0.1`");
    refused("-p bank logs", "stack `bank`");
    refused("container logs bank-db-1", "container `bank-db-1`");
    refused("token create mallory", "POST /x/ui/tokens");
    (job.run("container ls").succeeds()).never_says("bank");

    // This is what `command=` in authorized_keys runs. The client cannot shake off the limit.
    let requests = r"GET /x/stacks/bank HTTP/1.1\r\nhost: a\r\nwharfie-token: other\r\nconnection: close\r\n\r\n";
    let dial = |token: &str| {
        let wharfie = binary();
        let line =
            format!("(printf '{requests}'; sleep 1) | {wharfie} system dial-stdio --token {token}");
        job.host.shell(&line)
    };
    dial("ci").says("403 Forbidden");
    dial("absent").fails_with(1).never_says("HTTP/1.1");
    job.host.wharfie("-p bank down -v").succeeds();
}

#[test]
fn a_job_harms_neither_the_manager_nor_an_administrators_service() {
    let mut job = Job::start();
    let service = |name: &str, attributes: &str| {
        format!(
            "  {name}: {{image: 'busybox:1.35', init: true, command: sleep 300, {attributes}}}\n"
        )
    };
    let file = |services: &[&str]| format!("services:\n{}", services.concat());

    let long = "environment: {A: '{{range 50000}}x{{end}}{{.Task.Slot}}'}";
    job.write("compose.yaml", &file(&[&service("web", long)]));
    for words in ["up -d --dry-run", "up -d"] {
        let refused = job.run(words).fails_with(1);
        refused.says("too many steps").never_says("unchanged");
    }

    let web = service("web", "environment: {DB_PASSWORD: first}");
    let side = service("side", "pid: 'service:web', volumes: ['/etc:/host:ro']");
    let both = file(&[&web, &side]);
    job.write("compose.yaml", &file(&[&web]));
    job.run("up -d").succeeds();
    let joined = job.host.compose("shop", &both, "up -d").fails_with(1);
    joined.says("--force-recreate");
    (job.host.compose("shop", &both, "up -d --force-recreate")).succeeds();
    job.write("compose.yaml", &file(&[&web.replace("first", "second")]));
    job.run("up -d").fails_with(1).says("--allow bind-ro=/etc");
    let plan = job
        .host
        .compose("shop", &both.replace("first", "second"), "plan");
    plan.says("environment.DB_PASSWORD: (hidden 1) → (hidden 2)");

    job.host.kill_agent();
    job.host.options.push("--remove-stack=shop".to_owned());
    job.host.start_agent();
    eventually("the stack is removed", || {
        let ran = job.host.wharfie("container ls -aq");
        (ran.stdout.is_empty().then_some(())).ok_or_else(|| ran.to_string())
    });
    job.write("compose.yaml", &file(&[&web]));
    job.run("up -d").fails_with(1).says("--remove-stack");
    job.host.leaves_nothing();
}
