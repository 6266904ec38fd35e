//! Parses the DNS queries of containers, and encodes the resolver's replies.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, PTR, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use skep_model::networking::dns::{Answer, Question};

use super::TTL_SECONDS;

/// Limit for replies over UDP to clients that accept so much (the size that the DNS flag day of 2020 settled on).
const UDP_LIMIT: u16 = 1232;

/// A valid query with one question.
pub(super) struct ParsedQuery {
    message: Message,
    query: Query,
}

/// Parses a query. The error is the reply to send instead, if one is due.
pub(super) fn parse(bytes: &[u8]) -> Result<ParsedQuery, Option<Vec<u8>>> {
    let Ok(message) = Message::from_vec(bytes) else { return Err(malformed(bytes)) };
    if message.metadata.message_type != MessageType::Query {
        return Err(None);
    }
    match (message.metadata.op_code, message.queries.as_slice()) {
        (OpCode::Query, [query]) => {
            let query = query.clone();
            Ok(ParsedQuery { message, query })
        }
        (OpCode::Query, _) => Err(reply_to(&message, ResponseCode::FormErr).to_vec().ok()),
        _ => Err(reply_to(&message, ResponseCode::NotImp).to_vec().ok()),
    }
}

fn malformed(bytes: &[u8]) -> Option<Vec<u8>> {
    let [a, b, flags, ..] = *bytes else { return None };
    // Never reply to a reply.
    if bytes.len() < 12 || flags & 0x80 != 0 {
        return None;
    }
    Message::error_msg(u16::from_be_bytes([a, b]), OpCode::Query, ResponseCode::FormErr).to_vec().ok()
}

impl ParsedQuery {
    pub(super) fn question(&self) -> Question {
        let name = self.query.name().to_ascii().trim_end_matches('.').to_ascii_lowercase();
        if self.query.query_class() != DNSClass::IN {
            return Question::Other(name);
        }
        match self.query.query_type() {
            RecordType::A => Question::A(name),
            RecordType::AAAA => Question::Aaaa(name),
            RecordType::SRV => Question::Srv(name),
            RecordType::PTR => match self.query.name().parse_arpa_name().map(|net| (net.addr(), net.prefix_len())) {
                Ok((address @ IpAddr::V4(_), 32) | (address @ IpAddr::V6(_), 128)) => Question::Ptr(address),
                _ => Question::Other(name),
            },
            _ => Question::Other(name),
        }
    }

    /// Encodes our answer as a reply; `None` if the query must be forwarded. `turn` rotates the addresses, so that
    /// clients that always take the first one are spread over all.
    pub(super) fn reply(&self, answer: &Answer, turn: usize, over_tcp: bool) -> Option<Vec<u8>> {
        let mut reply = reply_to(&self.message, ResponseCode::NoError);
        let mut add = |data: RData| {
            reply.add_answer(Record::from_rdata(self.query.name().clone(), TTL_SECONDS, data));
        };
        match answer {
            Answer::Forward | Answer::Alias(_) => return None,
            Answer::NoData => {}
            Answer::NxDomain => reply.metadata.response_code = ResponseCode::NXDomain,
            Answer::A(list) => rotated(list, turn).for_each(|address| add(RData::A(A(*address)))),
            Answer::Aaaa(list) => rotated(list, turn).for_each(|address| add(RData::AAAA(AAAA(*address)))),
            Answer::Ptr(names) => {
                names.iter().filter_map(|name| full_name(name)).for_each(|name| add(RData::PTR(PTR(name))));
            }
            Answer::Srv(records) => {
                let mut additional = Vec::new();
                for record in records {
                    let Some(target) = full_name(&record.target) else { continue };
                    add(RData::SRV(SRV::new(10, 10, record.port, target.clone())));
                    additional.push(Record::from_rdata(target, TTL_SECONDS, RData::A(A(record.address))));
                }
                reply.add_additionals(additional);
            }
        }
        Some(self.encode(reply, over_tcp))
    }

    /// The same query for the name that an alias leads to.
    pub(super) fn redirected(&self, target: &str) -> Option<Vec<u8>> {
        let mut message = self.message.clone();
        message.queries.first_mut()?.set_name(full_name(target)?);
        message.to_vec().ok()
    }

