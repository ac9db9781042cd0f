//! `docker load`: archives in Docker's format and OCI layouts.
//!
//! - Nothing outside the store changes.
//! - A loaded image has the digest of its config as its ID, and has all of its layers.
//! - It survives a restart, and `save` writes an archive from which another store loads the same image.
//!
//! The input extends the [`notation`]. An entry of type `T` holds a layer, with `;` between its entries
//! and `,` between their fields. `#N` stands for the digest of the Nth entry, in hexadecimal.

use std::io::Cursor;
use std::path::Path;
use std::sync::Arc;

use tokio::io::AsyncReadExt as _;
use wharfie_image::{Digest, Image, Images, Progress, RegistryHosts, SaveOptions};

use super::{Target, block_on, notation, texts};
use crate::sandbox;

pub(super) const TARGET: Target = Target {
    name: "image-archive",
    check,
    seeds,
    words: &[
        "#0",
        "#1",
        "#2",
        "#3",
        "blobs/sha256/",
        "sha256:",
        "@sha256:#2",
        "../",
        "\n2 ",
        "\n1 ",
        "null",
        "[]",
        r#""size":18446744073709551615"#,
        r#""os":"unknown""#,
        r#""architecture":"arm64""#,
    ],
    needs_sandbox: true,
    mutants: 60,
    ..Target::DEFAULT
};

fn seeds() -> Vec<Vec<u8>> {
    let blobs = r#"T blobs/sha256/#0 5,d/;0,d/f,text
0 blobs/sha256/#1 {"os":"linux","config":{"Cmd":["sh"]},"rootfs":{"diff_ids":["sha256:#0"]}}
0 blobs/sha256/#2 {"schemaVersion":2,"config":{"digest":"sha256:#1","size":1},"layers":[{"digest":"sha256:#0","size":2560}]}"#;
    let index = |entry: u8| {
        let name = r#""annotations":{"io.containerd.image.name":"app:1"}"#;
        format!(
            r#"0 index.json {{"schemaVersion":2,"manifests":[{{"digest":"sha256:#{entry}","size":1,{name}}}]}}"#
        )
    };
    let platforms = r#"0 blobs/sha256/#3 {"schemaVersion":2,"manifests":[{"digest":"sha256:#2","size":1,"platform":{"os":"linux","architecture":"amd64"}}]}"#;
    let docker = r#"2 old/layer.tar ../blobs/sha256/#0
0 manifest.json [{"Config":"blobs/sha256/#1","RepoTags":["app:1","b/c:d"],"Layers":["old/layer.tar"]}]"#;
    texts(&[
        &format!("{blobs}\n{docker}"),
        &format!("{blobs}\n{}", index(2)),
        &format!("{blobs}\n{platforms}\n{}", index(3)),
        &format!("{blobs}\n{platforms}\n{}\n{docker}", index(3)),
    ])
}

fn check(input: &[u8]) {
    let directory = sandbox::directory("store");
    let loaded = sandbox::writing_only_to(&directory, || {
        block_on(async {
            let store = open(&directory).await;
            store
                .load(Cursor::new(archive(input)), &Progress::new())
                .await
        })
    });
    if let Some(last) = loaded.unwrap_or_default().last() {
        block_on(check_image(&directory, &last.image));
    }
}

async fn check_image(directory: &Path, image: &Image) {
    assert_eq!(image.id, Digest::of(&image.config_json));
    let store = open(directory).await;
    let id = image.id.to_string();
    assert_eq!(store.resolve(&id).unwrap().config, image.config);
    let (layers, _guard) = store.open_layers(&image.config.diff_ids).await.unwrap();
    assert!(layers.iter().all(|layer| layer.is_dir()));
    for tag in &image.tags {
        assert_eq!(store.resolve(&tag.to_string()).unwrap().id, image.id);
    }

    let saved = saved(&store, image, SaveOptions::default()).await;
    let other = open(&sandbox::directory("other")).await;
    let again = other
        .load(Cursor::new(saved), &Progress::new())
        .await
        .unwrap();
    assert_eq!(
        (again[0].image.id, again[0].image.size),
        (image.id, image.size)
    );
}

pub(super) async fn saved(store: &Images, image: &Image, options: SaveOptions) -> Vec<u8> {
    let (writer, mut reader) = tokio::io::duplex(1 << 20);
    let ids = [image.id.to_string()];
    store.save(&ids, options, writer).await.unwrap();
    let mut saved = Vec::new();
    reader.read_to_end(&mut saved).await.unwrap();
    saved
}

pub(super) async fn open(directory: &Path) -> Arc<Images> {
    let no_containers = Box::new(|| Ok(Vec::new()));
    let opened = Images::open(directory, RegistryHosts::of_system([]), no_containers);
    opened.await.unwrap()
}

fn archive(input: &[u8]) -> Vec<u8> {
    let mut entries = notation::parse(input);
    let mut digests = Vec::new();
    for entry in &mut entries {
        entry.data = with_digests(&entry.data, &digests);
        if entry.kind == b'T' {
            let lines = notation::replace(&entry.data, b';', b'\n');
            entry.data = notation::archive(&notation::replace(&lines, b',', b' '));
            entry.kind = b'0';
        }
        digests.push(Digest::of(&entry.data));
        entry.name = with_digests(&entry.name, &digests);
    }
    [&notation::encode(&entries)[..], &notation::END].concat()
}

fn with_digests(text: &[u8], digests: &[Digest]) -> Vec<u8> {
    let mut text = String::from_utf8_lossy(text).into_owned();
    for (number, digest) in digests.iter().enumerate().take(10) {
        text = text.replace(&format!("#{number}"), &digest.hex());
    }
    text.into_bytes()
}
