//! Sets a TXT record by a dynamic update (RFC 2136), signed by TSIG (RFC 8945).
//!
//! The answer's signature is not checked: a forged success would only make the challenge fail.

use std::io;

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine};
use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use skep_routes::resolver::{Rfc2136, TsigKey};

use super::action::Action;
use super::lookup::{Lookup, by_tcp};
use crate::Error;

const TTL_SECONDS: u32 = 60;
/// Difference between the two clocks that the server is asked to allow, in seconds.
const FUDGE: u16 = 300;
const TYPE_TSIG: [u8; 2] = [0, 250];
const CLASS_ANY_AND_NO_TTL: [u8; 6] = [0, 255, 0, 0, 0, 0];
const NO_ERROR_AND_NO_OTHER_DATA: [u8; 4] = [0; 4];

pub(super) async fn apply(server: &Rfc2136, action: Action, name: &str, value: &str) -> Result<(), Error> {
    let failed = |error| Error::DnsUpdate { server: server.nameserver.clone(), name: name.to_owned(), error };
    update(server, action, name, value).await.map_err(failed)
}

async fn update(server: &Rfc2136, action: Action, name: &str, value: &str) -> io::Result<()> {
    let parse = |name: &str| Name::from_ascii(name).map_err(io::Error::other);
    let zone = Lookup::new(std::slice::from_ref(&server.nameserver)).zone(name).await?;
    let mut record = Record::from_rdata(parse(name)?, TTL_SECONDS, RData::TXT(TXT::new(vec![value.to_owned()])));
    if action == Action::Cleanup {
        // This form deletes one record, and leaves others of the name.
        record.dns_class = DNSClass::NONE;
        record.ttl = 0;
    }
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Update);
    message.add_query(Query::query(parse(zone)?, RecordType::SOA)).add_authority(record);
    let mut bytes = message.to_vec().map_err(io::Error::other)?;
    if let Some(key) = &server.key {
        sign(&mut bytes, key)?;
    }
    let reply = by_tcp(&server.nameserver, &bytes).await?;
    Err(io::Error::other(match reply.get(3).map(|flags| flags & 0xf) {
        Some(0) => return Ok(()),
        Some(5) => "it answered REFUSED; allow the key to update this record".to_owned(),
        Some(9) => "it answered NOTAUTH; check tsigkey, tsigsecret, tsigalgorithm and both clocks".to_owned(),
        Some(code) => format!("it answered with the error code {code}"),
        None => "its answer is malformed".to_owned(),
    }))
}

/// Appends the TSIG record to a message that has no additional records.
fn sign(message: &mut Vec<u8>, key: &TsigKey) -> io::Result<()> {
    let algorithm = match key.sha {
        1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        224 => hmac::HMAC_SHA224,
        256 => hmac::HMAC_SHA256,
        384 => hmac::HMAC_SHA384,
        _ => hmac::HMAC_SHA512,
    };
    let secret = BASE64_STANDARD.decode(&key.secret.0).map_err(|_| io::Error::other("tsigsecret is not in base64"))?;
    let key_name = canonical(&key.name)?;
    let seconds = skep_os::clock::now().0 / 1_000_000_000;
    let algorithm_and_time =
        [&canonical(&format!("hmac-sha{}", key.sha))?[..], &seconds.to_be_bytes()[2..], &FUDGE.to_be_bytes()].concat();
    let signed = [&message[..], &key_name, &CLASS_ANY_AND_NO_TTL, &algorithm_and_time, &NO_ERROR_AND_NO_OTHER_DATA];
    let mac = hmac::sign(&hmac::Key::new(algorithm, &secret), &signed.concat());
    let sized = |data: &[u8]| [&(data.len() as u16).to_be_bytes(), data].concat();
    let original_id = &message[..2];
    let data = [&algorithm_and_time[..], &sized(mac.as_ref()), original_id, &NO_ERROR_AND_NO_OTHER_DATA].concat();
    message.extend([&key_name[..], &TYPE_TSIG, &CLASS_ANY_AND_NO_TTL, &sized(&data)].concat());
    // The header ends with the number of additional records.
    message[11] = 1;
    Ok(())
}

/// Returns a name in wire format, in lower case and without compression.
fn canonical(name: &str) -> io::Result<Vec<u8>> {
    let name = Name::from_ascii(name.to_lowercase()).map_err(|_| io::Error::other("tsigkey is not a DNS name"))?;
    Ok(name.iter().flat_map(|label| [&[label.len() as u8], label].concat()).chain([0]).collect())
}
