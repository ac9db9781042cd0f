//! Parses the value of each rule of a route. [`rules`](super::rules) checks how they combine.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use wharfie_model::http_url::HttpUrl;
use wharfie_model::route_rules::{ForwardAuth, Maintenance, RateLimit, Redirect};
use wharfie_syntax::diagnostic::Span;
use wharfie_syntax::value::{parse_bool, parse_bytes, parse_duration};

use crate::document::{Node, Value};
use crate::schema::{Attribute, extension};

const DEFAULT_COOKIE: &str = "wharfie_sticky";
/// Every ingress node gets the page with each assignment.
const MAX_PAGE_BYTES: usize = 64 << 10;
const MAX_HEADERS: usize = 100;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const YEAR_SECONDS: u64 = 365 * DAY.as_secs();
/// Headers that say how a message is transferred, and where to.
const MANAGED_HEADERS: [&str; 9] = [
    "connection",
    "content-encoding",
    "content-length",
    "host",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// A value that cannot be used.
pub(super) struct Invalid {
    pub(super) span: Span,
    pub(super) title: String,
    pub(super) help: String,
}

pub(super) type Parsed<T> = Result<T, Invalid>;

pub(super) fn invalid(span: Span, title: impl Into<String>, help: impl Into<String>) -> Invalid {
    Invalid {
        span,
        title: title.into(),
        help: help.into(),
    }
}

/// Returns the text of a scalar, and an empty string for anything else.
pub(super) fn scalar(node: &Node) -> String {
    match &node.value {
        Value::Plain(text) | Value::Text(text) => text.to_string(),
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::Float(value) => value.to_string(),
        Value::Null | Value::Seq(_) | Value::Map(_) => String::new(),
    }
}

pub(super) fn one_or_more(node: &Node) -> &[Node] {
    match node.items() {
        [] => std::slice::from_ref(node),
        items => items,
    }
}

/// Returns the main value of a rule, which is written alone or under the first of its settings.
fn main_value<'a>(rule: &str, node: &'a Node, settings: &[Attribute]) -> Parsed<&'a Node> {
    let keys = extension::names(settings);
    match node.entries().find(|(name, _)| !keys.contains(name)) {
        Some((name, entry)) => Err(invalid(
            entry.key,
            format!("`{rule}` has no setting `{name}`"),
            format!("it has {}", keys.join(", ")),
        )),
        None => Ok(keys.first().and_then(|key| node.get(key)).unwrap_or(node)),
    }
}

pub(super) fn flag(name: &str, node: &Node) -> Parsed<bool> {
    let title = format!("`{name}` must be `true` or `false`");
    parse_bool(&scalar(node)).ok_or_else(|| invalid(node.span, title, "write `true` to turn it on"))
}

pub(super) fn networks(name: &str, node: &Node) -> Parsed<Vec<IpNet>> {
    let network = |item: &Node| {
        let text = scalar(item);
        let single = text.parse::<IpAddr>().map(|it| it.to_canonical().into());
        text.parse::<IpNet>().or(single).map_err(|_| {
            let title = format!("`{name}` must have addresses or networks");
            let help = "for example, write `[192.0.2.7, 10.0.0.0/8]`";
            invalid(item.span, title, help)
        })
    };
    one_or_more(node).iter().map(network).collect()
}

/// Parses `100/s`, `5/10m` or `{rate: 100/s, burst: 500}`.
pub(super) fn rate_limit(node: &Node) -> Parsed<RateLimit> {
    let count = |text: &str| text.parse::<u32>().ok().filter(|count| *count > 0);
    let parse = |text: &str| {
        let (requests, period) = text.split_once('/')?;
        let period = parse_duration(period).or_else(|_| parse_duration(&format!("1{period}")));
        let period = period.ok().filter(|it| !it.is_zero() && *it <= DAY)?;
        Some((count(requests)?, period))
    };
    let rate = main_value("rate_limit", node, extension::RATE_LIMIT)?;
    let (requests, period) = parse(&scalar(rate)).ok_or_else(|| {
        let title = "`rate_limit` must be a number of requests in at most a day";
        invalid(rate.span, title, "for example, write `100/s` or `5/10m`")
    })?;
    let burst = match node.get("burst") {
        Some(burst) => count(&scalar(burst)).ok_or_else(|| {
            let title = "`burst` must be a number of requests";
            invalid(burst.span, title, "write at least 1")
        })?,
        None => requests,
    };
    Ok(RateLimit {
        requests,
        period,
        burst,
    })
}

