//! Validates a Compose document against the schema, and suggests the right key for a misspelt key.

use std::collections::BTreeSet;

use super::{
    BOOLEAN, Duplicates, FRACTION, Field, INTEGER, Kinds, LIST, MAPPING, NULL, Names, OtherKeys, Pairs, STRING, Shape,
    Type, field, kind_of,
};
use crate::problem::Problem;
use crate::tree::{Node, Tag, Value};

const STRING_ONLY: Shape = Shape::Scalar(Type::Text, STRING);
const PAIR_VALUE: Shape = Shape::Scalar(Type::Text, STRING | INTEGER | FRACTION | BOOLEAN | NULL);

/// Checks `node`, which messages call `subject`.
pub(crate) fn check(shape: &Shape, node: &Node, subject: &str) -> Result<(), Problem> {
    if !shape.accepts(node) {
        return Err(wrong_kind(shape.kinds(), node, subject));
    }
    match shape.alternative(node) {
        _ if node.is_null() => Ok(()),
        Shape::Scalar(_, STRING) if node.tag == Tag::Timestamp => {
            Err(node.problem(format!("{subject} must be a string, not a date: put it in quotes")))
        }
        Shape::Scalar(scalar, _) => check_scalar(scalar, node, subject),
        Shape::List(item, duplicates) => check_list(item, *duplicates == Duplicates::Refused, node, subject),
        Shape::Object(fields, other_keys) => check_object(fields, *other_keys, node, subject),
        Shape::Named(shape, names) => {
            for (name, value) in node.entries() {
                if *names == Names::Strict && !is_name(name) {
                    let message =
                        format!("invalid name {}: use letters, digits, '.', '_' and '-'", value.shown_key(name));
                    return Err(Problem::at(value.key_position(), message));
                }
                check(shape, value, &format!("{} in {subject}", value.shown_key(name)))?;
            }
            Ok(())
        }
        Shape::Pairs(pairs) if node.is_list() => check_list(&STRING_ONLY, *pairs == Pairs::Hosts, node, subject),
        Shape::Pairs(pairs) => {
            let subject = format!("a value in {subject}");
            for (key, value) in node.entries() {
                match pairs {
                    _ if key.is_empty() => return Err(Problem::at(value.key_position(), "a key must not be empty")),
                    Pairs::Hosts if value.is_list() => check_list(&STRING_ONLY, false, value, &subject)?,
                    Pairs::Hosts | Pairs::Contexts => check(&STRING_ONLY, value, &subject)?,
                    _ => check(&PAIR_VALUE, value, &subject)?,
                }
            }
            Ok(())
        }
        Shape::Any | Shape::Either(..) | Shape::OrNull(_) | Shape::ByDriver(_) => Ok(()),
    }
}

pub(crate) fn wrong_kind(wanted: Kinds, node: &Node, subject: &str) -> Problem {
    let names = [
        (STRING, "a string"),
        (if wanted & FRACTION == 0 { INTEGER } else { 0 }, "an integer"),
        (FRACTION, "a number"),
        (BOOLEAN, "a boolean"),
        (LIST, "a list"),
        (MAPPING, "a mapping"),
    ];
    let names: Vec<&str> = names.iter().filter(|(kind, _)| wanted & kind != 0).map(|(_, name)| *name).collect();
    let found = match kind_of(node) {
        NULL => "but it is empty: give it a value or remove it",
        STRING => "not a string",
        LIST => "not a list",
        MAPPING if wanted == STRING => "not a mapping: put a text that has \": \" in it in quotes",
        MAPPING => "not a mapping",
        BOOLEAN if wanted & STRING != 0 => "not a boolean: put it in quotes",
        BOOLEAN => "not a boolean",
        INTEGER | FRACTION if wanted & (STRING | INTEGER) == STRING => "not a number: put it in quotes",
        FRACTION => "not a fraction",
        _ => "not a number",
    };
    node.problem(format!("{subject} must be {}, {found}", names.join(" or ")))
}

