//! Signs and verifies the credentials that web UI users hold after logging in. Pure: the time is
//! passed as an argument.
//!
//! ```text
//! token ─► session, in a cookie that no script can read ─► page token, which only the page's own scripts have
//!             └─► ticket, for logging in to another manager
//! ```
//!
//! Browsers send a cookie to every port of a host and to no other host, while scripts keep the page
//! token for this port. Neither half is useful on its own. Nothing is stored here: the session
//! string names its user and its expiry, and its signature depends on the user's token and on the
//! number of its logouts. The session therefore ends with the token, and with the next logout.

use std::fmt::Write as _;

use ring::hmac;
use wharfie_model::ui_access::UiAccess;

use crate::x::ui_tokens::digest_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PassKind {
    Session,
    Ticket,
}

impl PassKind {
    fn as_str(self) -> &'static str {
        match self {
            Self::Session => "session",
            Self::Ticket => "ticket",
        }
    }
}

/// Returns the user who owns this token.
pub(super) fn user_of_token<'a>(access: &'a UiAccess, token: &str) -> Option<&'a str> {
    // The time taken to compare digests reveals nothing about the token.
    let digest = digest_of(token);
    let mut tokens = access.tokens.iter();
    let (name, _) = tokens.find(|(_, known)| known.digest == digest)?;
    Some(name)
}

/// Returns `EXPIRES.SIGNATURE.USER`, with the expiry in seconds since the epoch, or `None` if there
/// is no such user.
pub(super) fn sign(access: &UiAccess, kind: PassKind, user: &str, expires: u64) -> Option<String> {
    let text = signed_text(access, kind, user, expires)?;
    let tag = hmac::sign(&key(access), text.as_bytes());
    Some(format!("{expires}.{}.{user}", hex::encode(tag)))
}

/// Returns the user of a valid session or ticket.
pub(super) fn user_of_pass<'a>(
    access: &UiAccess,
    kind: PassKind,
    pass: &'a str,
    now: u64,
) -> Option<&'a str> {
    let mut parts = pass.splitn(3, '.');
    let (expires, signature, user) = (parts.next()?, parts.next()?, parts.next()?);
    let expires = expires.parse().ok().filter(|expires| now < *expires)?;
    let text = signed_text(access, kind, user, expires)?;
    let tag = hex::decode(signature).ok()?;
    hmac::verify(&key(access), text.as_bytes(), &tag).ok()?;
    Some(user)
}

/// Returns the second half of a session.
pub(super) fn page_token(access: &UiAccess, session: &str) -> String {
    let tag = hmac::sign(&key(access), format!("page\n{session}").as_bytes());
    hex::encode(tag)
}

/// Returns whether the two halves belong together.
pub(super) fn has_page_token(access: &UiAccess, session: &str, page_token: &str) -> bool {
    let text = format!("page\n{session}");
    let tag = hex::decode(page_token).unwrap_or_default();
    hmac::verify(&key(access), text.as_bytes(), &tag).is_ok()
}

fn signed_text(access: &UiAccess, kind: PassKind, user: &str, expires: u64) -> Option<String> {
    let token = access.tokens.get(user)?;
    let mut text = String::new();
    let _ = write!(
        text,
        "{}\n{expires}\n{user}\n{}\n{}",
        kind.as_str(),
        token.digest,
        token.logouts
    );
    Some(text)
}

fn key(access: &UiAccess) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, access.session_key.reveal().as_bytes())
}

#[cfg(test)]
mod tests {
    use wharfie_model::cluster::Secret;
    use wharfie_model::time::Timestamp;
    use wharfie_model::ui_access::UiToken;

    use super::*;

    fn access(tokens: &[(&str, &str)]) -> UiAccess {
        let row = |(name, token): &(&str, &str)| {
            let token = UiToken {
                digest: digest_of(token),
                is_read_only: false,
                scope: None,
                created_at: Timestamp::EPOCH,
                expires_at: None,
                logouts: 0,
            };
            ((*name).to_owned(), token)
        };
        UiAccess {
            session_key: Secret::new("key"),
            tokens: tokens.iter().map(row).collect(),
        }
    }

    #[test]
    fn only_a_token_of_the_cluster_logs_in() {
        let access = access(&[("ann", "one"), ("b.ob", "two")]);
        assert_eq!(user_of_token(&access, "two"), Some("b.ob"));
        assert_eq!(user_of_token(&access, "three"), None);
        assert_eq!(user_of_token(&access, ""), None);
        assert_eq!(user_of_token(&access, &access.tokens["ann"].digest), None);
        assert_eq!(user_of_token(&UiAccess::default(), ""), None);
    }

    #[test]
    fn a_session_ends_on_expiry_logout_or_token_removal() {
        let access_now = access(&[("b.ob", "two")]);
        let session = sign(&access_now, PassKind::Session, "b.ob", 100).unwrap();
        let user = |access: &UiAccess, kind, pass: &str, now| {
            user_of_pass(access, kind, pass, now).map(str::to_owned)
        };
        let of_session = |access: &UiAccess, now| user(access, PassKind::Session, &session, now);
        assert_eq!(of_session(&access_now, 99).as_deref(), Some("b.ob"));
        assert_eq!(of_session(&access_now, 100), None);
        assert_eq!(of_session(&access(&[]), 99), None);
        assert_eq!(
            of_session(&access_now.without_sessions_of("b.ob"), 99),
            None
        );
        assert_eq!(of_session(&access(&[("b.ob", "new")]), 99), None);
        assert_eq!(user(&access_now, PassKind::Ticket, &session, 99), None);
        let longer = session.replacen("100.", "900.", 1);
        assert_eq!(user(&access_now, PassKind::Session, &longer, 99), None);
        for broken in ["", "100", "100..b.ob", "x.00.b.ob"] {
            assert_eq!(user(&access_now, PassKind::Session, broken, 99), None);
        }
        assert_eq!(sign(&access_now, PassKind::Session, "eve", 100), None);
    }

    #[test]
    fn a_page_token_belongs_to_one_session() {
        let access = access(&[("ann", "one")]);
        let page = page_token(&access, "session 1");
        assert!(has_page_token(&access, "session 1", &page));
        assert!(!has_page_token(&access, "session 2", &page));
        assert!(!has_page_token(&access, "session 1", ""));
    }
}
