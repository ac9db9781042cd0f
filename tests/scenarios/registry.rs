//! Tests pulling images from a registry: Debian's registry package, on the host's loopback
//! interface.

use std::fs;
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::support::{Host, eventually, image};

mod content;
mod digests;
mod hosted;
mod shared_layers;
mod signed;
mod tls;
mod token;

const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
const DOCKER_LAYER: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

pub(crate) struct Registry {
    process: Child,
    url: String,
    /// The options that curl(1) needs for access: `-u`, `--cacert`.
    curl: String,
}

impl Registry {
    /// Starts a plaintext registry on loopback. `auth` is additional configuration.
    fn on(host: &Host, auth: &str, curl: &str) -> Self {
        Self::serve(host, "http://127.0.0.1:5000", "", auth, curl)
    }

    /// Starts a registry at `url`. `http` and `rest` are additional configuration.
    pub(crate) fn serve(host: &Host, url: &str, http: &str, rest: &str, curl: &str) -> Self {
        let config = host.path("registry.yml");
        let (_, address) = url.split_once("://").unwrap();
        let text = format!(
            "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: '{address}'{http}}}\n{rest}",
            Self::storage(host).display()
        );
        fs::write(&config, text).unwrap();
        let mut command = host.command("docker-registry");
        let process = command
            .arg("serve")
            .arg(&config)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let registry = Self {
            process,
            url: url.to_owned(),
            curl: curl.to_owned(),
        };
        eventually("the registry answers", || {
            match host.shell(&format!("curl -ks -o /dev/null {url}/v2/")) {
                ran if ran.code == 0 => Ok(()),
                ran => Err(ran.to_string()),
            }
        });
        registry
    }

    fn storage(host: &Host) -> std::path::PathBuf {
        host.path("registry")
    }

    /// Uploads a file and returns its descriptor.
    fn blob(&self, host: &Host, repository: &str, file: &str, media_type: &str) -> Value {
        let (curl, url) = (&self.curl, &self.url);
        let path = host.path(file);
        let digest = digest(host, file);
        let script = format!(
            r#"set -eu
url=$(curl -sf {curl} -X POST -i {url}/v2/{repository}/blobs/uploads/ | tr -d '\r' | sed -n 's/^[Ll]ocation: //p')
curl -sf {curl} -X PUT --data-binary @{} -H 'Content-Type: application/octet-stream' "$url&digest={digest}""#,
            path.display()
        );
        host.shell(&script).succeeds();
        json!({ "mediaType": media_type, "digest": digest, "size": fs::metadata(path).unwrap().len() })
    }

    /// Uploads a manifest or an index under a tag, or under its digest if the tag is `None`, and
    /// returns its descriptor.
    fn manifest(&self, host: &Host, repository: &str, tag: Option<&str>, content: &Value) -> Value {
        let text = content.to_string();
        fs::write(host.path("manifest"), &text).unwrap();
        let media_type = content["mediaType"].as_str().unwrap();
        let digest = digest(host, "manifest");
        let script = format!(
            "curl -sf {} -X PUT --data-binary @{} -H 'Content-Type: {media_type}' {}/v2/{repository}/manifests/{}",
            self.curl,
            host.path("manifest").display(),
            self.url,
            tag.unwrap_or(&digest),
        );
        host.shell(&script).succeeds();
        json!({ "mediaType": media_type, "digest": digest, "size": text.len() })
    }

    /// Uploads an image with one layer, as `docker push` would.
    pub(crate) fn push(&self, host: &Host, name: &str, tag: &str, marker: &str) {
        let diff_id = layer(host, marker, "gzip -nc");
        let image = json!({
            "schemaVersion": 2,
            "mediaType": DOCKER_MANIFEST,
            "config": self.config(host, name, "amd64", &[&diff_id], DOCKER_CONFIG),
            "layers": [self.blob(host, name, "layer", DOCKER_LAYER)],
        });
        self.manifest(host, name, Some(tag), &image);
    }

    fn config(
        &self,
        host: &Host,
        repository: &str,
        architecture: &str,
        diff_ids: &[&str],
        media_type: &str,
    ) -> Value {
        let config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": { "Cmd": ["sh"] },
            "rootfs": { "type": "layers", "diff_ids": diff_ids },
        });
        fs::write(host.path("config"), config.to_string()).unwrap();
        self.blob(host, repository, "config", media_type)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // The registry runs under timeout(1), which forwards the signal.
        let pid = nix::unistd::Pid::from_raw(self.process.id().cast_signed());
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        let _ = self.process.wait();
    }
}

