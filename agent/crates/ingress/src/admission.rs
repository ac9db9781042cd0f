//! Applies a route's rules to a request, and to its response.
//!
//! ```text
//! source_ranges ─► rate_limit ─► maintenance ─► redirect ─► max_body_size ─► auth ─► strip_prefix ─► container
//!      403            429           503           3xx            413          401                        │
//!       └──────────────┴─────────────┴─────────────┴──────────────┴────────────┴─► headers, hsts ◄─ compress, sticky
//! ```
//!
//! The cheap checks come first, so that refused clients cannot keep bcrypt or an auth server busy.
//!
//! The steps are our own, in a fixed order, and only compression uses tower-http. A stack of tower layers would be
//! rebuilt with each change of the containers, and every route would pay for it.

use std::net::SocketAddr;
use std::time::Instant;

use http::header::{self, HeaderValue};
use http::{Response, StatusCode, Uri, request};
use http_body_util::Either;
use wharfie_model::route_rules::{Maintenance, Redirect, is_in};

use super::body::BodyError;
use super::compression;
use super::forward_auth::{self, Services};
use super::reply::{Reply, bad_body, retry_later, text};
use super::retry::Outgoing;
use super::rules::Rules;
use super::rules::basic_auth::{LoginError, Users};
use super::table::Route;
use super::trusted_proxies::Client;

const MAINTENANCE_PAGE: &str = "<!DOCTYPE html>\n<title>Down for maintenance</title>\n\
    <h1>Down for maintenance</h1>\n<p>Please try again later.</p>";

/// Prepares a request for the containers, or returns the response that it gets instead.
pub(super) async fn admit(
    route: &Route,
    request: &mut Outgoing<'_>,
    client: Client,
    services: Services<'_>,
) -> Result<(), Reply> {
    let Some(rules) = &route.rules else {
        return Ok(());
    };
    if let Some(reply) = refusal(route, rules, &request.parts, client) {
        return Err(reply);
    }
    if let Some(limit) = rules.settings().max_body_size
        && !request.body.limit(limit)
    {
        return Err(bad_body(BodyError::TooLarge));
    }
    if let Some(users) = &rules.users {
        log_in(users, &mut request.parts).await?;
    }
    if let Some(server) = &rules.auth_server {
        let (stack, _) = route.names();
        forward_auth::check(server, stack, request, client, services).await?;
    }
    if let Some(prefix) = &rules.settings().strip_prefix
        && strip_prefix(&mut request.parts, prefix).is_none()
    {
        return Err(text(StatusCode::BAD_REQUEST, "the path is invalid"));
    }
    Ok(())
}

/// Completes a response. `backend` is the container that has sent it, if any.
pub(super) fn finish(
    route: &Route,
    request: &request::Parts,
    client: Client,
    mut reply: Reply,
    backend: Option<SocketAddr>,
) -> Reply {
    let Some(rules) = &route.rules else {
        return reply;
    };
    let (headers, is_https) = (reply.headers_mut(), client.scheme == "https");
    for (name, value) in &rules.headers {
        if value.is_empty() {
            headers.remove(name);
        } else {
            headers.insert(name.clone(), value.clone());
        }
    }
    // Source: RFC 6797, section 7.2.
    if let Some(policy) = rules.hsts.as_ref().filter(|_| is_https) {
        headers.insert(header::STRICT_TRANSPORT_SECURITY, policy.clone());
    }
    if let (Some(sticky), Some(backend)) = (&rules.sticky, backend)
        && let Some(cookie) = sticky.set_cookie(&request.headers, backend, route.path(), is_https)
    {
        headers.append(header::SET_COOKIE, cookie);
    }
    match reply.into_parts() {
        (parts, Either::Left(Either::Left(body)))
            if rules.settings().compress && compression::is_worthwhile(request, &parts) =>
        {
            match compression::compress(request, Response::from_parts(parts, body)) {
                Some(response) => response.map(|body| Either::Left(Either::Right(body))),
                None => text(StatusCode::BAD_GATEWAY, "cannot compress the response"),
            }
        }
        (parts, body) => Response::from_parts(parts, body),
    }
}

