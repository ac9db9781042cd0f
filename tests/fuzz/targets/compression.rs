//! Decompressing gzip, zstd, xz and bzip2.
//!
//! - The content does not depend on how the bytes arrive.
//! - A damaged file that has a checksum is refused, or yields its original content.

use std::io::{self, Read, Write as _};
use std::sync::LazyLock;

use wharfie_archive::decompress::decompress;

use super::Target;
use super::damage::Damage;
use super::tarball::Trickle;

pub(super) const TARGET: Target = Target {
    name: "compression",
    check,
    seeds: || SAMPLES.clone(),
    // A window may have 128 MiB, and the zstd decoder rounds its buffer up.
    max_allocation: 257 << 20,
    mutants: 500,
    ..Target::DEFAULT
};

/// The bytes by which the format is recognized.
const MAGIC_BYTES: usize = 6;

/// Short texts, as the programs `xz`, `bzip2` and `zstd` compress them, and a gzip file.
static SAMPLES: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let files = [
        "fd377a585a000004e6d6b4460200210116000000742fe5a3e00017000f5d00379b88ce76e2f4e1bf9621c5dfc00000009f7502fa49654cee00012b1814d09a451fb6f37d010000000004595a",
        "425a6839314159265359d0074093000008d18000104000020184802000223d231086019c334a4c88a78bb9229c28486803a04980",
        "28b52ffd04587d0000486f6e652074776f200a0100eb0a17ebd01eec",
        "28b52ffd04688d0200b24a1309b0eb24498870529875037db3cd35d33cb3cc3177e60cf3c926974cf2c822875c9932c8175b5c31c5134b1c7163c6105fb75e9dfa74e9d1dbd9a11f375e9cf870e1c1cbc981df764dcf72dc1900f2f2427e",
    ];
    let files = files.map(|file| hex::decode(file).unwrap());
    [&files[..], &[gzip(b"one two one two one two\n")]].concat()
});

pub(super) fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn check(input: &[u8]) {
    if let (Ok(whole), Ok(trickled)) = (content(input), content(Trickle(input))) {
        assert!(whole == trickled);
    }
    // The end of the input doubles as the description of a damage.
    let Some((&[sample], damage)) = input
        .last_chunk::<5>()
        .and_then(|end| end.split_first_chunk())
    else {
        return;
    };
    let original = &SAMPLES[usize::from(sample) % SAMPLES.len()];
    let damaged = Damage::split(damage).unwrap().0.apply(original);
    if damaged.starts_with(&original[..MAGIC_BYTES])
        && let Ok(found) = content(damaged.as_slice())
    {
        assert_eq!(found, content(original.as_slice()).unwrap());
    }
}

fn content(file: impl Read + Send) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    decompress(file)?.take(1 << 20).read_to_end(&mut content)?;
    Ok(content)
}