/// Creates a layer with busybox and a marker, in the file `layer`. Returns the digest of its
/// uncompressed content.
fn layer(host: &Host, marker: &str, compress: &str) -> String {
    let script = format!(
        r#"set -eu
rm -rf {root} && mkdir {root} && cd {root} && tar -xf {busybox} && echo {marker} > marker
tar -cf ../layer.tar . && cd .. && rm -r {root} && {compress} layer.tar > layer"#,
        root = host.path("layer.root").display(),
        busybox = image("busybox").display(),
    );
    host.shell(&script).succeeds();
    digest(host, "layer.tar")
}

fn digest(host: &Host, file: &str) -> String {
    let ran = host.run("sha256sum", &[&host.path(file).to_string_lossy()]);
    let sum = ran.succeeds().stdout;
    format!("sha256:{}", sum.split(' ').next().unwrap())
}

/// Logs the user's Docker configuration in to a registry.
pub(crate) fn log_in(host: &Host, registry: &str, login: &str) {
    use base64::Engine as _;
    let auth = base64::engine::general_purpose::STANDARD.encode(login);
    let config = json!({ "auths": { registry: { "auth": auth } } });
    fs::create_dir_all(host.path(".docker")).unwrap();
    fs::write(host.path(".docker/config.json"), config.to_string()).unwrap();
}

/// Returns a registry configuration that admits only `anna` with the password `secret`.
pub(crate) fn only_anna(host: &Host) -> String {
    // bcrypt of "secret".
    let line = "anna:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n";
    let file = host.path("htpasswd");
    fs::write(&file, line).unwrap();
    format!(
        "auth: {{htpasswd: {{realm: test, path: {}}}}}\n",
        file.display()
    )
}

/// Returns a long-running service with this image.
fn file_of(image: &str) -> String {
    format!("services:\n  web:\n    image: {image}\n    init: true\n    command: sleep 1000000\n")
}

fn file(tag: &str) -> String {
    file_of(&format!("127.0.0.1:5000/tools/box:{tag}"))
}

fn marker(host: &Host) -> String {
    host.exec("app", "web", "cat /marker")
        .stdout
        .trim()
        .to_owned()
}

#[test]
fn all_tags_of_a_repository_are_pushed_at_once() {
    let host = Host::new();
    let registry = Registry::on(&host, "", "");
    for tag in ["1", "2"] {
        host.wharfie(&format!(
            "image tag busybox:1.35 127.0.0.1:5000/all/x:{tag}"
        ))
        .succeeds();
    }
    host.wharfie("image push -a 127.0.0.1:5000/all/x:1")
        .fails_with(1)
        .says("tag can't be used with --all-tags/-a");
    host.wharfie("image push -a 127.0.0.1:5000/all/x")
        .succeeds();
    host.shell("curl -sf http://127.0.0.1:5000/v2/all/x/tags/list")
        .says("\"1\"")
        .says("\"2\"");
    drop(registry);
    host.leaves_nothing();
}

/// A new image under the same name is an update.
#[test]
fn a_service_follows_its_image() {
    let host = Host::new();
    let registry = Registry::serve(&host, "http://127.0.0.1:5000", "", "", "");
    registry.push(&host, "app", "1", "first");
    let file = "services: {web: {image: '127.0.0.1:5000/app:1', init: true, command: sleep 1000000, x-wharfie: {follow: 1s}}}";
    host.compose("shop", file, "up -d").succeeds();
    host.exec("shop", "web", "cat /marker").says("first");
    // The image that `up` has pulled is not new.
    std::thread::sleep(std::time::Duration::from_secs(2));
    let history = host.wharfie("-p shop rollout history");
    history.succeeds().never_says("new image");
    registry.push(&host, "app", "1", "second");
    eventually("the new image runs", || {
        let marker = host.exec("shop", "web", "cat /marker").stdout;
        if marker.contains("second") {
            Ok(())
        } else {
            Err(marker)
        }
    });
    host.wharfie("-p shop rollout history")
        .says("new image 127.0.0.1:5000/app:1");
    // A container that a user has stopped stays stopped.
    host.wharfie("-p shop stop -t0").succeeds();
    registry.push(&host, "app", "1", "third");
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(host.wharfie("container ls -q").succeeds().stdout, "");
    host.wharfie("-p shop down -t0").succeeds();
    drop(registry);
    host.leaves_nothing();
}

