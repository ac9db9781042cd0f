//! Unpacking an image layer.
//!
//! - Nothing outside the layer's directory changes.
//! - A layer cannot give instructions to overlayfs, except through whiteouts.
//! - If unpacking succeeds, the layer is within its limits, and its last file is there as described.

use std::sync::atomic::AtomicBool;

use wharfie_image::internal::{LayerLimits, unpack_layer};

use super::{Target, notation, tree, unpack};
use crate::sandbox;

pub(super) const TARGET: Target = Target {
    name: "layer",
    check,
    seeds: notation::seeds,
    words: notation::WORDS,
    needs_sandbox: true,
    mutants: 150,
    ..Target::DEFAULT
};

const LIMITS: LayerLimits = LayerLimits {
    entries: 100,
    bytes: 1 << 20,
};

fn check(input: &[u8]) {
    let archive = notation::archive(input);
    let directory = sandbox::directory("layer");
    let unpacked = sandbox::writing_only_to(&directory, || {
        unpack_layer(
            archive.as_slice(),
            &directory,
            LIMITS,
            &AtomicBool::new(false),
        )
    });
    let Ok(layer) = unpacked else {
        return;
    };
    assert!(layer.size <= LIMITS.bytes, "{} bytes", layer.size);
    for (path, file) in tree::read(&directory).unwrap_or_default() {
        for (name, value) in file.xattrs {
            let is_for_overlayfs = name.to_string_lossy().starts_with("trusted.");
            let is_opaque = name == "trusted.overlay.opaque" && value == b"y";
            assert!(!is_for_overlayfs || is_opaque, "{path:?} has {name:?}");
        }
    }
    unpack::check_last_file(&archive, &directory);
}
