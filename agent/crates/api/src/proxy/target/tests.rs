use http::Request;
use wharfie_sys::body::Body;

use super::*;

#[track_caller]
fn check(method: &str, path: &str, expected: bool) {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .body(Body::empty())
        .unwrap();
    let mut request = ApiRequest::new(request).unwrap();
    let path = std::mem::take(&mut request.path);
    let action = path.last().unwrap();
    assert_eq!(needs_host(&request, action), expected, "{method} {path:?}");
}

#[test]
fn streams_files_and_exec_need_the_host() {
    check("GET", "/v1.44/containers/web/logs?follow=1", true);
    check("PUT", "/containers/web/archive?path=/", true);
    check("HEAD", "/containers/web/archive?path=/", true);
    check("POST", "/containers/web/exec", true);
    check("POST", "/containers/web/attach?stream=1", true);
    check("GET", "/containers/web/json", false);
    check("POST", "/containers/web/stop", false);
    check("POST", "/containers/web/wait", false);
    check("DELETE", "/containers/web", false);
}

#[test]
fn every_signal_but_sigkill_needs_the_host() {
    check("POST", "/containers/web/kill?signal=USR1", true);
    check("POST", "/containers/web/kill?signal=15", true);
    check("POST", "/containers/web/kill", false);
    check("POST", "/containers/web/kill?signal=SIGKILL", false);
    check("POST", "/containers/web/kill?signal=NONSENSE", false);
}
