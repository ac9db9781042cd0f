//! The delta of a build context.
//!
//! - The decoder returns what was encoded.
//! - Arbitrary instructions end in bytes or in an error, within the limit for memory.

use std::io::{self, Read as _, Write as _};

use wharfie_build_input::context_delta::{Decoder, Encoder, index};

use super::Target;
use crate::sandbox;

pub(super) const TARGET: Target = Target {
    name: "context-delta",
    check,
    seeds: || {
        let literal = [&[0][..], &4_u64.to_le_bytes(), b"text"].concat();
        let copy = [&[1][..], &4_u64.to_le_bytes(), &[0; 48]].concat();
        vec![BASE.to_vec(), [literal, copy].concat()]
    },
    needs_sandbox: true,
    mutants: 300,
    ..Target::DEFAULT
};

const BASE: &[u8] = b"the content of an outdated file";

fn check(input: &[u8]) {
    let bases = sandbox::directory("bases");
    std::fs::write(bases.join("0"), BASE).unwrap();
    let mut encoder = Encoder::new(Vec::new(), &index(&bases).unwrap()).unwrap();
    for file in [input, BASE] {
        encoder.write_all(file).unwrap();
        encoder.flush().unwrap();
    }
    let (delta, mut decoded) = (encoder.finish().unwrap(), Vec::new());
    let mut decoder = Decoder::new(delta.as_slice(), bases.clone()).unwrap();
    decoder.read_to_end(&mut decoded).unwrap();
    assert!(decoded == [input, BASE].concat());

    let instructions = zstd::encode_all(input, 1).unwrap();
    let mut decoder = Decoder::new(instructions.as_slice(), bases).unwrap();
    let _bytes_or_error = io::copy(&mut decoder, &mut io::sink());
}
