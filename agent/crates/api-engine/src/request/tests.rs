use wharfie_api_types::docker::config::CreateBody;
use wharfie_api_types::docker::exec::ExecStart;
use wharfie_api_types::docker::volume::VolumeCreate;

use super::*;
use crate::docker::create::match_create_fields;

fn post(path: &str, body: &'static str) -> ApiRequest {
    ApiRequest::new(Request::post(path).body(Body::from(body)).unwrap()).unwrap()
}

#[track_caller]
fn check(path: &str, expected: &str) {
    let request = Request::builder().uri(path).body(Body::empty()).unwrap();
    let parsed = match ApiRequest::new(request) {
        Ok(request) => format!("{:?}", request.endpoint),
        Err(error) => error.to_string(),
    };
    assert_eq!(parsed, expected);
}

#[test]
fn the_version_in_a_path_is_optional() {
    check("/_ping", "Some(System(Ping))");
    check("/v1.24/containers/json", "Some(Container(List))");
    check("/v1.55/containers/json?all=1", "Some(Container(List))");
    check("/v1/containers/json", "None");
}

#[test]
fn unknown_versions_are_rejected_with_the_docker_message() {
    check(
        "/v1.23/info",
        "client version 1.23 is too old. Minimum supported API version is 1.24, please upgrade your client to a newer version",
    );
    check(
        "/v1.56/info",
        "client version 1.56 is too new. Maximum supported API version is 1.55",
    );
}

#[test]
fn paths_with_empty_segments_or_broken_escapes_do_not_exist() {
    for path in [
        "/",
        "//containers/json",
        "/containers//json",
        "/v1.41",
        "/a%2",
        "/a%zz",
        "/a%+1",
        "/a%ff",
    ] {
        check(path, "page not found");
    }
}

#[tokio::test]
async fn null_counts_as_absent() {
    let body = r#"{"a":null,"b":[null,1],"ExposedPorts":{"80/tcp":null},"c":{"d":null}}"#;
    let request = Request::builder().uri("/x").body(Body::from(body)).unwrap();
    let read: Value = ApiRequest::new(request).unwrap().json().await.unwrap();
    assert_eq!(
        read.to_string(),
        r#"{"ExposedPorts":{"80/tcp":{}},"b":[1],"c":{}}"#
    );
}

#[tokio::test]
async fn invalid_json_is_a_bad_request() {
    for body in ["{", "[1", "{\"a\":}", "\u{0}"] {
        let request = Request::builder().uri("/x").body(Body::from(body)).unwrap();
        let read = ApiRequest::new(request).unwrap().json::<Value>().await;
        assert!(matches!(read, Err(EngineError::BadRequest(_))), "{body}");
    }
}

/// Source: responses of dockerd 20.10.24.
#[tokio::test]
async fn a_create_request_has_field_names_in_any_case() {
    let body = r#"{
        "image": "a", "cmd": "sh", "LABELS": {"a": "1", "A": "2"}, "exposedports": {"80/tcp": null},
        "hostconfig": {
            "ReadOnlyRootfs": true, "capDrop": ["ALL"], "NanoCPUs": 500000000, "dns": null,
            "consolesize": [24, 80], "mounts": [{"target": "/v", "Readonly": true}]
        },
        "networkingconfig": {"endpointsconfig": {"Back": null, "front": {"aliases": ["b"]}}}
    }"#;
    let expected = r#"{
        "Image": "a", "Cmd": ["sh"], "Labels": {"a": "1", "A": "2"}, "ExposedPorts": {"80/tcp": {}},
        "HostConfig": {
            "ReadonlyRootfs": true, "CapDrop": ["ALL"], "NanoCpus": 500000000,
            "ConsoleSize": [24, 80], "Mounts": [{"Target": "/v", "ReadOnly": true}]
        },
        "NetworkingConfig": {"EndpointsConfig": {"Back": {}, "front": {"Aliases": ["b"]}}}
    }"#;
    let mut request = post("/containers/create", body);
    let read: CreateBody = request.json_with(match_create_fields).await.unwrap();
    let expected = CreateBody::from_record(expected).unwrap();
    assert_eq!(read.chosen_fields(), expected.chosen_fields());
}

#[tokio::test]
async fn only_docker_endpoints_ignore_the_case_of_field_names() {
    let name = async |path| {
        let read: VolumeCreate = post(path, r#"{"name":"data"}"#).json().await.unwrap();
        read.name
    };
    assert_eq!(name("/volumes/create").await, "data");
    assert_eq!(name("/x/cluster/init").await, "");
    let mut request = post("/exec/1/start", r#"{"tty":true}input"#);
    assert!(request.first_json::<ExecStart>().await.unwrap().tty);
}

#[test]
fn values_are_counted_outside_of_strings() {
    let list = |item: &str, count| format!("[{}0]", format!("{item},").repeat(count));
    let check = |json: String| super::has_too_many_values(json.as_bytes());
    assert!(check(list("{}", super::MAX_COLLECTIONS)));
    assert!(check(list(r#""\\""#, super::MAX_STRINGS + 1)));
    assert!(!check(list(r#""\"{[""#, super::MAX_COLLECTIONS)));
}
