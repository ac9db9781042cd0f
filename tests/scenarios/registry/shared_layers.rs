//! The node stores one blob for each layer, while the manifests of its images may name several.

use serde_json::{Value, json};

use super::{DOCKER_CONFIG, DOCKER_LAYER, DOCKER_MANIFEST, Registry, layer};
use crate::support::{Host, binary};

#[test]
fn an_image_that_shares_a_layer_in_another_compression_can_be_pushed_and_saved() {
    let host = Host::new();
    let registry = Registry::on(&host, "", "");
    let home = host.path("").display().to_string();
    let mut layers = Vec::new();
    let mut diff_ids = Vec::new();
    for marker in ["base", "app"] {
        diff_ids.push(layer(&host, marker, "gzip -nc"));
        layers.push(registry.blob(&host, "app", "layer", DOCKER_LAYER));
        if marker == "base" {
            let import = format!("gzip -dc < {home}/layer | {} image import - base", binary());
            host.shell(&import).succeeds();
        }
    }
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": DOCKER_MANIFEST,
        "config": registry.config(&host, "app", "amd64", &[&diff_ids[0], &diff_ids[1]], DOCKER_CONFIG),
        "layers": layers,
    });
    let original = registry.manifest(&host, "app", Some("1"), &manifest);
    let (app, other) = ("127.0.0.1:5000/app:1", "127.0.0.1:5000/other:1");
    host.wharfie(&format!("image pull {app}")).succeeds();

    // The repository that has the original blob gets the original manifest.
    host.wharfie(&format!("image push {app}"))
        .succeeds()
        .says(original["digest"].as_str().unwrap());
    host.wharfie(&format!("image tag {app} {other}")).succeeds();
    host.wharfie(&format!("image push {other}")).succeeds();

    let unpack = format!(
        "mkdir {home}/saved && {} image save {app} | tar -xC {home}/saved",
        binary()
    );
    host.shell(&unpack).succeeds();
    let list = std::fs::read(host.path("saved/manifest.json")).unwrap();
    let list: Value = serde_json::from_slice(&list).unwrap();
    let saved: Vec<String> = (list[0]["Layers"].as_array().unwrap().iter())
        .map(|file| super::digest(&host, &format!("saved/{}", file.as_str().unwrap())))
        .collect();
    assert_eq!(saved, diff_ids, "all layers are uncompressed");

    host.wharfie(&format!("image rm base {app} {other}"))
        .succeeds();
    host.wharfie(&format!("image pull {other}")).succeeds();
}
