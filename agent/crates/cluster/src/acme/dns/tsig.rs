//! Signs DNS updates with a shared key, and verifies the responses.
//!
//! hickory-proto provides the formats. Its own signer needs the crate's DNSSEC feature, which would
//! also change how the containers' name server parses the responses that it forwards.
//!
//! Source: RFC 8945, sections 4.3 and 5.4.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hickory_proto::ProtoError;
use hickory_proto::op::{Header, Message, Query};
use hickory_proto::rr::rdata::tsig::{TSIG, TsigAlgorithm, make_tsig_record, message_tbs};
use hickory_proto::rr::{Name, RData, Record};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder, BinEncoder};
use ring::hmac;
use wharfie_model::dns_challenge::{KeyAlgorithm, Rfc2136};

use super::error::DnsError;
use super::parse_name;

/// The allowed difference between the clocks, as the RFC recommends.
const FUDGE_SECONDS: u16 = 300;
/// The header ends with the number of additional records.
const ADDITIONAL_COUNT: std::ops::Range<usize> = 10..12;

pub(super) struct Key {
    name: Name,
    algorithm: TsigAlgorithm,
    secret: hmac::Key,
}

impl Key {
    pub(super) fn read(settings: &Rfc2136) -> Result<Self, DnsError> {
        let path = settings.secret_file.clone();
        let text = match std::fs::read(&path) {
            Ok(text) => text,
            Err(source) => return Err(DnsError::Read { path, source }),
        };
        // The decoder's error would quote a part of the secret.
        let secret = STANDARD.decode(text.trim_ascii()).ok();
        let secret = secret.filter(|secret| !secret.is_empty());
        let secret = secret.ok_or(DnsError::Secret { path })?;
        let name = parse_name(&settings.key_name)?;
        Ok(Self::new(name, settings.algorithm, &secret))
    }

    fn new(name: Name, algorithm: KeyAlgorithm, secret: &[u8]) -> Self {
        let (algorithm, function) = match algorithm {
            KeyAlgorithm::HmacSha256 => (TsigAlgorithm::HmacSha256, hmac::HMAC_SHA256),
            KeyAlgorithm::HmacSha384 => (TsigAlgorithm::HmacSha384, hmac::HMAC_SHA384),
            KeyAlgorithm::HmacSha512 => (TsigAlgorithm::HmacSha512, hmac::HMAC_SHA512),
        };
        Self {
            name,
            algorithm,
            secret: hmac::Key::new(function, secret),
        }
    }

    /// Signs a request at a Unix time in seconds, and returns its MAC.
    pub(super) fn sign(&self, message: &mut Message, now: u64) -> Result<Vec<u8>, ProtoError> {
        let (algorithm, id) = (self.algorithm.clone(), message.metadata.id);
        let unsigned = TSIG::new(
            algorithm,
            now,
            FUDGE_SECONDS,
            Vec::new(),
            id,
            None,
            Vec::new(),
        );
        let signed = message_tbs(&*message, &unsigned, &self.name)?;
        let mac = hmac::sign(&self.secret, &signed).as_ref().to_vec();
        let record = make_tsig_record(self.name.clone(), unsigned.set_mac(mac.clone()));
        message.signature = Some(Box::new(record));
        Ok(mac)
    }

    /// Returns whether this key signed the response to the request with this MAC. That MAC covers
    /// the request's time, so an old response cannot be replayed.
    pub(super) fn has_signed(&self, response: &[u8], request_mac: &[u8]) -> bool {
        let signed = self.signed_part(response, request_mac);
        signed.is_some_and(|(signed, mac)| hmac::verify(&self.secret, &signed, &mac).is_ok())
    }

    /// Returns the bytes that a response's MAC covers, and the MAC.
    fn signed_part(&self, response: &[u8], request_mac: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        let mut decoder = BinDecoder::new(response);
        let counts = Header::read(&mut decoder).ok()?.counts;
        for _ in 0..counts.queries {
            Query::read(&mut decoder).ok()?;
        }
        let additionals = counts.additionals.checked_sub(1)?;
        for count in [counts.answers, counts.authorities, additionals] {
            for _ in 0..count {
                <Record>::read(&mut decoder).ok()?;
            }
        }
        let mut message = response.get(..decoder.index())?.to_vec();
        let RData::TSIG(signature) = <Record>::read(&mut decoder).ok()?.data else {
            return None;
        };
        (message.get_mut(ADDITIONAL_COUNT)?).copy_from_slice(&additionals.to_be_bytes());
        let mut variables = Vec::new();
        let emitted = signature.emit_tsig_for_mac(&mut BinEncoder::new(&mut variables), &self.name);
        emitted.ok()?;
        let length = u16::try_from(request_mac.len()).ok()?.to_be_bytes();
        let parts = [
            length.as_slice(),
            request_mac,
            message.as_slice(),
            variables.as_slice(),
        ];
        Some((parts.concat(), signature.mac))
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::OpCode;
    use wharfie_sys::error_chain::ErrorChain;

    use super::*;

    fn key(secret: &[u8]) -> Key {
        Key::new(
            parse_name("acme").unwrap(),
            KeyAlgorithm::HmacSha256,
            secret,
        )
    }

    /// Builds a server's response to the request with this MAC.
    fn response(key: &Key, request_mac: &[u8; 3]) -> Vec<u8> {
        let mut message = Message::response(7, OpCode::Update);
        let unsigned = TSIG::new(
            key.algorithm.clone(),
            1,
            300,
            Vec::new(),
            7,
            None,
            Vec::new(),
        );
        let mut signed = vec![0, 3];
        signed.extend(request_mac);
        signed.extend(message_tbs(&message, &unsigned, &key.name).unwrap());
        let mac = hmac::sign(&key.secret, &signed).as_ref().to_vec();
        message.signature = Some(Box::new(make_tsig_record(
            key.name.clone(),
            unsigned.set_mac(mac),
        )));
        message.to_vec().unwrap()
    }

    #[test]
    fn a_response_must_be_signed_with_the_key_for_the_request() {
        let own = key(b"secret");
        let signed = response(&own, b"one");
        assert!(own.has_signed(&signed, b"one"));
        assert!(!own.has_signed(&signed, b"two"));
        assert!(!own.has_signed(&response(&key(b"other"), b"one"), b"one"));
        let unsigned = Message::response(7, OpCode::Update).to_vec().unwrap();
        assert!(!own.has_signed(&unsigned, b"one"));
        for length in 0..signed.len() {
            assert!(!own.has_signed(&signed[..length], b"one"));
        }
    }

    #[test]
    fn an_error_does_not_quote_the_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "secret \"c2VjcmV0\";").unwrap();
        let settings = Rfc2136 {
            server: "192.0.2.53:53".into(),
            key_name: "acme".into(),
            algorithm: KeyAlgorithm::HmacSha256,
            secret_file: file.path().into(),
        };
        let error = Key::read(&settings).err().unwrap();
        let path = file.path().display();
        assert_eq!(
            ErrorChain(&error).to_string(),
            format!("{path} must contain only the secret of the TSIG key, in Base64")
        );
    }
}
