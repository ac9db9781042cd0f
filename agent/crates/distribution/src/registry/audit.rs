//! Decides which of the registry's requests go into the audit log: logins, pushes, deletions and refusals. Pure.

use std::net::IpAddr;

use http::Method;
use wharfie_cluster::audit::{ANONYMOUS, Attempt};

use super::route::Route;

/// `user` is the name that the request claims, which is true unless the status is 401.
pub(super) fn attempt(
    method: &Method,
    route: &Route,
    user: Option<String>,
    client: IpAddr,
    status: u16,
) -> Option<Attempt> {
    let is_refused = status == 401;
    let (action, target) = match route {
        Route::Manifest(name) if method == Method::PUT => ("registry.push", name.to_string()),
        Route::Manifest(name) if method == Method::DELETE => ("registry.delete", name.to_string()),
        Route::Root if user.is_some() => ("registry.login", String::new()),
        // Every client is refused once, which tells it how to log in.
        _ if is_refused && user.is_some() => ("registry.login", String::new()),
        Route::Uploads(name) if is_refused => ("registry.push", name.to_string()),
        _ => return None,
    };
    // What was typed as the name of a failed login is often the password.
    let user = user.filter(|_| !is_refused);
    let user = user.map_or_else(
        || ANONYMOUS.to_owned(),
        |user| format!("registry user {user}"),
    );
    let origin = format!("registry {}", client.to_canonical());
    Some(
        Attempt::new(user, origin, action)
            .on(target)
            .answered(status),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(request: &str, user: Option<&str>, status: u16, expected: Option<&str>) {
        let (method, path) = request.split_once(' ').unwrap();
        let route = Route::parse(path, "example.com").unwrap();
        let (user, client) = (user.map(str::to_owned), [203, 0, 113, 7].into());
        let found = attempt(&method.parse().unwrap(), &route, user, client, status);
        let found = found.map(|it| format!("{}: {}", it.user, it.action));
        assert_eq!(found.as_deref(), expected);
    }

    #[test]
    fn pushes_and_wrong_passwords_are_recorded_but_not_pulls() {
        let pushed = Some("registry user ann: registry.push");
        check("PUT /v2/app/manifests/1", Some("ann"), 201, pushed);
        check("GET /v2/app/manifests/1", Some("ann"), 200, None);
        check("GET /v2/", None, 401, None);
        let refused = Some("anonymous: registry.login");
        check("GET /token", Some("ann"), 401, refused);
    }
}