    /// Builds the reply: a CNAME to `target`, then the records found for it. `found` answers [`Self::redirected`].
    pub(super) fn reply_with_alias(&self, target: &str, found: &[u8], over_tcp: bool) -> Option<Vec<u8>> {
        let found = Message::from_vec(found).ok()?;
        let mut reply = reply_to(&self.message, found.metadata.response_code);
        reply.metadata.truncation = found.metadata.truncation;
        reply.add_answer(Record::from_rdata(
            self.query.name().clone(),
            TTL_SECONDS,
            RData::CNAME(CNAME(full_name(target)?)),
        ));
        reply.add_answers(found.answers);
        Some(self.encode(reply, over_tcp))
    }

    /// Reply for a query that no upstream server has answered.
    pub(super) fn failure(&self) -> Vec<u8> {
        self.encode(reply_to(&self.message, ResponseCode::ServFail), true)
    }

    pub(super) fn id(&self) -> u16 {
        self.message.metadata.id
    }

    fn encode(&self, mut reply: Message, over_tcp: bool) -> Vec<u8> {
        let limit = usize::from(if over_tcp { u16::MAX } else { self.message.max_payload().min(UDP_LIMIT) });
        let fitting = |reply: &Message| reply.to_vec().ok().filter(|bytes| bytes.len() <= limit);
        if let Some(bytes) = fitting(&reply) {
            return bytes;
        }
        reply.additionals.clear();
        if let Some(bytes) = fitting(&reply) {
            return bytes;
        }
        // Contains as many answers as fit: some clients cannot ask again over TCP, and take an empty reply for "no such
        // name".
        reply.metadata.truncation = true;
        let answers = std::mem::take(&mut reply.answers);
        let mut with = |count: usize| {
            reply.answers = answers[..count].to_vec();
            fitting(&reply)
        };
        let mut least = 0;
        let mut most = answers.len();
        while least < most {
            let middle = (least + most).div_ceil(2);
            if with(middle).is_some() { least = middle } else { most = middle - 1 }
        }
        with(least).unwrap_or_default()
    }
}

fn reply_to(message: &Message, code: ResponseCode) -> Message {
    let mut reply = Message::response(message.metadata.id, message.metadata.op_code);
    reply.metadata.recursion_desired = message.metadata.recursion_desired;
    reply.metadata.recursion_available = true;
    reply.metadata.response_code = code;
    reply.add_queries(message.queries.iter().cloned());
    if message.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(UDP_LIMIT);
        reply.set_edns(edns);
    }
    reply
}

fn rotated<T>(list: &[T], turn: usize) -> impl Iterator<Item = &T> {
    let start = if list.is_empty() { 0 } else { turn % list.len() };
    list[start..].iter().chain(&list[..start])
}

fn full_name(name: &str) -> Option<Name> {
    Name::from_str_relaxed(format!("{name}.")).ok()
}

/// Returns whether these bytes are a reply to the query with this id.
pub(super) fn is_reply(bytes: &[u8], id: u16) -> bool {
    bytes.len() >= 12 && bytes[..2] == id.to_be_bytes() && bytes[2] & 0x80 != 0
}

/// Returns whether a reply is conclusive. After a failure or refusal, another server may know the answer.
pub(super) fn is_conclusive(bytes: &[u8]) -> bool {
    bytes.get(3).is_some_and(|flags| matches!(flags & 0x0f, 0 | 3))
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_damaged_query_is_parsed_or_refused_with_its_id(
            damage in proptest::collection::vec((2..32_usize, 0..=255_u8), 0..6),
            length in 0..80_usize,
        ) {
            let mut query = b"\0\x07\x01\0\0\x01\0\0\0\0\0\x01\x03web\0\0\x01\0\x01\0\0\x29\x04\0\0\0\0\0\0\0".to_vec();
            damage.into_iter().for_each(|(at, byte)| query[at] = byte);
            query.truncate(length);
            is_conclusive(&query);
            if let Err(Some(refusal)) = parse(&query) {
                proptest::prop_assert!(is_reply(&refusal, 7) && refusal.len() <= 512);
            }
        }
    }
}
