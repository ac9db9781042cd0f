//! Registry authentication: users in an htpasswd(1) file may push and pull.
//!
//! ```text
//! user and password ─► file ─► bcrypt ─► cached until the file has a different hash for the user
//! ```
//!
//! Clients send their credentials with each request, and bcrypt is deliberately slow, so verified
//! credentials are cached in memory as a keyed hash. With `anonymous-pull`, clients must be told
//! that they may continue without logging in, which only Docker's token scheme can do: `/token`
//! issues a token to anyone, and a push-capable token to users. Such a token is signed together
//! with its user's hash, so it becomes invalid when the user is removed or gets a new password.
//!
//! Source: github.com/distribution/distribution, "Token Authentication Specification".

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::{Mutex, MutexGuard};
use thiserror::Error;
use tokio::sync::Semaphore;
use wharfie_sys::tasks;

/// A long push must not need a second token.
const TOKEN_LIFE: Duration = Duration::from_secs(3600);
/// Maximum number of concurrent password checks. Each one keeps a CPU busy.
const MAX_CONCURRENT_CHECKS: usize = 2;
const MAX_REMEMBERED: usize = 1000;
const MAX_FILE_BYTES: u64 = 1 << 20;

/// A caller's access level. Each level includes the levels below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    None,
    Pull,
    Push,
}

/// An error that makes the users file unusable.
#[derive(Debug, Error)]
pub enum UsersError {
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{path} is larger than 1 MiB")]
    TooLong { path: PathBuf },
    #[error(
        "line {line} of {path} is not a user with a bcrypt hash: write it with `htpasswd -B {path} USER`"
    )]
    Line { path: PathBuf, line: usize },
}

pub(super) struct Logins {
    htpasswd: Option<PathBuf>,
    anonymous_pull: bool,
    /// A per-process signing key, so tokens become invalid when the process exits.
    key: [u8; 32],
    remembered: Mutex<BTreeSet<[u8; 32]>>,
    checks: Semaphore,
}

impl Logins {
    pub(super) fn new(htpasswd: Option<PathBuf>, anonymous_pull: bool) -> Self {
        Self {
            htpasswd,
            anonymous_pull,
            key: rand::random(),
            remembered: Mutex::default(),
            checks: Semaphore::new(MAX_CONCURRENT_CHECKS),
        }
    }

    /// Returns the access that the `Authorization` header grants. Wrong credentials grant nothing,
    /// even if none were needed.
    pub(super) async fn access(&self, header: Option<&str>, now: u64) -> Access {
        let Some(header) = header else {
            return self.anonymous();
        };
        let (scheme, value) = header.split_once(' ').unwrap_or((header, ""));
        if scheme.eq_ignore_ascii_case("bearer") {
            return self.access_of_token(value.trim(), now).await;
        }
        match self.authenticate(header).await {
            Some(_) => Access::Push,
            None => Access::None,
        }
    }

    fn anonymous(&self) -> Access {
        if self.anonymous_pull {
            Access::Pull
        } else {
            Access::None
        }
    }

    /// Issues a token for the access that the `Authorization` header grants, and returns it with
    /// its lifetime in seconds.
    ///
    /// Returns `None` for wrong credentials, and also for a token, which could otherwise be renewed
    /// forever.
    pub(super) async fn token(&self, header: Option<&str>, now: u64) -> Option<(String, u64)> {
        let (user, hash) = match header {
            Some(header) => self.authenticate(header).await?,
            None => (String::new(), String::new()),
        };
        let life = TOKEN_LIFE.as_secs();
        let claim = format!("{}.{}", hex::encode(user), now + life);
        let signature = self.sign(&format!("{claim}\0{hash}"));
        Some((format!("{claim}.{signature}"), life))
    }

