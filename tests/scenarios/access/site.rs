//! The cluster that the tables are tried against, with every optional listener and protection enabled.
//!
//! ```text
//! node0, the manager            node1, a worker         node2, a worker            the switch
//! most of `compose.yaml`,       the service `remote`,   no containers,             a stranger
//! a running build, `wharfie ui` user namespaces         anonymous pulls
//! ```

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use wharfie_sys::formats::Program;

use super::http::{Client, Request};
use crate::registry::only_anna;
use crate::remote::CERTIFICATES;
use crate::support::cluster::{Cluster, Role};
use crate::support::machine::Part;
use crate::support::{Host, binary, eventually};

pub(super) const MANAGER: usize = 0;
pub(super) const WORKER: usize = 1;
pub(super) const IDLE_WORKER: usize = 2;
pub(super) const REGISTRY: &str = "10.77.0.1:5000";
/// Prefixes that run a command as another user. Debian's group `users` stands in for `wharfie`.
pub(super) const AS_LOCAL_USER: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups";
pub(super) const AS_GROUP_MEMBER: &str = "setpriv --reuid 65534 --regid 65534 --groups users";
pub(super) const AS_INGRESS: &str = "setpriv --reuid 65520 --regid 65520 --clear-groups";

const STACK: &str = include_str!("compose.yaml");
/// A step that runs until the build is canceled.
const DOCKERFILE: &str = "FROM busybox:1.35
RUN --mount=type=ssh --mount=type=secret,id=build echo step-$((1 + 1)) && sleep 300";

pub(super) struct Site {
    /// Declared first, so that these commands end before the nodes do.
    commands: Vec<Background>,
    pub(super) cluster: Cluster,
    /// API tokens.
    pub(super) token: String,
    pub(super) read_only_token: String,
    /// For the stack `absent`, which harmless requests name.
    pub(super) stack_token: String,
    pub(super) other_stack_token: String,
    pub(super) expired_token: String,
    pub(super) expired_stack_token: String,
    pub(super) removed_token: String,
    pub(super) removed_session: Session,
    /// The token in the link that `wharfie ui` printed.
    pub(super) link_token: String,
}

/// The two halves of a web UI session, as headers.
#[derive(Default)]
pub(super) struct Session {
    pub(super) cookie: String,
    pub(super) page_token: String,
}

/// A command that is interrupted when it is dropped.
struct Background(Child);

impl Site {
    pub(super) fn start() -> Self {
        let cluster = start_cluster();
        let manager = cluster.host(MANAGER);
        let create = |words: &str| output(manager, &format!("token create {words}"));
        let mut site = Self {
            commands: Vec::new(),
            token: create("ann"),
            read_only_token: create("--read-only eve"),
            stack_token: create("--stack absent --expires 90d ci"),
            other_stack_token: create("--stack other other-ci"),
            expired_token: create("--expires 1s old"),
            expired_stack_token: create("--stack absent --expires 1s old-ci"),
            removed_token: create("bob"),
            removed_session: Session::default(),
            link_token: String::new(),
            cluster,
        };
        site.deploy();
        site.removed_session = Session::open(&site.web_ui(), &site.removed_token);
        site.manager().wharfie("token rm bob").succeeds();
        let link = site.spawn("ui --port 8081", "token=");
        site.link_token = link.split_once("token=").unwrap().1.to_owned();
        site.spawn("-p app port-forward web 8091:80", "Forwarding");
        site.start_build();
        site
    }

    pub(super) fn manager(&self) -> &Host {
        self.cluster.host(MANAGER)
    }