/// Parses `true` or `{page: HTML, except: NETWORKS}`.
pub(super) fn maintenance(node: &Node) -> Parsed<Option<Maintenance>> {
    if node.as_map().is_none() {
        return Ok(flag("maintenance", node)?.then(Maintenance::default));
    }
    let span = main_value("maintenance", node, extension::MAINTENANCE)?.span;
    let page = node.get("page").map(scalar);
    if (page.as_ref()).is_some_and(|page| !page.contains('<') || page.len() > MAX_PAGE_BYTES) {
        let title = "`page` must be HTML of at most 64 KiB";
        let help = "write the page itself, such as `<h1>Back at noon</h1>`";
        return Err(invalid(span, title, help));
    }
    let except = node.get("except").map(|it| networks("except", it));
    let except = except.transpose()?.unwrap_or_default();
    Ok(Some(Maintenance { page, except }))
}

fn url(rule: &str, node: &Node, example: &str) -> Parsed<HttpUrl> {
    scalar(node).parse().map_err(|_| {
        let title = format!("`{rule}` needs a URL with `http://` or `https://`");
        invalid(node.span, title, format!("for example, write `{example}`"))
    })
}

/// Parses `URL` or `{url: URL, status: 302}`.
pub(super) fn redirect(node: &Node) -> Parsed<Redirect> {
    let target = main_value("redirect", node, extension::REDIRECT)?;
    let url = url("redirect", target, "https://example.com")?;
    if url.path.contains('?') {
        let title = "the URL of `redirect` cannot have a query";
        let help = "remove it: the path and the query of each request are appended";
        return Err(invalid(target.span, title, help));
    }
    let status = match node.get("status").map(|it| (it, scalar(it).parse::<u16>())) {
        None => 308,
        Some((_, Ok(status @ (301 | 302 | 303 | 307 | 308)))) => status,
        Some((status, _)) => {
            let title = "`status` must be that of a redirect";
            return Err(invalid(
                status.span,
                title,
                "write 301, 302, 303, 307 or 308",
            ));
        }
    };
    Ok(Redirect { url, status })
}

pub(super) fn max_body_size(node: &Node) -> Parsed<u64> {
    let size = parse_bytes(&scalar(node)).ok().filter(|size| *size > 0);
    let help = "for example, write `10m`; without the rule, there is no limit";
    size.ok_or_else(|| invalid(node.span, "`max_body_size` must be a size above 0", help))
}

/// Parses `URL` or `{url: URL, headers: NAMES}`. The caller finds out whether the URL names a service.
pub(super) fn forward_auth(node: &Node) -> Parsed<ForwardAuth> {
    let server = main_value("forward_auth", node, extension::FORWARD_AUTH)?;
    let names = node.get("headers").map(one_or_more).unwrap_or_default();
    let names = names.iter().map(|it| header_name(&scalar(it), it.span));
    Ok(ForwardAuth {
        url: url("forward_auth", server, "http://auth:9091/verify")?,
        service: None,
        headers: names.collect::<Parsed<_>>()?,
    })
}

/// Parses `true`, which stands for the route's path, or the first segments of that path.
pub(super) fn strip_prefix(node: &Node, path: &str) -> Parsed<Option<String>> {
    let text = scalar(node);
    let prefix = match parse_bool(&text) {
        Some(false) => return Ok(None),
        Some(true) => path.trim_end_matches('/'),
        None => text.trim_end_matches('/'),
    };
    if prefix.is_empty() || !is_below(path, prefix) {
        let title = "`strip_prefix` needs a `path` that begins with the prefix";
        let help = "for example, write `path: /api, strip_prefix: true`";
        return Err(invalid(node.span, title, help));
    }
    Ok(Some(prefix.to_owned()))
}

