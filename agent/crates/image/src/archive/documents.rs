//! The JSON documents that `docker import` and `docker save` write. Unlike in a manifest, a field without a value is `null`.

use serde::Serialize;
use wharfie_dockerfile::image::ImageSettings;
use wharfie_model::sorted_json;

use crate::config::RootFs;
use crate::manifest::Descriptor;
use crate::{Digest, Platform, Reference};

#[derive(Serialize)]
struct ImportedConfig<'a> {
    #[serde(flatten)]
    platform: &'a Platform,
    created: &'a str,
    config: &'a ImageSettings,
    history: [ImportStep<'a>; 1],
    rootfs: RootFs,
}

#[derive(Serialize)]
struct ImportStep<'a> {
    created: &'a str,
    comment: &'a str,
}

/// Returns the config of an imported image. Its digest is the image's ID.
pub(super) fn imported_config(
    platform: &Platform,
    settings: &ImageSettings,
    created: &str,
    comment: &str,
    diff_id: Digest,
) -> Vec<u8> {
    sorted_json::to_vec(&ImportedConfig {
        platform,
        created,
        config: settings,
        history: [ImportStep { created, comment }],
        rootfs: RootFs::new(vec![diff_id]),
    })
}

/// An entry of `index.json`: a manifest, with the image's name in its annotations.
#[derive(Serialize)]
pub(super) struct LayoutEntry {
    #[serde(flatten)]
    manifest: Descriptor,
    annotations: Option<NameAnnotations>,
}

#[derive(Serialize)]
struct NameAnnotations {
    #[serde(rename = "io.containerd.image.name")]
    name: String,
    #[serde(rename = "org.opencontainers.image.ref.name")]
    tag: Option<String>,
}

impl LayoutEntry {
    pub(super) fn new(
        media_type: &str,
        digest: Digest,
        size: u64,
        name: Option<&Reference>,
    ) -> Self {
        let media_type = media_type.to_owned();
        Self {
            manifest: Descriptor {
                media_type,
                digest,
                size,
            },
            annotations: name.map(|name| NameAnnotations {
                name: name.canonical(),
                tag: name.tag().map(str::to_owned),
            }),
        }
    }
}

/// An entry of Docker's `manifest.json`. The config and the layers are paths in the archive.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DockerEntry {
    config: String,
    repo_tags: Vec<String>,
    layers: Vec<String>,
}

impl DockerEntry {
    pub(super) fn new<'a>(
        config: &Digest,
        names: &[Reference],
        layers: impl Iterator<Item = &'a Digest>,
    ) -> Self {
        let path = |digest: &Digest| format!("blobs/sha256/{}", digest.hex());
        Self {
            config: path(config),
            repo_tags: names.iter().map(ToString::to_string).collect(),
            layers: layers.map(path).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `HEX` in the expected text stands for the digest of `x`.
    #[track_caller]
    fn check(json: Vec<u8>, expected: &str) {
        let expected = expected.replace("HEX", &Digest::of(b"x").hex());
        assert_eq!(String::from_utf8(json).unwrap(), expected);
    }

    #[test]
    fn the_bytes_of_an_imported_config_are_stable() {
        let settings = ImageSettings {
            user: "app".to_owned(),
            ..ImageSettings::default()
        };
        let platform = "linux/amd64".parse().unwrap();
        let expected = concat!(
            r#"{"architecture":"amd64","config":{"User":"app"},"created":"now","history":[{"comment":"","#,
            r#""created":"now"}],"os":"linux","rootfs":{"diff_ids":["sha256:HEX"],"type":"layers"},"#,
            r#""variant":null}"#,
        );
        check(
            imported_config(&platform, &settings, "now", "", Digest::of(b"x")),
            expected,
        );
    }

    #[test]
    fn the_bytes_of_archive_entries_are_stable() {
        let (digest, name): (_, Reference) = (Digest::of(b"x"), "app:1".parse().unwrap());
        let entries = [None, Some(&name)].map(|name| LayoutEntry::new("a/b", digest, 1, name));
        let expected = concat!(
            r#"[{"annotations":null,"digest":"sha256:HEX","mediaType":"a/b","size":1},"#,
            r#"{"annotations":{"io.containerd.image.name":"docker.io/library/app:1","#,
            r#""org.opencontainers.image.ref.name":"1"},"digest":"sha256:HEX","mediaType":"a/b","size":1}]"#,
        );
        check(sorted_json::to_vec(&entries), expected);
        let entry = DockerEntry::new(&digest, &[name], [digest].iter());
        let expected =
            r#"{"Config":"blobs/sha256/HEX","Layers":["blobs/sha256/HEX"],"RepoTags":["app:1"]}"#;
        check(sorted_json::to_vec(&entry), expected);
    }
}
