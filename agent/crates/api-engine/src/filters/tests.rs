use super::*;

fn filters(json: &str) -> Filters {
    Filters::parse(json).unwrap()
}

fn labels(text: &str) -> BTreeMap<String, String> {
    text.split_whitespace()
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

#[test]
fn parses_both_forms_alike() {
    assert_eq!(
        filters(r#"{"label":{"a=b":true}}"#),
        filters(r#"{"label":["a=b"]}"#)
    );
    assert_eq!(
        filters(r#"{"label":{"a":false}}"#).values("label"),
        &[] as &[String]
    );
    assert_eq!(
        filters(r#"{"label":null}"#).values("label"),
        &[] as &[String]
    );
}

#[test]
fn all_labels_must_match() {
    let both = filters(r#"{"label":["a=1","b"]}"#);
    assert!(both.match_labels(&labels("a=1 b=2")));
    assert!(!both.match_labels(&labels("a=1")));
    assert!(!both.match_labels(&labels("a=2 b=2")));
    assert!(!filters(r#"{"label!":["a"]}"#).match_labels(&labels("a=1")));
}

#[test]
fn one_of_several_values_must_match() {
    let either = filters(r#"{"status":["running","paused"]}"#);
    assert!(either.any("status", |status| status == "paused"));
    assert!(!either.any("status", |status| status == "exited"));
    assert!(either.any("id", |_| false), "a key without values");
}

#[test]
fn names_are_regular_expressions() {
    let names =
        |pattern: &str| Filters(BTreeMap::from([("name".into(), vec![pattern.into()])])).names();
    assert!(names("^/?web$").unwrap().matches("web"));
    assert!(names("^/?web$").unwrap().matches("/web"));
    assert!(!names("^web$").unwrap().matches("web2"));
    assert!(names("eb").unwrap().matches("web2"));
    assert!(names("(").is_err());
}

#[test]
fn invalid_filters_are_refused() {
    for text in ["x", "[]", r#"{"label":1}"#, r#"{"label":[1]}"#] {
        assert!(Filters::parse(text).is_err(), "{text}");
    }
    let params = Params::of(&"/x?filters=%7B%22x%22%3A%5B%22y%22%5D%7D".parse().unwrap());
    let error = Filters::read(&params, &["label"]).unwrap_err();
    assert_eq!(error.to_string(), "invalid filter 'x'");
}