/// Applies the rules that need no waiting.
fn refusal(
    route: &Route,
    rules: &Rules,
    request: &request::Parts,
    client: Client,
) -> Option<Reply> {
    let settings = rules.settings();
    if !rules.allows(client.address) {
        let reason = format!("requests from {} are not allowed", client.address);
        return Some(text(StatusCode::FORBIDDEN, reason));
    }
    if rules.defect.is_some() {
        let reason = "the rules of this route cannot be applied: see `wharfie ingress ls`";
        return Some(retry_later(reason));
    }
    if settings.passthrough {
        // Source: RFC 9110, section 15.5.20.
        let reason = "this domain needs a TLS connection of its own";
        return Some(text(StatusCode::MISDIRECTED_REQUEST, reason));
    }
    if let Some(limiter) = &rules.limiter
        && let Err(wait) = limiter.admit(client.address, Instant::now())
    {
        let mut reply = text(StatusCode::TOO_MANY_REQUESTS, "too many requests");
        let seconds = HeaderValue::from(wait.as_secs().saturating_add(1));
        reply.headers_mut().insert(header::RETRY_AFTER, seconds);
        return Some(reply);
    }
    if let Some(maintenance) = &settings.maintenance
        && !is_in(&maintenance.except, client.address)
    {
        return Some(maintenance_page(maintenance));
    }
    let target = settings.redirect.as_ref()?;
    Some(redirect(target, route.path(), &request.uri))
}

fn maintenance_page(maintenance: &Maintenance) -> Reply {
    let page = maintenance.page.as_deref().unwrap_or(MAINTENANCE_PAGE);
    let mut reply = text(StatusCode::SERVICE_UNAVAILABLE, page);
    for (name, value) in [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CACHE_CONTROL, "no-store"),
        (header::RETRY_AFTER, "60"),
    ] {
        (reply.headers_mut()).insert(name, HeaderValue::from_static(value));
    }
    reply
}

fn redirect(target: &Redirect, path: &str, uri: &Uri) -> Reply {
    let url = target.url.to_string();
    let rest = uri.path().strip_prefix(path.trim_end_matches('/'));
    let location = match rest {
        None | Some("") => url,
        Some("/") if path == "/" => url,
        Some(rest) => format!("{}{rest}", url.trim_end_matches('/')),
    };
    let location = with_query(location, uri);
    let status = StatusCode::from_u16(target.status).ok();
    let status = status.filter(StatusCode::is_redirection);
    let (Some(status), Ok(header)) = (status, HeaderValue::from_str(&location)) else {
        return text(StatusCode::BAD_GATEWAY, "the redirect is invalid");
    };
    let mut reply = text(status, location);
    reply.headers_mut().insert(header::LOCATION, header);
    reply
}

fn with_query(path: String, uri: &Uri) -> String {
    match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path,
    }
}

/// Replaces the password in a request with the name of its user.
async fn log_in(users: &Users, request: &mut request::Parts) -> Result<(), Reply> {
    let user = users.log_in(&request.headers).await;
    match user.map(HeaderValue::try_from) {
        Ok(Ok(user)) => {
            request.headers.remove(header::AUTHORIZATION);
            request.headers.insert("x-forwarded-user", user);
            Ok(())
        }
        Err(LoginError::Busy) => Err(retry_later("too many passwords are being checked")),
        Ok(Err(_)) | Err(LoginError::Refused) => {
            let mut reply = text(StatusCode::UNAUTHORIZED, "a user and a password are needed");
            let challenge =
                HeaderValue::from_static(r#"Basic realm="Restricted", charset="UTF-8""#);
            (reply.headers_mut()).insert(header::WWW_AUTHENTICATE, challenge);
            Err(reply)
        }
    }
}

fn strip_prefix(request: &mut request::Parts, prefix: &str) -> Option<()> {
    // Some programs would read `//HOST/PATH` as an address.
    let rest = request.uri.path().strip_prefix(prefix)?;
    let path = format!("/{}", rest.trim_start_matches(['/', '\\']));
    request.uri = with_query(path, &request.uri).parse().ok()?;
    let prefix = HeaderValue::from_str(prefix).ok()?;
    request.headers.insert("x-forwarded-prefix", prefix);
    Some(())
}

#[cfg(test)]
mod tests;
