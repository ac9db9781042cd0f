//! Tests of the rules of routes: what they resolve to, and which ones are refused.

use std::path::Path;

use super::{Case, titles};
use crate::settings;

/// Checks the routes of a service, or its errors.
#[track_caller]
fn check(ingress: &str, expected: &str) {
    let text = format!(
        "services:\n  web:\n    image: x\n    x-wharfie:\n      ingress: {ingress}\n  \
         auth: {{image: y, x-wharfie: {{ingress: {{host: auth.test, port: 91}}}}}}\n\
         secrets: {{users: {{file: users}}, plain: {{environment: SET}}}}\n\
         === users\nann:$2y$05${}\n",
        "a".repeat(53)
    );
    let found = match Case::new(&format!("=== compose.yaml\n{text}")).load() {
        Ok(project) => {
            let routes = project.stack.services["web"].routes.iter();
            Vec::from_iter(routes.map(ToString::to_string)).join("\n")
        }
        Err(error) => {
            let errors = titles(&error.errors);
            assert!(errors.starts_with("compose.yaml:5:"), "{errors}");
            errors.split_once(' ').unwrap().1.trim_end().to_owned()
        }
    };
    assert_eq!(found, expected, "{ingress}");
}

#[test]
fn each_rule_is_one_line() {
    #[rustfmt::skip]
    let rules = [
        ("source_ranges: [192.0.2.1, '2001:db8::/32']", "source_ranges: 192.0.2.1/32 2001:db8::/32"),
        ("basic_auth: users", "basic_auth: shop_users"),
        ("compress: true, sticky: false, maintenance: off", "compress: true"),
        ("forward_auth: 'https://sso.example.com/a'", "forward_auth: https://sso.example.com/a"),
        ("forward_auth: {url: 'http://auth:91', headers: Remote-User}", "forward_auth: http://auth:91/ (headers remote-user)"),
        ("headers: {X-A: 1, Server: ''}", "headers: server= x-a=1"),
        ("hsts: true", "hsts: max-age=31536000"),
        ("hsts: {max_age: 1d, include_subdomains: true}", "hsts: max-age=86400; includeSubDomains"),
        ("maintenance: {except: 10.0.0.0/8}", "maintenance: true (except 10.0.0.0/8)"),
        ("max_body_size: 1k", "max_body_size: 1024"),
        ("rate_limit: 10/s", "rate_limit: 10/1s (burst 10)"),
        ("rate_limit: {rate: 5/10m, burst: 2}", "rate_limit: 5/10m0s (burst 2)"),
        ("sticky: true", "sticky: wharfie_sticky"),
        ("strip_prefix: true", "strip_prefix: /a/b"),
        ("strip_prefix: /a/", "strip_prefix: /a"),
    ];
    for (rule, expected) in rules {
        check(
            &format!("{{host: a.com, path: /a/b, port: 80, {rule}}}"),
            &format!("a.com/a/b to port 80, tls: acme, {expected}"),
        );
    }
    check(
        "{host: www.a.com, redirect: 'https://a.com'}",
        "www.a.com, tls: acme, redirect: https://a.com/ (308)",
    );
    check(
        "{host: a.com, port: 443, tls: passthrough}",
        "a.com to port 443, passthrough: true",
    );
}

