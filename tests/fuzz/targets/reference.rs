//! Image references, digests and platforms.
//!
//! - Each form in which one is printed parses to the same value.
//! - The parts of a reference cannot leave their places in a registry's URL.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use wharfie_image::{Digest, Platform, Reference};

use super::{Target, texts};

pub(super) const TARGET: Target = Target {
    name: "reference",
    check,
    seeds,
    words: &[
        "library/",
        "docker.io/",
        "index.docker.io/",
        "localhost",
        "[::1]",
        ":5000",
        "/",
        "@",
        "..",
        "__",
    ],
    mutants: 5000,
    ..Target::DEFAULT
};

fn seeds() -> Vec<Vec<u8>> {
    let digest = Digest::of(b"").to_string();
    let pinned = format!("registry.example:5000/a/b-c:1.0@{digest}");
    texts(&[
        "busybox",
        "me/app:1",
        "[::1]:80/a_b",
        "linux/arm/v7",
        &digest,
        &pinned,
    ])
}

fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    parse_and_print::<Digest>(&text);
    parse_and_print::<Platform>(&text);
    let Some(reference) = parse_and_print::<Reference>(&text) else {
        return;
    };
    assert_eq!(reference.canonical().parse().as_ref(), Ok(&reference));
    assert!(!reference.registry().contains(['/', '@', '?', '#', '\\']));
    for segment in reference.path().split('/').chain(reference.tag()) {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        assert!(segment.bytes().all(is_plain) && !["", ".", ".."].contains(&segment));
    }
}

fn parse_and_print<T: FromStr + Display + Debug + PartialEq>(text: &str) -> Option<T> {
    let value: T = text.parse().ok()?;
    assert_eq!(value.to_string().parse().ok().as_ref(), Some(&value));
    Some(value)
}
