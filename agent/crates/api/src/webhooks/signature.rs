//! Signs webhook requests so that the receiver can verify that they come from this cluster and are
//! recent.
//!
//! ```text
//! webhook-signature: v1,BASE64(HMAC-SHA256(secret, "ID.TIMESTAMP.BODY"))
//! ```
//!
//! Source: Standard Webhooks 1.0, "Signature scheme".

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;
use wharfie_api_types::x::event::Event;
use wharfie_model::sha256::Sha256;

/// The conventional prefix of a base64-encoded secret. Any other string is used as the secret
/// verbatim.
const PREFIX: &str = "whsec_";

pub(super) struct SigningKey(hmac::Key);

impl SigningKey {
    /// Parses a secret. Returns `None` if it is empty or invalid base64.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let secret = match text.strip_prefix(PREFIX) {
            Some(encoded) => BASE64_STANDARD.decode(encoded).ok()?,
            None => text.as_bytes().to_vec(),
        };
        let key = || Self(hmac::Key::new(hmac::HMAC_SHA256, &secret));
        (!secret.is_empty()).then(key)
    }

    /// Returns the value of the signature header.
    pub(super) fn sign(&self, id: &str, timestamp: &str, body: &str) -> String {
        let text = format!("{id}.{timestamp}.{body}");
        let tag = hmac::sign(&self.0, text.as_bytes());
        format!("v1,{}", BASE64_STANDARD.encode(tag))
    }
}

/// Returns an event's ID. Every manager computes the same ID, so a receiver can discard duplicates.
pub(super) fn event_id(event: &Event) -> String {
    let nanos = event.at.as_nanos();
    let (kind, action, actor) = (event.kind.as_str(), &event.action, &event.actor);
    message_id(&format!("{kind} {action} {actor} {nanos}"))
}

/// Returns the `webhook-id` of the message that this text identifies.
pub(super) fn message_id(text: &str) -> String {
    let hash: [u8; 32] = Sha256::digest(text.as_bytes());
    format!("evt_{}", hex::encode(&hash[..16]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the example from the reference libraries.
    #[test]
    fn signature_matches_standard_webhooks() {
        let key = SigningKey::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let signature = key.sign(
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            "1614265330",
            "{\"test\": 2432232314}",
        );
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }

    #[test]
    fn a_secret_is_text_or_base64() {
        let sign = |secret: &str| SigningKey::parse(secret).map(|key| key.sign("a", "1", "b"));
        assert_eq!(sign("secret"), sign("whsec_c2VjcmV0"));
        assert_ne!(sign("secret"), sign("other"));
        assert!(sign("whsec_!").is_none() && sign(" \n").is_none());
    }
}
