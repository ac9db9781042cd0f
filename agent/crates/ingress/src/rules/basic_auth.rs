//! Checks the passwords of a route's users.
//!
//! bcrypt is slow by design. It runs on another thread, and only once at a time for each route, so
//! that guessing delays nothing but the first request of that route's other users.
//!
//! Source: RFC 7617.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use wharfie_model::cluster::Secret;
use wharfie_model::htpasswd;
use wharfie_sys::tasks;

/// How long a password waits for its turn.
const MAX_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Users {
    hashes: HashMap<String, String>,
    /// A digest of each user's password, once bcrypt has accepted it.
    verified: Mutex<HashMap<String, blake3::Hash>>,
    turn: Arc<Semaphore>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoginError {
    /// The credentials are missing or wrong.
    Refused,
    /// Too many other passwords are waiting.
    Busy,
}

impl Users {
    pub(super) fn parse(file: &Secret) -> Option<Self> {
        let users = htpasswd::parse(file.reveal().as_bytes()).ok()?.into_iter();
        let hashes = users.map(|(user, hash)| (user.to_owned(), hash.to_owned()));
        Some(Self {
            hashes: hashes.collect(),
            verified: Mutex::default(),
            turn: Arc::new(Semaphore::new(1)),
        })
    }

    /// Returns the user that has sent a request.
    pub(crate) async fn log_in(&self, headers: &HeaderMap) -> Result<String, LoginError> {
        let (user, password) = credentials(headers).ok_or(LoginError::Refused)?;
        // An unknown user takes as long as a wrong password.
        let own = self.hashes.get(&user);
        let hash = own.or_else(|| self.hashes.values().next());
        let hash = hash.ok_or(LoginError::Refused)?.clone();
        let digest = blake3::hash(&[hash.as_bytes(), password.as_slice()].concat());
        if self.is_verified(&user, digest) {
            return Ok(user);
        }
        let Ok(Ok(turn)) = timeout(MAX_WAIT, self.turn.clone().acquire_owned()).await else {
            return Err(LoginError::Busy);
        };
        // A browser sends many requests at once.
        if self.is_verified(&user, digest) {
            return Ok(user);
        }
        // The thread keeps the turn even if the client leaves.
        let check = move || (bcrypt::verify(password, &hash).unwrap_or(false), turn);
        match tasks::spawn_blocking(check).await {
            Ok((true, _turn)) if own.is_some() => {
                self.verified.lock().insert(user.clone(), digest);
                Ok(user)
            }
            _ => Err(LoginError::Refused),
        }
    }

    fn is_verified(&self, user: &str, digest: blake3::Hash) -> bool {
        // These digests are compared in constant time.
        self.verified.lock().get(user) == Some(&digest)
    }
}

fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = STANDARD.decode(encoded.trim()).ok()?;
    let mut parts = decoded.splitn(2, |byte| *byte == b':');
    let user = String::from_utf8(parts.next()?.to_vec()).ok()?;
    Some((user, parts.next()?.to_vec()))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn login(text: &str) -> HeaderMap {
        let value = format!("Basic {}", STANDARD.encode(text));
        HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())])
    }

    #[tokio::test]
    async fn only_the_first_request_of_a_user_waits_for_bcrypt() {
        let hash = bcrypt::hash_with_salt("a:b", 4, [7; 16]).unwrap();
        let users = Users::parse(&Secret::new(format!("ann:{hash}"))).unwrap();
        assert_eq!(users.log_in(&login("ann:a:b")).await, Ok("ann".into()));
        for wrong in ["ann:a", "ann:", "ann", "bob:a:b", ":a:b"] {
            let result = users.log_in(&login(wrong)).await;
            assert_eq!(result, Err(LoginError::Refused), "{wrong}");
        }
        let _busy = users.turn.acquire().await.unwrap();
        let at_once = |text: &str| users.log_in(&login(text)).now_or_never();
        assert_eq!(at_once("ann:a:b"), Some(Ok("ann".into())));
        assert_eq!(at_once("ann:guess"), None);
    }
}
