//! Extended headers (PAX): records of the form `<length> <key>=<value>\n`. A value may contain any byte.

use std::io;

use rustix::fs::Timespec;

use crate::member::{decimal, invalid};
use crate::xattr::Xattrs;

const XATTR_PREFIX: &str = "SCHILY.xattr.";

/// Keys and values in their order. The oldest format of sparse files repeats keys.
#[derive(Default)]
pub(crate) struct Records(Vec<(String, Vec<u8>)>);

impl Records {
    pub(crate) fn parse(mut bytes: &[u8]) -> io::Result<Self> {
        let mut records = Vec::new();
        while !bytes.is_empty() {
            let (key, value, rest) = split_record(bytes).ok_or_else(|| invalid("malformed extended header"))?;
            records.extend(str::from_utf8(key).map(|key| (key.to_owned(), value.to_vec())));
            bytes = rest;
        }
        Ok(Self(records))
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&str, &[u8])> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_slice()))
    }

    /// An empty value counts as none, so that the field of the plain header applies.
    pub(crate) fn get(&self, key: &str) -> Option<&[u8]> {
        self.iter().rfind(|(name, _)| *name == key).map(|(_, value)| value).filter(|value| !value.is_empty())
    }

    pub(crate) fn number(&self, key: &str) -> io::Result<Option<u64>> {
        self.get(key).map(decimal).transpose()
    }

    /// Parses decimal seconds with a fraction.
    pub(crate) fn time(&self, key: &str) -> Option<Timespec> {
        let text = str::from_utf8(self.get(key)?).ok()?;
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        let tv_sec: i64 = seconds.parse().ok()?;
        let digits: String = fraction.chars().chain("000000000".chars()).take(9).collect();
        let tv_nsec = i64::from(digits.parse::<u32>().ok()?);
        if seconds.starts_with('-') && tv_nsec > 0 {
            return Some(Timespec { tv_sec: tv_sec.checked_sub(1)?, tv_nsec: 1_000_000_000 - tv_nsec });
        }
        Some(Timespec { tv_sec, tv_nsec })
    }

    pub(crate) fn xattrs(&self) -> Xattrs {
        let xattr = |(key, value): (&str, &[u8])| Some((unescape(key.strip_prefix(XATTR_PREFIX)?), value.to_vec()));
        self.iter().filter_map(xattr).collect()
    }
}

/// Returns the key and the value of the first record, and the bytes after it.
fn split_record(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let space = bytes.iter().position(|&byte| byte == b' ')?;
    let length = usize::try_from(decimal(&bytes[..space]).ok()?).ok()?;
    let (record, rest) = bytes.split_at_checked(length)?;
    let body = record.get(space + 1..)?.strip_suffix(b"\n")?;
    let equals = body.iter().position(|&byte| byte == b'=')?;
    Some((&body[..equals], &body[equals + 1..], rest))
}

/// Returns the content of an extended header with these attributes.
pub(crate) fn encode(xattrs: &Xattrs) -> Vec<u8> {
    xattrs.iter().flat_map(|(name, value)| record(&format!("{XATTR_PREFIX}{}", escape(name)), value)).collect()
}

pub(crate) fn record(key: &str, value: &[u8]) -> Vec<u8> {
    let body = [b" ", key.as_bytes(), b"=", value, b"\n"].concat();
    // The length counts its own digits.
    let digits = |number: usize| number.to_string().len();
    let length = body.len() + digits(body.len() + digits(body.len()));
    [length.to_string().into_bytes(), body].concat()
}

/// A key cannot contain `=`, so GNU tar writes `%3D`. Go decodes nothing, so `%` is escaped only where it must be.
fn escape(name: &str) -> String {
    name.replace("%25", "%2525").replace("%3D", "%253D").replace('=', "%3D")
}

fn unescape(name: &str) -> String {
    name.replace("%3D", "=").replace("%25", "%")
}
