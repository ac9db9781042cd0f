//! Manifests, indexes and configs from a registry.
//!
//! - The `Content-Type` can get a document refused, but never changes its meaning.
//! - A manifest names the blobs that any JSON parser finds in it, and still does when it is rewritten.
//! - The entry selected from an index runs on the requested platform.

use serde_json::Value;
use wharfie_image::internal::{Document, Manifest, select};
use wharfie_image::{Digest, ImageConfig, Platform};

use super::Target;

pub(super) const TARGET: Target = Target {
    name: "manifest",
    check,
    seeds,
    words: &[
        r#""manifests":[],"#,
        r#""layers":[],"#,
        r#""fsLayers":[],"#,
        r#""mediaType":"","#,
        r#""variant":"v8","#,
        "null",
        "-1",
        "18446744073709551615",
        "unknown",
        "NONE",
        "CMD-SHELL",
    ],
    mutants: 2000,
    ..Target::DEFAULT
};

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";

fn seeds() -> Vec<Vec<u8>> {
    let documents = [
        r#"{"schemaVersion":2,"mediaType":"MANIFEST","config":{BLOB},"layers":[{BLOB,"mediaType":"application/vnd.docker.image.rootfs.diff.tar.gzip"}]}"#,
        r#"{"schemaVersion":2,"manifests":[{BLOB,"platform":{"os":"linux","architecture":"arm","variant":"v6"}},{BLOB,"annotations":{"a":"b"}}]}"#,
        r#"{"os":"linux","architecture":"x86_64","rootfs":{"type":"layers","diff_ids":["DIGEST"]},"history":[{"created_by":"a"}],
            "config":{"Env":["A=b"],"Cmd":["sh"],"Volumes":{"/v":{}},"Healthcheck":{"Test":["CMD","a"],"Interval":1,"Retries":2}}}"#,
    ];
    let complete = |document: &str| {
        let document = document.replace("BLOB", r#""digest":"DIGEST","size":1"#);
        let document = document.replace("DIGEST", &Digest::of(b"").to_string());
        document.replace("MANIFEST", MANIFEST).into_bytes()
    };
    documents.map(complete).into()
}

fn check(input: &[u8]) {
    if let Ok(config) = ImageConfig::parse(input) {
        assert!(!config.platform.os.is_empty() && !config.platform.architecture.is_empty());
    }
    let document = Document::parse(input, None).ok();
    for content_type in [MANIFEST, INDEX, "text/plain"] {
        if let Ok(typed) = Document::parse(input, Some(content_type)) {
            assert_eq!(Some(typed), document);
        }
    }
    match document {
        Some(Document::Image(manifest)) => check_manifest(&manifest, input),
        Some(Document::Index(entries)) => {
            let wanted = Platform::new("linux", "arm", Some("v7"));
            let selected = select(&entries, &wanted).and_then(|entry| entry.platform.as_ref());
            assert!(selected.is_none_or(|offered| wanted.suitability(offered).is_some()));
        }
        None => {}
    }
}

fn check_manifest(manifest: &Manifest, body: &[u8]) {
    let blobs = [&manifest.config].into_iter().chain(&manifest.layers);
    let expected: Vec<String> = blobs.map(|blob| blob.digest.to_string()).collect();
    // A parser that skips a field need not validate it, so the generic one may refuse the body.
    for body in [body, &manifest.to_json()] {
        if let Ok(json) = serde_json::from_slice::<Value>(body) {
            let layers = json["layers"].as_array().into_iter().flatten();
            let blobs = [&json["config"]].into_iter().chain(layers);
            let digests: Vec<&str> = blobs.filter_map(|blob| blob["digest"].as_str()).collect();
            assert_eq!(digests, expected);
        }
    }
}
