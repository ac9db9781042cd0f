//! Keeps the pages with the rules short enough to read once. If a new rule does not fit, simplify the rules.

use std::fs;

use crate::root;

/// Each page, and the number of whitespace-separated words that it may have.
const LIMITS: [(&str, usize); 2] = [
    ("docs/explanation/lifecycle.md", 900),
    ("docs/how-to/updates.md", 2000),
];

#[test]
fn the_rules_stay_within_their_word_limits() {
    for (page, limit) in LIMITS {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let words = text.split_whitespace().count();
        assert!(
            words <= limit,
            "{page} has {words} words, but its limit is {limit}"
        );
    }
}
