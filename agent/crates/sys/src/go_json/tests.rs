//! Source: responses of dockerd 20.10.24 (Go 1.19.8) to `POST /volumes/create` and `POST /containers/create`.

use std::collections::BTreeMap;

use serde::Serialize;

use super::*;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Body {
    name: String,
    cmd: Vec<String>,
    labels: BTreeMap<String, String>,
    host: Option<Box<Body>>,
    mounts: Vec<Body>,
    networks: BTreeMap<String, Body>,
}

#[track_caller]
fn check(json: &str, expected: &str) {
    let expected: Body = serde_json::from_str(expected).unwrap();
    assert_eq!(from_slice::<Body>(json.as_bytes()).unwrap(), expected);
}

#[test]
fn field_names_match_in_any_case_at_any_depth() {
    check(
        r#"{"name":"a","HOST":{"mounts":[{"nAmE":"b"}]}}"#,
        r#"{"Name":"a","Host":{"Mounts":[{"Name":"b"}]}}"#,
    );
    check(r#"{"Labelſ":{"a":"1"}}"#, r#"{"Labels":{"a":"1"}}"#);
    check(r#"{"Na_me":"a"}"#, "{}");
}

#[test]
fn map_keys_keep_their_case() {
    check(
        r#"{"labels":{"a":"1","A":"2"},"networks":{"name":{"name":"b"}}}"#,
        r#"{"Labels":{"a":"1","A":"2"},"Networks":{"name":{"Name":"b"}}}"#,
    );
}

#[test]
fn the_last_duplicate_takes_precedence_even_over_the_exact_spelling() {
    check(r#"{"Name":"a","name":"b"}"#, r#"{"Name":"b"}"#);
    check(r#"{"name":"a","Name":"b"}"#, r#"{"Name":"b"}"#);
    check(r#"{"Name":"a","Name":"b"}"#, r#"{"Name":"b"}"#);
    check(r#"{"Cmd":["a","b"],"cmd":["c"]}"#, r#"{"Cmd":["c"]}"#);
}

#[test]
fn duplicate_objects_are_merged() {
    check(
        r#"{"Labels":{"a":"1","c":"1"},"labels":{"b":"2","c":"2"}}"#,
        r#"{"Labels":{"a":"1","b":"2","c":"2"}}"#,
    );
    check(
        r#"{"Host":{"Name":"a","Cmd":["b"]},"host":{"cmd":["c"]}}"#,
        r#"{"Host":{"Name":"a","Cmd":["c"]}}"#,
    );
}

#[test]
fn a_later_null_clears_a_map_but_not_a_string() {
    check(r#"{"Labels":{"a":"1"},"labels":null}"#, "{}");
    check(r#"{"Name":"a","name":null}"#, r#"{"Name":"a"}"#);
}

#[test]
fn matching_keeps_unknown_keys_and_nulls() {
    let json = r#"{"name":null,"other":{"name":-1.5},"extra":{"cmd":[]}}"#;
    let mut document: Document = serde_json::from_str(json).unwrap();
    document.match_fields::<Body>().unwrap();
    document.match_field::<Body>("Extra").unwrap();
    assert_eq!(
        Value::from(document).to_string(),
        r#"{"Extra":{"Cmd":[]},"Name":null,"other":{"name":-1.5}}"#
    );
}

#[test]
fn a_flattened_struct_is_an_error_instead_of_losing_fields() {
    #[derive(Debug, Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        _body: Body,
    }
    let error = from_slice::<Flattened>(br#"{"name":"a"}"#).unwrap_err();
    assert_eq!(error.to_string(), "struct Flattened has a flattened field");
}
