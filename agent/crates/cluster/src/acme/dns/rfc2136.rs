//! Adds or removes one TXT value with a signed update to the zone's primary server.
//!
//! Source: RFC 2136, sections 2.5.1 and 2.5.4.

use std::io;
use std::time::Duration;

use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::rdata::tsig::TsigError;
use hickory_proto::rr::{Name, RData, Record, RecordSet};
use wharfie_model::dns_challenge::Rfc2136;
use wharfie_sys::clock::wall_time;

use super::error::DnsError;
use super::tsig::Key;
use super::{Action, exchange};

/// A CA must not answer the challenge of a wildcard from what it has cached for the domain.
const TTL_SECONDS: u32 = 1;

/// `zone` must contain `name`.
pub(super) async fn update(
    settings: &Rfc2136,
    action: Action,
    zone: Name,
    name: Name,
    value: &str,
) -> Result<(), DnsError> {
    let key = Key::read(settings)?;
    let data = RData::TXT(TXT::new(vec![value.to_owned()]));
    let records = RecordSet::from(Record::from_rdata(name, TTL_SECONDS, data));
    let mut message = match action {
        Action::Present => update_message::append(records, zone.clone(), false, false),
        Action::CleanUp => update_message::delete_by_rdata(records, zone.clone(), false),
    };
    let server = settings.server.clone();
    let now = Duration::from_nanos(wall_time().as_nanos()).as_secs();
    let exchange = async {
        let mac = key.sign(&mut message, now).map_err(io::Error::other)?;
        let request = message.to_vec().map_err(io::Error::other)?;
        let bytes = exchange::over_tcp(settings.server.clone(), &request).await?;
        let response = exchange::parse(&message, &bytes)?;
        Ok::<_, io::Error>((response, key.has_signed(&bytes, &mac)))
    };
    let (response, is_signed) = match exchange.await {
        Ok(result) => result,
        Err(source) => return Err(DnsError::Update { server, source }),
    };
    // A server cannot sign its response if it rejects the key.
    if let Some(reason) = rejection(&response) {
        let zone = zone.to_ascii();
        return Err(DnsError::Rejected {
            server,
            zone,
            reason,
        });
    }
    if !is_signed {
        return Err(DnsError::Unsigned { server });
    }
    Ok(())
}

fn rejection(response: &Message) -> Option<String> {
    let of_key = response
        .additionals
        .iter()
        .find_map(|record| match &record.data {
            RData::TSIG(signature) => signature.error,
            _ => None,
        });
    let reason = match (response.metadata.response_code, of_key) {
        (ResponseCode::NoError, None) => return None,
        (_, Some(TsigError::BadSig)) => "the secret of the TSIG key is wrong (BADSIG)",
        (_, Some(TsigError::BadKey)) => {
            "it does not know the TSIG key, or does not allow it this update (BADKEY)"
        }
        (_, Some(TsigError::BadTime)) => "its clock and the leader's differ (BADTIME)",
        (code, _) => return Some(code.to_string()),
    };
    Some(reason.to_owned())
}
