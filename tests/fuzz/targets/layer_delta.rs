//! The delta of a layer, as `image send` delivers it.
//!
//! - An intact delta yields the image, whatever has changed since its base.
//! - A damaged delta is refused and leaves no image, or yields the same layer.
//!
//! After the [`Damage`], the input is the new content of the base's only file.

use std::io::Cursor;
use std::sync::Arc;

use wharfie_image::{Image, Images, ImportOptions, Progress, SaveOptions};

use super::damage::Damage;
use super::image_archive::{open, saved};
use super::{Target, block_on};
use crate::sandbox;

pub(super) const TARGET: Target = Target {
    name: "layer-delta",
    check,
    seeds: || Damage::seeds(&[BASE, b"and one more", BASE].concat()).into(),
    needs_sandbox: true,
    mutants: 30,
    ..Target::DEFAULT
};

const BASE: &[u8] =
    b"The first version of a file, with enough words for a match in the second one.";

fn check(input: &[u8]) {
    let Some((damage, content)) = Damage::split(input) else {
        return;
    };
    block_on(async {
        let sender = open(&sandbox::directory("sender")).await;
        let (base, image) = (import(&sender, BASE).await, import(&sender, content).await);
        let options = SaveOptions {
            is_for_node: true,
            bases: Some(base.config.diff_ids.clone()),
            ..SaveOptions::default()
        };
        let intact = saved(&sender, &image, options).await;
        let damaged = with_damaged_delta(&intact, damage);

        let receiver = open(&sandbox::directory("receiver")).await;
        import(&receiver, BASE).await;
        let before = receiver.list().len();
        if (receiver.load(Cursor::new(damaged), &Progress::new()).await).is_err() {
            assert_eq!(receiver.list().len(), before);
            (receiver.load(Cursor::new(intact), &Progress::new()).await).unwrap();
        }
        let (layers, _guard) = receiver.open_layers(&image.config.diff_ids).await.unwrap();
        assert!(std::fs::read(layers[0].join("file")).unwrap() == content);
    });
}

async fn import(images: &Images, content: &[u8]) -> Arc<Image> {
    let (mut layer, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    layer.append_data(&mut header, "file", content).unwrap();
    let layer = Cursor::new(layer.into_inner().unwrap());
    let progress = Progress::new();
    (images
        .import(layer, ImportOptions::default(), &progress)
        .await)
        .unwrap()
}

fn with_damaged_delta(archive: &[u8], damage: Damage) -> Vec<u8> {
    let (mut reader, mut damaged) = (tar::Archive::new(archive), archive.to_vec());
    let mut entries = reader.entries().unwrap().map(Result::unwrap);
    let delta = entries.find(|it| it.path_bytes().starts_with(b"deltas/"));
    let delta = delta.expect("the layer is sent as a delta");
    let (start, size) = (delta.raw_file_position() as usize, delta.size() as usize);
    let mut bytes = damage.apply(&archive[start..start + size]);
    bytes.resize(size, 0);
    damaged[start..start + size].copy_from_slice(&bytes);
    damaged
}