#[test]
fn an_up_that_waits_for_a_registry_undoes_no_later_command() {
    let host = Host::new();
    let registry = Registry::serve(&host, "http://127.0.0.1:5000", "", "", "");
    registry.push(&host, "app", "1", "first");
    let file =
        "services: {web: {image: '127.0.0.1:5000/app:1', init: true, command: sleep 1000000}}";
    // The process itself is `timeout`.
    let signal = |name: &str| {
        host.shell(&format!("pkill -{name} -P {}", registry.process.id()))
            .succeeds();
    };
    for later in ["stop -t0", "down -t0"] {
        host.compose("shop", file, "up -d").succeeds();
        signal("STOP");
        let slow = std::thread::scope(|scope| {
            let slow = scope.spawn(|| host.compose("shop", file, "up -d --pull always"));
            eventually("the request waits in the registry's queue", || {
                let listeners = host.shell("ss -Hltn sport = :5000").stdout;
                let queued = listeners
                    .split_whitespace()
                    .nth(1)
                    .is_some_and(|count| count != "0");
                let sockets = host.shell("ss -Htn sport = :5000").stdout;
                let unread = sockets
                    .lines()
                    .any(|line| line.split_whitespace().nth(1) != Some("0"));
                (queued || unread).then_some(()).ok_or(listeners)
            });
            host.wharfie(&format!("-p shop {later}")).succeeds();
            signal("CONT");
            slow.join().unwrap()
        });
        slow.fails_with(1)
            .says("a later command has changed service web");
        assert_eq!(host.wharfie("container ls -q").succeeds().stdout, "");
    }
    drop(registry);
    host.leaves_nothing();
}