    /// Returns the access that a token grants. A token is `USER.END.SIGNATURE`; the user is
    /// hex-encoded, and empty for an anonymous caller.
    async fn access_of_token(&self, token: &str, now: u64) -> Access {
        let verified = async {
            let (claim, signature) = token.rsplit_once('.')?;
            let (user, end) = claim.split_once('.')?;
            let user = String::from_utf8(hex::decode(user).ok()?).ok()?;
            let (access, hash) = if user.is_empty() {
                (self.anonymous(), String::new())
            } else {
                let users = self.read_users().await?;
                (Access::Push, hash_of(&users, &user)?.to_owned())
            };
            // Compared in constant time.
            let is_signed =
                blake3::Hash::from_hex(signature).ok()? == self.sign(&format!("{claim}\0{hash}"));
            (is_signed && end.parse::<u64>().ok()? > now).then_some(access)
        };
        verified.await.unwrap_or(Access::None)
    }

    fn sign(&self, text: &str) -> blake3::Hash {
        blake3::keyed_hash(&self.key, text.as_bytes())
    }

    /// Checks a header with a user and a password. Returns the user, and the user's hash in the file.
    async fn authenticate(&self, header: &str) -> Option<(String, String)> {
        let (scheme, value) = header.split_once(' ')?;
        let (user, password) =
            basic(value.trim()).filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let text = self.read_users().await?;
        // An unknown user takes as long as a wrong password.
        let own = hash_of(&text, &user);
        let hash = own.or_else(|| users(&text).next().map(|(_, hash)| hash))?;
        let (is_known, hash) = (own.is_some(), hash.to_owned());
        let login = *self.sign(&format!("{hash}\0{user}\0{password}")).as_bytes();
        if is_known && self.remembered().contains(&login) {
            return Some((user, hash));
        }
        let _permit = self.checks.acquire().await.ok()?;
        let expected = hash.clone();
        let checked = tasks::spawn_blocking(move || bcrypt::verify(password, &expected)).await;
        if !(is_known && matches!(checked, Ok(Ok(true)))) {
            return None;
        }
        let mut remembered = self.remembered();
        if remembered.len() >= MAX_REMEMBERED {
            remembered.clear();
        }
        remembered.insert(login);
        Some((user, hash))
    }

    /// Reads the current contents of the users file.
    async fn read_users(&self) -> Option<String> {
        let path = self.htpasswd.clone()?;
        let text = tasks::spawn_blocking(move || read(&path)).await.ok()?;
        text.inspect_err(|error| tracing::warn!(%error, "the registry cannot verify credentials"))
            .ok()
    }

    fn remembered(&self) -> MutexGuard<'_, BTreeSet<[u8; 32]>> {
        self.remembered.lock()
    }
}

/// Returns the user that an `Authorization` header names, without checking it.
pub(super) fn claimed_user(header: &str) -> Option<String> {
    let (scheme, value) = header.split_once(' ')?;
    let user = if scheme.eq_ignore_ascii_case("bearer") {
        let (user, _) = value.trim().split_once('.')?;
        String::from_utf8(hex::decode(user).ok()?).ok()?
    } else {
        basic(value.trim())?.0
    };
    (!user.is_empty()).then_some(user)
}

/// Validates the users file.
///
/// # Errors
///
/// Returns [`UsersError`] if the file is unreadable or a line has a non-bcrypt hash.
pub(super) fn check(path: &Path) -> Result<(), UsersError> {
    let text = read(path)?;
    for (index, line) in text.lines().enumerate() {
        let hash = line.split_once(':').map(|(_, hash)| hash.trim());
        let is_valid = hash.is_some_and(|hash| hash.parse::<bcrypt::HashParts>().is_ok());
        if !is_valid && !is_comment(line) {
            return Err(UsersError::Line {
                path: path.to_owned(),
                line: index + 1,
            });
        }
    }
    Ok(())
}

fn read(path: &Path) -> Result<String, UsersError> {
    let unreadable = |source| UsersError::Read {
        path: path.to_owned(),
        source,
    };
    let size = path.metadata().map_err(unreadable)?.len();
    if size > MAX_FILE_BYTES {
        return Err(UsersError::TooLong {
            path: path.to_owned(),
        });
    }
    std::fs::read_to_string(path).map_err(unreadable)
}

