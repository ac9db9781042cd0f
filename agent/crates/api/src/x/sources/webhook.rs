//! Verifies that a webhook comes from a Git server that knows the source's secret. Pure.
//!
//! | server | header | value |
//! |---|---|---|
//! | GitHub | `X-Hub-Signature-256` | `sha256=` and the HMAC-SHA256 of the body in hex |
//! | Gitea, Forgejo | `X-Gitea-Signature` | the HMAC-SHA256 in hex of the body or, in a form, of the field `payload` |
//! | GitLab | `X-Gitlab-Token` | the secret itself |

use http::HeaderMap;
use ring::hmac;
use url::form_urlencoded;
use wharfie_model::cluster::Secret;

const GITHUB: &str = "x-hub-signature-256";
const GITEA: &str = "x-gitea-signature";
const GITLAB: &str = "x-gitlab-token";

/// The headers that the gateway has to pass on.
pub(crate) const HEADERS: [&str; 3] = [GITHUB, GITEA, GITLAB];

/// The size limit for a payload. Anyone can send one, and it stays in memory until it is verified.
pub(crate) const MAX_BYTES: usize = 1 << 20;

/// Returns whether one of the headers proves knowledge of the secret. All comparisons take constant time.
pub(super) fn is_authentic(secret: &Secret, headers: &HeaderMap, body: &[u8]) -> bool {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.reveal().as_bytes());
    let signs = |digits: &str, text: &[u8]| {
        hex::decode(digits).is_ok_and(|tag| hmac::verify(&key, text, &tag).is_ok())
    };
    let signs_form = |digits: &str| {
        let payload = form_urlencoded::parse(body).find(|(name, _)| name == "payload");
        payload.is_some_and(|(_, payload)| signs(digits, payload.as_bytes()))
    };
    let of_github = header(GITHUB).and_then(|value| value.strip_prefix("sha256="));
    of_github.is_some_and(|digits| signs(digits, body))
        || header(GITEA).is_some_and(|digits| signs(digits, body) || signs_form(digits))
        || header(GITLAB).is_some_and(|token| secret.matches(&Secret::new(token)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in GitHub's "Validating webhook deliveries".
    const SECRET: &str = "It's a Secret to Everybody";
    const BODY: &str = "Hello, World!";
    const SIGNATURE: &str = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";

    #[track_caller]
    fn check(name: &'static str, value: &str, body: &str, expected: bool) {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        let found = is_authentic(&Secret::new(SECRET), &headers, body.as_bytes());
        assert_eq!(found, expected, "{name}: {value}");
    }

    #[test]
    fn accepts_the_form_of_each_server() {
        check(GITHUB, &format!("sha256={SIGNATURE}"), BODY, true);
        check(GITEA, SIGNATURE, BODY, true);
        check(GITEA, SIGNATURE, "payload=Hello%2C+World%21", true);
        check(GITLAB, SECRET, BODY, true);
    }

    #[test]
    fn rejects_everything_else() {
        check(GITHUB, &format!("sha256={SIGNATURE}"), "another", false);
        check(GITHUB, "sha256=", BODY, false);
        check(GITEA, &SIGNATURE[..32], BODY, false);
        check(GITEA, SECRET, BODY, false);
        check(GITEA, SIGNATURE, "payload=another", false);
        check(GITLAB, "", BODY, false);
        check(GITLAB, SIGNATURE, BODY, false);
        check("x-other", SECRET, BODY, false);
    }
}