#[test]
fn a_followed_image_runs_its_migrations_first() {
    let host = Host::new();
    let registry = Registry::serve(&host, "http://127.0.0.1:5000", "", "", "");
    registry.push(&host, "app", "1", "first");
    let file = "
x-app: &app {image: '127.0.0.1:5000/app:1', init: true, volumes: ['data:/data']}
services:
  migrate:
    <<: *app
    command: sh -c 'echo migrate $$(cat /marker) >>/data/log'
  web:
    <<: *app
    command: sh -c 'echo web $$(cat /marker) >>/data/log; exec sleep 1000000'
    pre_start: [{command: \"sh -c 'echo step $$(cat /marker) >>/data/log'\"}]
    depends_on: {migrate: {condition: service_completed_successfully}}
    x-wharfie: {follow: 1s}
volumes: {data: }
";
    host.compose("shop", file, "up -d --wait").succeeds();
    registry.push(&host, "app", "1", "second");
    let log = eventually("the new image runs", || {
        let log = host.exec("shop", "web", "cat /data/log").stdout;
        log.contains("web second").then(|| log.clone()).ok_or(log)
    });
    assert!(
        log.ends_with("web first\nmigrate second\nstep second\nweb second\n"),
        "{log}"
    );
    host.wharfie("-p shop down -v -t0").succeeds();
    drop(registry);
    host.leaves_nothing();
}

#[test]
fn up_pulls_what_is_missing_and_notices_a_new_image_after_a_pull() {
    let mut host = Host::bare();
    host.start_agent();
    let registry = Registry::on(&host, "", "");
    registry.push(&host, "tools/box", "1", "one");
    host.compose("app", &file("1"), "up -d").succeeds();
    assert_eq!(marker(&host), "one");
    registry.push(&host, "tools/box", "1", "two");
    host.compose("app", &file("1"), "up -d").succeeds();
    assert_eq!(marker(&host), "one", "what is here is not asked for again");
    host.compose("app", &file("1"), "pull").succeeds();
    host.compose("app", &file("1"), "up -d").succeeds();
    assert_eq!(marker(&host), "two");
    let ran = host.compose("app", &file("none"), "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("tools/box:none");
    assert_eq!(marker(&host), "two", "the old container serves on");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_login_in_dockers_config_json_grants_access_to_a_private_registry() {
    let mut host = Host::bare();
    host.start_agent();
    let auth = only_anna(&host);
    let registry = Registry::on(&host, &auth, "-u anna:secret");
    registry.push(&host, "tools/box", "1", "closed");
    let ran = host.compose("app", &file("1"), "up -d");
    assert!(ran.code != 0, "{ran}");
    ran.says("127.0.0.1:5000").says("login");
    log_in(&host, "127.0.0.1:5000", "anna:secret");
    host.compose("app", &file("1"), "up -d").succeeds();
    assert_eq!(marker(&host), "closed");
    host.wharfie("-p app down").succeeds();
    host.leaves_nothing();
}

#[test]
fn a_published_project_runs_elsewhere_and_layers_are_taken_from_other_repositories() {
    let host = Host::new();
    let _registry = Registry::on(&host, "", "");
    let name = "127.0.0.1:5000/demo/app:1";
    let tag = |to: &str| {
        host.wharfie(&format!("image tag busybox:1.35 {to}"))
            .succeeds()
    };
    tag("127.0.0.1:5000/base/busybox:1");
    host.wharfie("image push 127.0.0.1:5000/base/busybox:1")
        .succeeds();
    tag("127.0.0.1:5000/other/busybox:1");
    host.wharfie("image push 127.0.0.1:5000/other/busybox:1")
        .succeeds()
        .says("Mounted from base/busybox");
    // The registry logs each request: the layer was sent once.
    let layers =
        "find REGISTRY/docker/registry/v2/repositories/other -path '*_layers*' -name link | wc -l";
    let storage = Registry::storage(&host).display().to_string();
    let mounted = host.shell(&layers.replace("REGISTRY", &storage)).succeeds();
    assert_eq!(mounted.stdout.trim(), "2", "layer and config");

    let file = "
services:
  web:
    image: 127.0.0.1:5000/base/busybox:${TAG:-1}
    command: sleep 1000000
    init: true
    environment: {LEVEL: high}
    env_file: app.env
    volumes: ['./data:/data']
    networks: [default, p]
  own:
    image: 127.0.0.1:5000/shop/own:1
    build: {context: ., dockerfile_inline: \"FROM busybox:1.35\\nRUN echo built > /made\\n\"}
    command: sleep 1000000
    init: true
  tool: {image: '127.0.0.1:5000/base/busybox:1', profiles: [tools]}
networks: {p: }
";
    let env_file = host.project("app", file).with_file_name("app.env");
    fs::write(env_file, "MODE=fast\n").unwrap();
    host.compose("app", file, "build").succeeds();
    host.compose("app", file, &format!("publish {name}"))
        .fails_with(1)
        .says("Add -y");
    let publish = format!("publish --with-env -y --resolve-image-digests {name}");
    host.compose("app", file, &publish)
        .succeeds()
        .says("digest: sha256:")
        .says("web: ./data:/data");
    host.wharfie("image rm 127.0.0.1:5000/shop/own:1")
        .succeeds();
    // The name of the publisher's directory is not published.
    host.wharfie(&format!("-f oci://{name} config"))
        .succeeds()
        .never_says("name: app");
    let run = |words: &str| host.wharfie(&format!("-f oci://{name} -p there {words}"));
    run("--profile tools config")
        .succeeds()
        .says("LEVEL: high")
        .says("MODE: fast")
        .says("tool:")
        .says("busybox:1@sha256:");
    run("up -d").succeeds();
    host.exec("there", "web", "echo $LEVEL")
        .succeeds()
        .says("high");
    host.exec("there", "own", "cat /made").says("built");
    run("down -t0").succeeds();

    let unbuilt = "services: {a: {image: '127.0.0.1:5000/shop/none:1', build: .}}";
    host.compose("own", unbuilt, &format!("publish --oci-version 1.0 {name}"))
        .succeeds()
        .says("shop/none:1 is not pushed");
    run("up -d")
        .fails_with(1)
        .says("cannot be built: the project came from a registry");
    host.compose(
        "own",
        "services: {a: {build: .}}",
        &format!("publish {name}"),
    )
    .fails_with(1)
    .says("has no `image`");
    host.leaves_nothing();
}
