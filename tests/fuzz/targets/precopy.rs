//! Receiving the passes of a moving volume.
//!
//! - Nothing outside the destination and its pool changes.
//! - The pool has only regular files, so that no later instruction can follow a link.

use std::fs;

use wharfie_archive::{Root, precopy};

use super::{Target, notation};
use crate::sandbox;

pub(super) const TARGET: Target = Target {
    name: "precopy",
    check,
    seeds: || super::texts(STREAMS),
    words: notation::WORDS,
    needs_sandbox: true,
    mutants: 150,
    ..Target::DEFAULT
};

const STREAMS: &[&str] = &[
    "0 @file/1/4\n0 @data/0 text\n0 @sync\n5 ./\n0 @file/1/9\n0 @data/6 end\n0 ./a  mode=4755\n1 ./b ./a",
    "2 ./out /outside\n2 ./up ../pool\n0 @file/2/1\n0 ./out/file\n0 @file/3/0\n0 ./up/2",
];

fn check(input: &[u8]) {
    let (stream, directory) = (notation::archive(input), sandbox::directory("volume"));
    let [data, pool] = ["data", "pool"].map(|name| directory.join(name));
    [&data, &pool]
        .iter()
        .for_each(|it| fs::create_dir(it).unwrap());
    let root = Root::of_host(&data).unwrap();
    sandbox::writing_only_to(&directory, || {
        precopy::receive(&root, &pool, stream.as_slice(), || Ok(())).is_ok()
    });
    for entry in fs::read_dir(pool).unwrap() {
        assert!(entry.unwrap().file_type().unwrap().is_file());
    }
}
