//! Tests that our MessagePack decoder reads what `rmp_serde` writes, and handles damaged input.

use std::collections::BTreeMap;
use std::net::IpAddr;

use proptest::prelude::*;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Unit;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Choice {
    Bare,
    One(Option<u8>),
    Two(i16, String),
    Named { left: Unit, right: Box<Everything> },
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Everything {
    yes: bool,
    letter: char,
    small: i8,
    large: u64,
    huge: u128,
    ratio: f32,
    exact: f64,
    text: String,
    #[serde(with = "serde_bytes")]
    bytes: Vec<u8>,
    numbers: Vec<u8>,
    pair: (u16, i64),
    by_name: BTreeMap<String, Option<i32>>,
    address: Option<IpAddr>,
    choices: Vec<Choice>,
}

fn everything() -> impl Strategy<Value = Everything> {
    let numbers = (any::<i8>(), any::<u64>(), any::<u128>(), any::<i64>(), any::<i32>(), -1e30..1e30);
    let words = (any::<bool>(), any::<char>(), ".{0,40}", prop::collection::vec(any::<u8>(), 0..300));
    (numbers, words, any::<Option<IpAddr>>()).prop_map(|(numbers, words, address)| {
        let (small, large, huge, wide, middle, exact) = numbers;
        let (yes, letter, text, bytes) = words;
        let choices = vec![
            Choice::Bare,
            Choice::One(yes.then_some(7)),
            Choice::Two(small.into(), text.clone()),
            Choice::Named { left: Unit, right: Box::default() },
        ];
        Everything {
            yes,
            letter,
            small,
            large,
            huge,
            ratio: exact as f32,
            exact,
            numbers: bytes.clone(),
            bytes,
            pair: (large as u16, wide),
            by_name: [(text.clone(), Some(middle)), ("none".to_owned(), None)].into(),
            text,
            address,
            choices,
        }
    })
}

fn same<T: DeserializeOwned + PartialEq + fmt::Debug>(value: &T, bytes: &[u8]) {
    assert_eq!(decode::<T>(bytes).as_ref().ok(), Some(value));
}

proptest! {
    #[test]
    fn what_rmp_serde_encodes_is_decoded(value in everything()) {
        same(&value, &rmp_serde::to_vec_named(&value).unwrap());
        same(&value, &rmp_serde::to_vec(&value).unwrap());
    }

    #[test]
    fn damaged_bytes_are_refused_or_another_value(value in everything(), at: prop::sample::Index, byte: u8) {
        let mut bytes = rmp_serde::to_vec_named(&value).unwrap();
        let at = at.index(bytes.len());
        prop_assert!(decode::<Everything>(&bytes[..at]).is_err());
        bytes[at] = byte;
        let _ = decode::<Everything>(&bytes);
    }
}

#[test]
fn fields_that_a_type_does_not_have_are_skipped() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Less {
        pair: (u16, i64),
    }
    let more = Everything { pair: (3, -4), choices: vec![Choice::Bare, Choice::One(None)], ..Everything::default() };
    same(&Less { pair: (3, -4) }, &rmp_serde::to_vec_named(&more).unwrap());
}

#[test]
fn values_are_decoded_one_after_another() {
    let (first, rest) = decode_first::<(u8, String)>(&[0x92, 7, 0xa1, b'x', 0xc3]).unwrap();
    assert_eq!((first, rest), ((7, "x".to_owned()), &[0xc3][..]));
    assert_eq!(decode_first::<bool>(rest).unwrap(), (true, &[][..]));
}

#[test]
fn errors_name_what_was_expected() {
    let text = |error: Malformed| error.to_string();
    assert_eq!(text(decode::<u8>(&[0xcd, 1, 0]).unwrap_err()), "invalid value: integer `256`, expected u8");
    assert_eq!(
        text(decode::<Unit>(&[0xa1, b'x']).unwrap_err()),
        "invalid type: string \"x\", expected unit struct Unit"
    );
    assert_eq!(text(decode::<Vec<u8>>(&[0x92, 1]).unwrap_err()), "truncated");
    assert_eq!(text(decode::<(u8,)>(&[0x92, 1, 2]).unwrap_err()), "1 more elements than expected");
    let nested = vec![0x91; 100_000];
    assert!(decode::<serde::de::IgnoredAny>(&nested).is_err());
}
