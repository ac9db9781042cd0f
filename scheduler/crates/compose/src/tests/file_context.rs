//! Tests `context` in the top-level `x-wharfie`.

use super::Case;

const FETCHED: &str = "=== /fetched/app/compose.yaml\nx-wharfie: {context: theirs}\nservices: {a: {image: b}}\n";

#[track_caller]
fn check(files: &str, expected: Option<(&str, bool)>) {
    let context = Case::new(&format!("=== compose.yaml\n{files}\n{FETCHED}")).project().context;
    let actual = context.as_ref().map(|it| (it.name.as_str(), it.is_fetched));
    assert_eq!(actual, expected);
}

#[test]
fn the_last_file_names_the_context() {
    check("services: {}", None);
    check("x-wharfie: {context: $SET}", Some(("value", false)));
    check(
        "x-wharfie: {context: prod}\n=== compose.test.yaml\nx-wharfie: {context: test}",
        Some(("test", false)),
    );
}

#[test]
fn the_context_of_a_fetched_file_is_marked() {
    check("include: ['git://host/app']", Some(("theirs", true)));
    check(
        "include: ['git://host/app']\nx-wharfie: {context: prod}",
        Some(("prod", false)),
    );
}

#[test]
fn a_misspelled_extension_is_an_error_if_it_has_settings() {
    let loads = |text: &str| Case::new(&format!("=== compose.yaml\n{text}\n")).load().is_ok();
    assert!(!loads("x-warfie: {context: prod}"));
    assert!(!loads("x-Wharfie: {context: prod}"));
    assert!(!loads("services: {a: {image: b, x-wharfi: {ingress: [a.example.com]}}}"));
    assert!(loads("x-warfie: {own: 1}"));
    assert!(loads("x-wharfie2: {context: prod}"));
    assert!(loads("x-build: {context: .}"));
}

#[test]
fn a_fetched_file_cannot_undo_a_local_context() {
    let load = |fetched: &str| {
        let files = format!(
            "=== compose.yaml\nx-wharfie: {{context: prod}}\n\
             === compose.test.yaml\ninclude: ['git://host/app']\n\
             === /fetched/app/compose.yaml\nx-wharfie: {fetched}\nservices: {{a: {{image: b}}}}\n"
        );
        Case::new(&files).load().ok().map(|project| project.context.map(|it| (it.name, it.is_fetched)))
    };
    for fetched in ["{context: other}", "{context: !reset null}", "!reset null", "!override {}"] {
        assert_eq!(load(fetched), None, "{fetched}");
    }
    assert_eq!(load("{context: prod}"), Some(Some(("prod".to_owned(), false))));
}