#[test]
fn a_rule_that_cannot_work_is_an_error_with_its_line() {
    #[rustfmt::skip]
    let rules = [
        ("source_ranges: []", "`source_ranges` must have addresses or networks"),
        ("source_ranges: ''", "`source_ranges` must have addresses or networks"),
        ("basic_auth: null", "`basic_auth` has no value"),
        ("basic_auth: plain", "`basic_auth` cannot use the secret `plain`: line 1 is not a user with a bcrypt hash"),
        ("basic_auth: users, forward_auth: 'http://auth:91'", "`forward_auth` cannot be combined with `basic_auth`"),
        ("basic_auth: users, path: /a%20b", "the `path` of a protected route must have only one spelling"),
        ("forward_auth: 'http://sso'", "`forward_auth` names `sso`, which is not an active service"),
        ("forward_auth: 'http://auth'", "`forward_auth` needs a route to port 80 of service `auth`"),
        ("headers: {Content-Length: 1}", "a rule cannot change the header `Content-Length`"),
        ("hsts: true, tls: off", "`hsts` needs a route with HTTPS"),
        ("hsts: {preload: true}", "`preload` needs `include_subdomains` and at least `365d`"),
        ("maintenance: {page: ./page.html}", "`page` must be HTML of at most 64 KiB"),
        ("max_body_size: 0", "`max_body_size` must be a size above 0"),
        ("rate_limit: 10", "`rate_limit` must be a number of requests in at most a day"),
        ("rate_limit: {rate: 1/s, brust: 2}", "`rate_limit` has no setting `brust`"),
        ("redirect: b.com", "`redirect` needs a URL with `http://` or `https://`"),
        ("redirect: 'https://a.com'", "the redirect leads to an endless loop"),
        ("redirect: 'https://a.com/new'", "the redirect leads to an endless loop"),
        ("redirect: 'https://b.com?c=d'", "the URL of `redirect` cannot have a query"),
        ("redirect: 'https://b.com', port: 80", "`port` cannot be combined with `redirect`"),
        ("strip_prefix: true", "`strip_prefix` needs a `path` that begins with the prefix"),
        ("tls: passthrough, basic_auth: users", "`basic_auth` cannot be combined with `tls: passthrough`"),
    ];
    for (rule, expected) in rules {
        check(&format!("{{host: a.com, {rule}}}"), expected);
    }
    check(
        "[{host: a.com, tls: passthrough}, {host: a.com, path: /a}]",
        "`tls: passthrough` takes the whole domain, including a.com/a",
    );
    check(
        "[{host: a.com, path: /api, strip_prefix: true}, {host: a.com, path: /admin, basic_auth: users}]",
        "`strip_prefix` lets every client past the rules of a.com/admin",
    );
    check(
        "[{host: '*.a.com', path: /admin, basic_auth: users}, {host: b.a.com}]",
        "b.a.com lets every client past the rules of *.a.com/admin",
    );
}

#[test]
fn redirects_are_followed_through_all_routes() {
    let endless = "the redirect leads to an endless loop";
    check("{host: '*.a.com', redirect: 'http://www.a.com'}", endless);
    check(
        "{host: '*.test', redirect: 'http://auth.test'}",
        "*.test, tls: off, redirect: http://auth.test/ (308)",
    );
    check(
        "[{host: a.test, redirect: 'http://a.test/new'}, {host: a.test, path: /new, port: 80}]",
        "a.test, tls: off, redirect: http://a.test/new (308)\na.test/new to port 80, tls: off",
    );
}

#[test]
fn the_proxy_protocol_needs_trusted_proxies() {
    let read = |text: &str| settings::read(Path::new("/agent.yaml"), text);
    let (valid, _) = read("trusted-proxies: 192.0.2.1\nproxy-protocol: true").unwrap();
    let proxies = valid.trusted_proxies;
    assert!(proxies.proxy_protocol && proxies.contains([192, 0, 2, 1].into()));
    assert_eq!(
        titles(&read("proxy-protocol: true").unwrap_err().errors),
        "agent.yaml:1:17 `proxy-protocol` needs `trusted-proxies`\n"
    );
}

#[test]
fn a_trusted_service_is_named_with_its_stack() {
    let read = |text: &str| settings::read(Path::new("/agent.yaml"), text);
    let (valid, _) = read("trusted-proxies: [192.0.2.0/24, service:edge/tunnel]").unwrap();
    let proxies = valid.trusted_proxies;
    assert_eq!(proxies.services, [("edge".to_owned(), "tunnel".to_owned())]);
    assert_eq!(proxies.networks.len(), 1);
    assert_eq!(
        titles(
            &read("trusted-proxies: service:edge_tunnel")
                .unwrap_err()
                .errors
        ),
        "agent.yaml:1:18 `edge_tunnel` does not name a stack and a service\n"
    );
}