/// Returns whether `path` begins with the whole segments of `prefix`.
pub(super) fn is_below(path: &str, prefix: &str) -> bool {
    let rest = path.strip_prefix(prefix.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Parses `true` or `{cookie: NAME}`.
pub(super) fn sticky(node: &Node) -> Parsed<Option<String>> {
    if node.as_map().is_none() {
        return Ok(flag("sticky", node)?.then(|| DEFAULT_COOKIE.to_owned()));
    }
    let cookie = main_value("sticky", node, extension::STICKY)?;
    let name = scalar(cookie);
    // Browsers put conditions on cookies such as `__Host-id`.
    if !is_token(&name) || name.starts_with("__") {
        let help = "use letters, digits, `-` and `_`, and begin with a letter";
        return Err(invalid(
            cookie.span,
            "`cookie` must be a name that does not begin with `__`",
            help,
        ));
    }
    Ok(Some(name))
}

pub(super) fn headers(node: &Node) -> Parsed<BTreeMap<String, String>> {
    if !(1..=MAX_HEADERS).contains(&node.entries().count()) {
        let title = format!("`headers` must be a mapping of 1 to {MAX_HEADERS} headers");
        let help = "for example, write `{X-Frame-Options: DENY}`";
        return Err(invalid(node.span, title, help));
    }
    let mut headers = BTreeMap::new();
    for (name, entry) in node.entries() {
        let value = scalar(&entry.node).trim().to_owned();
        let is_scalar = !matches!(entry.node.value, Value::Seq(_) | Value::Map(_));
        if !is_scalar || !value.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            let title = format!("the value of `{name}` must be one line of ASCII text");
            let help = "an empty value removes the header";
            return Err(invalid(entry.node.span, title, help));
        }
        if (headers.insert(header_name(name, entry.key)?, value)).is_some() {
            let title = format!("`headers` has `{name}` twice");
            return Err(invalid(entry.key, title, "the names are case-insensitive"));
        }
    }
    Ok(headers)
}

fn header_name(name: &str, span: Span) -> Parsed<String> {
    let lowercase = name.to_ascii_lowercase();
    if !is_token(name) {
        let title = format!("`{name}` is not the name of a header");
        return Err(invalid(span, title, "use letters, digits and `-`"));
    }
    if MANAGED_HEADERS.contains(&lowercase.as_str()) {
        let title = format!("a rule cannot change the header `{name}`");
        return Err(invalid(span, title, "the ingress sets it for each message"));
    }
    Ok(lowercase)
}

fn is_token(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=256).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Parses `true`, `180d` or `{max_age: 180d, include_subdomains: true, preload: true}` into the
/// header's value.
///
/// Source: RFC 6797, section 6.1, and the requirements of hstspreload.org.
pub(super) fn hsts(node: &Node) -> Parsed<Option<String>> {
    let age = main_value("hsts", node, extension::HSTS)?;
    let text = scalar(age);
    let seconds = match (parse_duration(&text), parse_bool(&text)) {
        (Ok(duration), _) => duration.as_secs(),
        (_, Some(false)) => return Ok(None),
        (_, Some(true)) => YEAR_SECONDS,
        _ if age.as_map().is_some() => YEAR_SECONDS,
        _ => {
            let title = "`hsts` must be `true` or a duration";
            return Err(invalid(age.span, title, "for example, write `180d`"));
        }
    };
    let option = |name: &str| node.get(name).map_or(Ok(false), |it| flag(name, it));
    let options = match (option("include_subdomains")?, option("preload")?) {
        (false, false) => "",
        (true, false) => "; includeSubDomains",
        (true, true) if seconds >= YEAR_SECONDS => "; includeSubDomains; preload",
        (_, true) => {
            let title = "`preload` needs `include_subdomains` and at least `365d`";
            return Err(invalid(node.span, title, "browsers preload no other sites"));
        }
    };
    Ok(Some(format!("max-age={seconds}{options}")))
}
