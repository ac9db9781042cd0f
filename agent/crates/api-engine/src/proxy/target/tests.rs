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
    let request = ApiRequest::new(request).unwrap();
    assert_eq!(signals_process(&request), expected, "{method} {path}");
}

#[test]
fn every_signal_but_sigkill_needs_the_host() {
    check("POST", "/containers/web/kill?signal=USR1", true);
    check("POST", "/containers/web/kill?signal=15", true);
    check("POST", "/containers/web/kill", false);
    check("POST", "/containers/web/kill?signal=SIGKILL", false);
    check("POST", "/containers/web/kill?signal=NONSENSE", false);
}
