//! A digest or an id always refers to the same content, whatever an archive, a tag or a worker claims.

use std::fs;

use serde_json::{Value, json};

use super::{DOCKER_CONFIG, DOCKER_LAYER, DOCKER_MANIFEST, Registry, digest, image, layer};
use crate::support::cluster::Cluster;
use crate::support::{Host, Ran};

const LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

/// Loads busybox from an archive whose `file` (`manifest.json` or `index.json`) gives it a name.
fn load_as(host: &Host, file: &str, name: impl Fn(&str) -> String) -> Ran {
    let directory = host.path("archive").display().to_string();
    let unpack = format!(
        "rm -rf {directory} && mkdir {directory} && cd {directory} && {} image save busybox:1.35 | tar -x",
        crate::support::binary()
    );
    host.shell(&unpack).succeeds();
    let path = |file: &str| host.path("archive").join(file);
    let read =
        |file: &str| -> Value { serde_json::from_slice(&fs::read(path(file)).unwrap()).unwrap() };
    let (mut list, mut index) = (read("manifest.json"), read("index.json"));
    let name = name(index["manifests"][0]["digest"].as_str().unwrap());
    list[0]["RepoTags"] = json!([name]);
    index["manifests"][0]["annotations"] = json!({ "io.containerd.image.name": name });
    for (written, content) in [("manifest.json", list), ("index.json", index)] {
        fs::remove_file(path(written)).unwrap();
        if written == file {
            fs::write(path(written), content.to_string()).unwrap();
        }
    }
    let pack = format!("tar -C {directory} -cf {directory}.tar .");
    host.shell(&pack).succeeds();
    host.wharfie(&format!("image load -i {directory}.tar"))
}

#[test]
fn no_archive_or_tag_gives_an_image_the_digest_or_the_id_of_another() {
    let mut host = Host::new();
    let other = format!("sha256:{}", "a".repeat(64));
    let rootfs = image("busybox").display().to_string();
    for name in [
        format!("app@{other}"),
        format!("app:1@{other}"),
        other.clone(),
    ] {
        for file in ["manifest.json", "index.json"] {
            load_as(&host, file, |_| name.clone())
                .fails_with(1)
                .says("tag");
        }
        host.wharfie(&format!("image import {rootfs} {name}"))
            .fails_with(1);
        host.wharfie(&format!("image tag busybox:1.35 {name}"))
            .fails_with(1)
            .says("refusing to create");
        host.wharfie(&format!("image inspect {name}")).fails_with(1);
    }
    let project = host.project("app", "").with_file_name("");
    fs::write(project.join("Dockerfile"), "FROM busybox:1.35\n").unwrap();
    host.wharfie(&format!("image build -t app@{other} {}", project.display()))
        .fails_with(1)
        .says("digest reference");

    // An OCI archive has the manifest that proves its digest.
    let loaded = load_as(&host, "index.json", |digest| format!("app@{digest}")).succeeds();
    let name = loaded.stdout.trim().strip_prefix("Loaded image: ").unwrap();
    host.wharfie("image prune -f").succeeds();
    host.kill_agent();
    host.start_agent();
    host.wharfie(&format!("image inspect {name}")).succeeds();
}

#[test]
fn a_worker_proves_the_digest_of_an_index_to_the_manager() {
    let cluster = Cluster::of(1, 1);
    let (manager, worker) = (cluster.host(0), cluster.host(1));
    let registry = Registry::on(worker, "", "");
    let diff_id = layer(worker, "one", "gzip -nc");
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": DOCKER_MANIFEST,
        "config": registry.config(worker, "app", "amd64", &[&diff_id], DOCKER_CONFIG),
        "layers": [registry.blob(worker, "app", "layer", DOCKER_LAYER)],
    });
    let mut entry = registry.manifest(worker, "app", None, &manifest);
    entry["platform"] = json!({ "os": "linux", "architecture": "amd64" });
    let index = json!({ "schemaVersion": 2, "mediaType": LIST, "manifests": [entry] });
    registry.manifest(worker, "app", Some("1"), &index);
    let name = format!("127.0.0.1:5000/app@{}", digest(worker, "manifest"));
    worker.wharfie("image pull 127.0.0.1:5000/app:1").succeeds();
    worker.wharfie("image prune -f").succeeds();
    drop(registry);

    let file = format!(
        "services:\n  app:\n    image: {name}\n    command: sleep 1000\n    deploy: {{placement: {{constraints: [node.role == manager]}}}}\n"
    );
    manager.compose("app", &file, "up -d").succeeds();
    manager.wharfie(&format!("image inspect {name}")).succeeds();
    manager.wharfie("-p app down -t0").succeeds();
}

#[test]
fn a_tag_next_to_a_digest_is_not_moved() {
    let host = Host::new();
    let registry = Registry::on(&host, "", "");
    registry.push(&host, "app", "dev", "dev");
    let pinned = digest(&host, "manifest");
    registry.push(&host, "app", "1", "released");
    host.wharfie("image pull 127.0.0.1:5000/app:1").succeeds();
    let id = || {
        let ran = host.wharfie("image inspect --format {{.Id}} 127.0.0.1:5000/app:1");
        ran.succeeds().stdout
    };
    let before = id();
    let file = format!(
        "services: {{app: {{image: '127.0.0.1:5000/app:1@{pinned}', command: sleep 1000}}}}"
    );
    host.compose("app", &file, "up -d").succeeds();
    assert_eq!(id(), before);
    host.wharfie("-p app down -t0").succeeds();
}
