//! The cookie that keeps a client on one container. Does no I/O.
//!
//! The cookie is a keyed hash of the container's address. All nodes have the key, so they need to
//! remember nothing, and clients do not have it, so they learn no address.

use std::net::SocketAddr;
use std::sync::Arc;

use http::header::{COOKIE, HeaderMap, HeaderValue};
use wharfie_model::cluster::Secret;

use crate::backend::{Backend, Pool};
use crate::ejection::Failure;

/// In hexadecimal digits.
const TOKEN_LEN: usize = 24;

pub(crate) struct Sticky {
    /// `NAME=`
    prefix: String,
    key: [u8; 32],
}

impl Sticky {
    pub(super) fn new(cookie: &str, key: &Secret) -> Self {
        Self {
            prefix: format!("{cookie}="),
            key: blake3::derive_key("wharfie sticky cookie", key.reveal().as_bytes()),
        }
    }

    /// Returns the container that a request's cookie stands for, unless it cannot be reached. Its errors
    /// move no session, because another client can cause them.
    pub(crate) fn backend(&self, headers: &HeaderMap, pool: &Pool) -> Option<Arc<Backend>> {
        let tokens = self.tokens(headers);
        if tokens.is_empty() {
            return None;
        }
        // The cookie with the longest path comes first. Source: RFC 6265, section 5.4.
        let rank = |address: SocketAddr| {
            let own = self.token(address);
            tokens.iter().position(|token| *token == own.as_bytes())
        };
        let (_, named) = (pool.backends.iter())
            .filter(|it| it.ejected_for() != Some(Failure::Connect) && !it.is_unreachable())
            .filter_map(|it| Some((rank(it.address)?, it)))
            .min_by_key(|(rank, _)| *rank)?;
        Some(named.admit())
    }

    /// Returns the `Set-Cookie` header for a container's response, unless the client has that cookie.
    pub(crate) fn set_cookie(
        &self,
        request: &HeaderMap,
        backend: SocketAddr,
        path: &str,
        is_https: bool,
    ) -> Option<HeaderValue> {
        let (prefix, token) = (&self.prefix, self.token(backend));
        if self.tokens(request).contains(&token.as_bytes()) {
            return None;
        }
        let path = if path.contains(';') { "/" } else { path };
        let secure = if is_https { "; Secure" } else { "" };
        let cookie = format!("{prefix}{token}; Path={path}; HttpOnly; SameSite=Lax{secure}");
        HeaderValue::try_from(cookie).ok()
    }

    fn token(&self, backend: SocketAddr) -> String {
        let hash = blake3::keyed_hash(&self.key, backend.to_string().as_bytes());
        hash.to_hex().chars().take(TOKEN_LEN).collect()
    }

    /// A client has one cookie for each route whose path matches.
    fn tokens<'a>(&self, headers: &'a HeaderMap) -> Vec<&'a [u8]> {
        let lines = headers.get_all(COOKIE).into_iter();
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        cookies
            .filter_map(|cookie| cookie.trim_ascii().strip_prefix(self.prefix.as_bytes()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::Backends;

    #[test]
    fn a_cookie_works_on_every_node_until_its_container_fails() {
        let addresses = [1, 2, 3].map(|host| SocketAddr::from(([10, 0, 0, host], 80)));
        let node = |key: &str| Sticky::new("id", &Secret::new(key));
        let cookie = node("key").set_cookie(&HeaderMap::new(), addresses[1], "/", true);
        let cookie = cookie.unwrap().to_str().unwrap().to_owned();
        let (cookie, attributes) = cookie.split_once("; ").unwrap();
        assert_eq!(attributes, "Path=/; HttpOnly; SameSite=Lax; Secure");
        let line = format!("a=b; id=other; {cookie}");
        let headers = HeaderMap::from_iter([(COOKIE, line.parse().unwrap())]);
        let again = node("key").set_cookie(&headers, addresses[1], "/", true);
        assert_eq!(again, None);

        let pool = Backends::default().pool(&addresses);
        let chosen = |key: &str| {
            let backend = node(key).backend(&headers, &pool);
            backend.map(|it| it.address)
        };
        assert_eq!(chosen("key"), Some(addresses[1]));
        assert_eq!(chosen("other key"), None);
        (0..5).for_each(|_| pool.backends[1].record_failure(Failure::Response));
        assert_eq!(pool.backends[1].ejected_for(), Some(Failure::Response));
        assert_eq!(chosen("key"), Some(addresses[1]));
        pool.backends[1].record_success();
        pool.backends[1].record_failure(Failure::Connect);
        assert_eq!(chosen("key"), None);
    }

    #[test]
    fn the_cookie_of_a_shorter_path_does_not_move_a_session() {
        let addresses = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 80)));
        let sticky = Sticky::new("id", &Secret::new("key"));
        let pool = Backends::default().pool(&addresses);
        for [own, other] in [addresses, [addresses[1], addresses[0]]] {
            let line = format!("id={}; id={}", sticky.token(own), sticky.token(other));
            let headers = HeaderMap::from_iter([(COOKIE, line.parse().unwrap())]);
            assert_eq!(sticky.backend(&headers, &pool).unwrap().address, own);
        }
    }
}