fn check_scalar(scalar: &Type, node: &Node, subject: &str) -> Result<(), Problem> {
    let number = match node.value {
        Value::Int(number) => number,
        Value::Float(number) => number as i64,
        _ => 0,
    };
    let advice = match (scalar, &node.value) {
        (Type::Choice(values), Value::Text(text)) if !values.contains(&text.as_str()) => values.join(", "),
        (Type::ContainerName, Value::Text(text)) if !has_container_name(text) => {
            "two or more letters, digits, '.', '_' and '-'".to_owned()
        }
        (Type::PullPolicy, Value::Text(text)) if !is_pull_policy(text) => {
            "always, never, missing, build, daily, weekly or every_12h".to_owned()
        }
        (Type::Int(least, most), _) if !(*least..=*most).contains(&number) => match *most {
            i64::MAX => format!("{least} or more"),
            _ => format!("{least} to {most}"),
        },
        _ => return Ok(()),
    };
    Err(node.problem(format!("invalid value {} for {subject}: use {advice}", node.shown())))
}

fn check_list(shape: &Shape, is_unique: bool, node: &Node, subject: &str) -> Result<(), Problem> {
    let item_subject = format!("an item of {subject}");
    let mut seen = BTreeSet::new();
    for item in node.items() {
        check(shape, item, &item_subject)?;
        if is_unique && !seen.insert(format!("{} {}", kind_of(item), item.printed())) {
            return Err(item.problem(format!("{subject} has {} twice: remove one", item.shown())));
        }
    }
    Ok(())
}

fn check_object(fields: &'static [Field], other_keys: OtherKeys, node: &Node, subject: &str) -> Result<(), Problem> {
    for (key, value) in node.entries() {
        match (field(fields, key), other_keys) {
            (Some(field), _) => check(&field.shape, value, field.name)?,
            (None, OtherKeys::Ignored) => {}
            (None, OtherKeys::Extensions) if key.starts_with("x-") => {}
            (None, _) => {
                let advice = match closest(fields, key) {
                    Some(known) => format!("did you mean {known}?"),
                    None => "check its spelling and indentation".to_owned(),
                };
                let message = format!("unknown key {} in {subject}: {advice}", value.shown_key(key));
                return Err(Problem::at(value.key_position(), message));
            }
        }
    }
    match fields.iter().find(|field| field.is_required && node.get(field.name).is_none()) {
        Some(missing) => Err(Problem::at(node.key_position(), format!("{subject} needs the key {}", missing.name))),
        None => Ok(()),
    }
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(is_name_byte)
}

fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._-".contains(&byte)
}

/// The specification's pattern is not anchored, so a valid name anywhere in the text will do.
fn has_container_name(text: &str) -> bool {
    text.as_bytes().windows(2).any(|pair| pair[0].is_ascii_alphanumeric() && is_name_byte(pair[1]))
}

fn is_pull_policy(text: &str) -> bool {
    const UNITS: [char; 5] = ['w', 'd', 'h', 'm', 's'];
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    match text.strip_prefix("every_") {
        Some(period) => period.strip_suffix(UNITS).is_some_and(|numbers| numbers.split(UNITS).all(is_number)),
        None => ["always", "never", "build", "if_not_present", "missing", "refresh", "daily", "weekly"].contains(&text),
    }
}

/// Returns the known key that `key` is most likely a misspelling of.
fn closest(fields: &'static [Field], key: &str) -> Option<&'static str> {
    let candidates = fields.iter().filter(|field| field.name.len().abs_diff(key.len()) <= 2);
    let (distance, name) = candidates.map(|field| (edit_distance(field.name, key), field.name)).min()?;
    (distance <= 2 && 2 * distance < name.len()).then_some(name)
}

fn edit_distance(known: &str, key: &str) -> usize {
    let mut row: Vec<usize> = (0..=key.len()).collect();
    for (index, known_byte) in known.bytes().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], index + 1);
        for (column, byte) in key.bytes().enumerate() {
            let replaced = diagonal + usize::from(known_byte != byte.to_ascii_lowercase());
            diagonal = row[column + 1];
            row[column + 1] = replaced.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[key.len()]
}