    /// Returns a stranger's client for an HTTPS port of a node.
    pub(super) fn https(&self, node: usize, port: u16) -> Client<'_> {
        let url = format!("https://{}:{port}", self.cluster.address(node));
        Client::new(self.cluster.switch(), url)
    }

    pub(super) fn web_ui(&self) -> Client<'_> {
        self.https(MANAGER, 8443)
    }

    /// Returns a client for the cluster port of a node, without a certificate.
    pub(super) fn peer(&self, node: usize) -> Client<'_> {
        (self.https(node, 2377)).with("header", format!("wharfie-program: {}", Program::own()))
    }

    /// Returns the file with the certificate and the key of a node.
    pub(super) fn identity(&self, node: usize) -> String {
        self.cluster
            .host(node)
            .path("node.pem")
            .display()
            .to_string()
    }

    /// Returns the file with a certificate and key that the API's TCP port on this node accepts.
    pub(super) fn client_certificate(&self, node: usize) -> String {
        let file = self.cluster.host(node).path("administrator.pem");
        file.display().to_string()
    }

    pub(super) fn node_id(&self, node: usize) -> String {
        let id = fs::read_to_string(self.cluster.host(node).path("data/node-id"));
        id.unwrap().trim().to_owned()
    }

    /// Reads from the manager's API as root.
    pub(super) fn get(&self, path: &str) -> Value {
        let root = Client::of_socket(self.manager(), "run/wharfie.sock");
        root.send(&Request::new(&format!("GET {path}"))).json()
    }

    /// Returns the process of a service that runs on the manager.
    pub(super) fn pid(&self, service: &str) -> u64 {
        let pid = self.cluster.pid_of(MANAGER, &format!("app-{service}-1"));
        pid.unwrap()
    }

    /// Returns a field of a service's endpoint on a network, such as `IPAddress`.
    pub(super) fn endpoint(&self, service: &str, network: &str, field: &str) -> String {
        let container = self.get(&format!("/containers/app-{service}-1/json"));
        let endpoint = &container["NetworkSettings"]["Networks"][format!("app_{network}")];
        endpoint[field].as_str().unwrap().to_owned()
    }

    pub(super) fn join_token(&self, role: &str) -> String {
        output(self.manager(), &format!("cluster join-token -q {role}"))
    }

    /// Deploys the stack twice, so that it has a history.
    fn deploy(&self) {
        let manager = self.manager();
        manager.import("busybox", "busybox:1.35", &[]);
        manager.import("busybox", "private:1", &["--change", "ENV PRIVATE=1"]);
        let project = manager.project("app", STACK);
        let pair = rcgen::generate_simple_self_signed(["app.test".to_owned()]).unwrap();
        for (name, content) in [
            ("secret", "canary-secret-1"),
            ("file", "canary-file"),
            ("own", "canary-own-task"),
            ("certificate.pem", &pair.cert.pem()),
            ("key.pem", &pair.signing_key.serialize_pem()),
        ] {
            fs::write(project.with_file_name(name), content).unwrap();
        }
        manager.compose("app", STACK, "up -d --wait").succeeds();
        fs::write(project.with_file_name("secret"), "canary-secret-2").unwrap();
        let changed = STACK.replace("canary-config-1", "canary-config-2");
        manager.compose("app", &changed, "up -d --wait").succeeds();
    }

    fn start_build(&mut self) {
        let context = self.manager().path("context");
        fs::create_dir(&context).unwrap();
        fs::write(context.join("Dockerfile"), DOCKERFILE).unwrap();
        fs::write(context.join("secret"), "canary-build-secret").unwrap();
        fs::write(context.join(".dockerignore"), "secret").unwrap();
        // The step never connects to the agent.
        let agent = self.manager().path("ssh-agent");
        drop(UnixListener::bind(&agent).unwrap());
        let (agent, context) = (agent.display(), context.display());
        let options = format!("--ssh default={agent} --secret id=build,src={context}/secret");
        let build = format!("image build --progress plain {options} {context}");
        self.spawn(&build, "step-2");
    }

    /// Starts `wharfie` on the manager, and returns the first line of its output that contains `awaited`.
    fn spawn(&mut self, words: &str, awaited: &str) -> String {
        let mut command = self.manager().command("sh");
        command.args(["-c", &format!("exec {} {words} 2>&1", binary())]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = Vec::new();
        for line in BufReader::new(child.stdout.as_mut().unwrap()).lines() {
            lines.push(line.unwrap());
            if lines.last().unwrap().contains(awaited) {
                break;
            }
        }
        self.commands.push(Background(child));
        let found = lines.pop_if(|line| line.contains(awaited));
        found.unwrap_or_else(|| panic!("{words}: {lines:?}"))
    }
}