fn is_comment(line: &str) -> bool {
    line.trim().is_empty() || line.starts_with('#')
}

fn users(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = text.lines().filter(|line| !is_comment(line));
    let users = lines.filter_map(|line| line.split_once(':'));
    users.map(|(user, hash)| (user, hash.trim()))
}

fn hash_of<'a>(text: &'a str, user: &str) -> Option<&'a str> {
    let mut users = users(text);
    users.find(|(name, _)| *name == user).map(|(_, hash)| hash)
}

/// Decodes `user:password`.
fn basic(value: &str) -> Option<(String, String)> {
    let login = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
    let (user, password) = login.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The password is `secret`.
    const ANNA: &str = "anna:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n";

    fn header(login: &str) -> String {
        format!("Basic {}", STANDARD.encode(login))
    }

    #[tokio::test]
    async fn only_the_users_of_the_file_may_push() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        std::fs::write(&path, format!("# ours\n\n{ANNA}")).unwrap();
        check(&path).unwrap();
        let logins = Logins::new(Some(path.clone()), false);
        let access = async |login: &str| logins.access(Some(&header(login)), 0).await;
        assert_eq!(access("anna:secret").await, Access::Push);
        // The credentials are now cached.
        assert_eq!(access("anna:secret").await, Access::Push);
        assert_eq!(access("anna:wrong").await, Access::None);
        assert_eq!(access("ben:secret").await, Access::None);
        assert_eq!(access("anna").await, Access::None);
        assert_eq!(logins.access(Some("Basic ?"), 0).await, Access::None);
        assert_eq!(logins.access(None, 0).await, Access::None);
        // A change takes effect immediately.
        std::fs::write(&path, ANNA.replace("anna", "ben")).unwrap();
        assert_eq!(access("anna:secret").await, Access::None);
        assert_eq!(access("ben:secret").await, Access::Push);

        std::fs::write(&path, format!("{ANNA}ben:$apr1$x$y\n")).unwrap();
        let error = check(&path).unwrap_err().to_string();
        assert!(error.starts_with("line 2 of "), "{error}");
    }

    #[tokio::test]
    async fn tokens_expire_and_cannot_be_modified() {
        let logins = Logins::new(None, true);
        let access = async |token: &str, now| {
            let header = format!("Bearer {token}");
            logins.access(Some(&header), now).await
        };
        assert_eq!(logins.access(None, 0).await, Access::Pull);
        let (token, life) = logins.token(None, 100).await.unwrap();
        assert_eq!(access(&token, 100).await, Access::Pull);
        assert_eq!(access(&token, 100 + life).await, Access::None);
        let later = token.replacen(&(100 + life).to_string(), "9999", 1);
        assert_eq!(access(&later, 100).await, Access::None);
        let other = Logins::new(None, true);
        let header = format!("Bearer {token}");
        assert_eq!(other.access(Some(&header), 100).await, Access::None);
    }

    #[tokio::test]
    async fn a_token_is_invalidated_by_a_password_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        std::fs::write(&path, ANNA).unwrap();
        let logins = Logins::new(Some(path.clone()), true);
        assert_eq!(logins.token(Some(&header("anna:wrong")), 0).await, None);
        let login = header("anna:secret");
        let (token, _) = logins.token(Some(&login), 0).await.unwrap();
        let bearer = format!("Bearer {token}");
        assert_eq!(logins.access(Some(&bearer), 0).await, Access::Push);
        assert_eq!(logins.token(Some(&bearer), 0).await, None);

        let (anonymous, _) = logins.token(None, 0).await.unwrap();
        let forged = format!("Bearer {}{anonymous}", hex::encode("anna"));
        assert_eq!(logins.access(Some(&forged), 0).await, Access::None);
        for changed in [ANNA.replace("abc", "xyz"), ANNA.replace("anna", "ben")] {
            std::fs::write(&path, changed).unwrap();
            assert_eq!(logins.access(Some(&bearer), 0).await, Access::None);
        }
    }
}