impl Drop for Site {
    /// Lets the node end the build step, which is not a container and would outlive it.
    fn drop(&mut self) {
        self.commands.clear();
        let is_building = "pgrep --ns $$ --nslist mnt -f '^wharfie-shim.*/build/'";
        let wait = format!("for try in $(seq 100); do {is_building} || break; sleep 0.1; done");
        self.manager().shell(&wait);
    }
}

impl Session {
    pub(super) fn open(gateway: &Client<'_>, token: &str) -> Self {
        let login = Request::new("POST /ui/session").with_body(json!({ "token": token }));
        let response = gateway.clone().with("dump-header", "-").send(&login);
        let between = |start: &str, end: char| {
            let rest = response.body.split_once(start);
            let (_, rest) = rest.unwrap_or_else(|| panic!("{response}"));
            rest.split(end).next().unwrap()
        };
        Self {
            cookie: format!("Cookie: {}", between("set-cookie: ", ';')),
            page_token: format!("wharfie-page: {}", between(r#""page_token":""#, '"')),
        }
    }

    pub(super) fn at<'a>(&self, gateway: Client<'a>) -> Client<'a> {
        (gateway.with("header", &self.cookie)).with("header", &self.page_token)
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // timeout(1) forwards the signal.
        let _ = kill(Pid::from_raw(self.0.id().cast_signed()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

/// Runs `wharfie`, and returns what it prints.
pub(super) fn output(host: &Host, words: &str) -> String {
    host.wharfie(words).succeeds().stdout.trim().to_owned()
}

fn start_cluster() -> Cluster {
    let mut cluster = Cluster::hosts(3);
    for node in 0..cluster.count() {
        configure(cluster.host_mut(node), node);
        cluster.start(node);
    }
    cluster.init(MANAGER);
    let manager = cluster.host(MANAGER);
    // Some tables stop the workers, which must keep their tasks meanwhile.
    (manager.wharfie("cluster update --dispatcher-heartbeat 10s")).succeeds();
    cluster.join(WORKER, MANAGER, Role::Worker);
    cluster.join(IDLE_WORKER, MANAGER, Role::Worker);
    cluster.wait_until_ready();
    for node in 0..cluster.count() {
        cluster.host(node).export_identity();
    }
    manager.wharfie("cluster lock").succeeds();
    eventually("the registry has a certificate", || {
        let ran = manager.shell(&format!("curl -ksS https://{REGISTRY}/v2/"));
        (ran.code == 0).then_some(()).ok_or(ran.stderr)
    });
    cluster
}

fn configure(host: &mut Host, node: usize) {
    let top = host.path("").display().to_string();
    let top = top.trim_end_matches('/');
    // Like `/var/lib` and `/run`.
    fs::set_permissions(top, fs::Permissions::from_mode(0o755)).unwrap();
    let script = format!("{CERTIFICATES}cat client.pem client-key.pem >administrator.pem");
    host.run("sh", &["-euc", &script, "sh", top]).succeeds();
    only_anna(host);
    if node == MANAGER {
        // Its data root contains a socket. The table of files checks what else is open.
        host.may_change(Part::Modes, "data/");
    }
    let certificate = format!("tlscert: {top}/server.pem, tlskey: {top}/server-key.pem");
    let registry = format!("name: '{REGISTRY}', htpasswd: htpasswd");
    let own = match node {
        MANAGER => format!(
            "registry: {{{registry}}}, read-only-socket: {top}/data/read-only.sock,
            backup: {{directory: {top}/backups, interval: 30s}}, webhooks: [{{url: 'http://127.0.0.1:9/canary-webhook'}}]"
        ),
        WORKER => "userns-remap: default".to_owned(),
        _ => format!(
            "registry: {{{registry}, anonymous-pull: true, {certificate}}},
            metrics-allow: [127.0.0.0/8]"
        ),
    };
    let settings = format!(
        "{{group: users, metrics-addr: '0.0.0.0:9323', ui: {{address: '0.0.0.0:8443', {certificate}}},
        readiness: {{address: '0.0.0.0:9324'}}, tlsverify: true, tlscacert: {top}/ca.pem, {certificate}, {own}}}"
    );
    fs::write(host.path("agent.yaml"), settings).unwrap();
    host.options = vec![
        format!("--config-file={top}/agent.yaml"),
        "--host=tcp://0.0.0.0:2376".to_owned(),
    ];
}
