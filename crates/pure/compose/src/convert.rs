//! Converts each value of a checked Compose project to its final type and spelling, and drops the values that equal
//! their default.

use crate::problem::Problem;
use crate::reader::Reader;
use crate::schema::{self, Form, Pairs, Shape, Type};
use crate::syntax::words;
use crate::tree::{Node, Tag, Value};
use crate::units;

/// Limit of the domain name system.
const LONGEST_HOST_NAME: usize = 253;

pub(crate) fn convert(reader: &mut Reader, shape: &Shape, node: &mut Node) -> Result<(), Problem> {
    match shape {
        Shape::OrNull(_) if node.is_null() => return Ok(()),
        Shape::OrNull(inner) => return convert(reader, inner, node),
        Shape::Either(Form::Command, ..) if !node.is_list() => split_command(reader, node)?,
        Shape::Either(Form::HealthTest, ..) if !node.is_list() => {
            node.value = Value::List(vec![Node::new("CMD-SHELL".into(), &node.at), node.clone()]);
            node.is_private = false;
        }
        _ => {}
    }
    let shape = shape.alternative(node);
    match shape {
        Shape::Any => return Ok(()),
        Shape::Scalar(scalar, _) => return convert_scalar(scalar, node),
        Shape::Pairs(Pairs::Hosts) => return list_hosts(reader, node),
        Shape::Pairs(pairs) => return convert_pairs(*pairs, node),
        _ => {}
    }
    for item in node.items_mut() {
        convert(reader, shape.item(), item)?;
    }
    for (key, value) in node.entries_mut() {
        convert(reader, shape.child(key), value)?;
    }
    if let Shape::Object(fields, _) = shape {
        node.retain(&mut |key, value| {
            schema::field(fields, key)
                .is_some_and(|field| !value.is_null() && (field.keeps_zero || !is_zero(&field.shape, value)))
        });
    }
    Ok(())
}

fn is_zero(shape: &Shape, node: &Node) -> bool {
    match (shape.alternative(node), &node.value) {
        (Shape::Object(..), _) => false,
        (Shape::Scalar(Type::Bytes, _), Value::Text(text)) => text == "0",
        (Shape::Scalar(Type::Duration, _), Value::Text(text)) => text == "0s",
        (_, Value::Null) => true,
        (_, Value::Bool(value)) => !value,
        (_, Value::Int(number)) => *number == 0,
        (_, Value::Float(number)) => *number == 0.0,
        (_, Value::Text(text)) => text.is_empty(),
        (_, Value::List(items)) => items.is_empty(),
        (_, Value::Map(map)) => map.is_empty(),
    }
}

fn convert_scalar(scalar: &Type, node: &mut Node) -> Result<(), Problem> {
    let invalid = |wanted: &str| node.problem(format!("invalid value {}: use {wanted}", node.shown()));
    node.value = match (scalar, &node.value) {
        (Type::Text, _) => Value::Text(node.printed()),
        (Type::PullPolicy, Value::Text(text)) if text == "if_not_present" => "missing".into(),
        (Type::Int(..) | Type::Count | Type::Bytes, Value::Float(number)) if number.abs() >= i64::MAX as f64 => {
            return Err(invalid("a smaller number"));
        }
        (Type::Int(..) | Type::Count, Value::Float(number)) => Value::Int(*number as i64),
        (Type::Float, _) => {
            // Compose keeps these in 32 bits.
            let rounded = node.as_float().map(|number| number as f32).filter(|number| number.is_finite());
            Value::Float(rounded.and_then(|number| number.to_string().parse().ok()).ok_or_else(|| invalid("a number"))?)
        }
        (Type::Bytes, Value::Text(text)) => {
            Value::Text(units::parse_bytes(text).ok_or_else(|| invalid("a size such as 512m or 1.5g"))?.to_string())
        }
        (Type::Bytes, Value::Float(number)) => Value::Text((*number as i64).to_string()),
        (Type::Bytes, _) => Value::Text(node.printed()),
        (Type::Duration, Value::Text(text)) => {
            let nanoseconds = units::parse_duration(text).ok_or_else(|| invalid("a duration such as 10s or 1m30s"))?;
            Value::Text(units::format_duration(nanoseconds))
        }
        (Type::Mode, _) => Value::Text(format!("0{:o}", node.as_mode().ok_or_else(|| invalid("a mode such as 0440"))?)),
        (Type::Count, Value::Text(text)) if text.eq_ignore_ascii_case("all") => Value::Int(-1),
        (Type::Count, Value::Text(text)) => Value::Int(text.parse().map_err(|_| invalid("a number or all"))?),
        _ => return Ok(()),
    };
    node.tag = Tag::None;
    Ok(())
}

fn split_command(reader: &mut Reader, node: &mut Node) -> Result<(), Problem> {
    let split = words::split(&node.printed())
        .map_err(|reason| node.problem(format!("invalid command line: {reason}; quote it, or write a list")))?;
    if split.is_cut_off {
        let message =
            "no shell runs this command, so it ends at the first ; & | < or >: write sh -c '…' to run all of it";
        reader.warn(&node.at, message);
    }
    reader.spend(split.words.len(), 0, &node.at)?;
    node.value = Value::List(split.words.iter().map(|word| node.derive_text(word)).collect());
    node.is_private = false;
    Ok(())
}

fn convert_pairs(pairs: Pairs, node: &mut Node) -> Result<(), Problem> {
    if node.is_list() {
        let mut map = node.empty_map();
        for item in node.items() {
            let text = item.printed();
            let (key, value) =
                text.split_once('=').map_or((text.as_str(), Value::Null), |(key, value)| (key, value.into()));
            if pairs == Pairs::Variables && key.ends_with(char::is_whitespace) {
                return Err(item.problem("the name of a variable ends with a space: write NAME=value"));
            }
            map.insert(key, item.derive(value));
        }
        *node = map;
    }
    for (_, value) in node.entries_mut() {
        if !(value.is_null() && matches!(pairs, Pairs::Variables | Pairs::Keys)) {
            *value = value.derive(Value::Text(value.printed()));
        }
    }
    if pairs == Pairs::Keys {
        let key = |(id, path): (&str, &Node)| match path.as_str() {
            Some(text) => path.derive_text(&format!("{id}={text}")),
            None => path.derive_text(id),
        };
        node.value = Value::List(node.entries().map(key).collect());
    }
    Ok(())
}

/// Turns both forms of `extra_hosts` into a sorted list of `NAME=ADDRESS`.
fn list_hosts(reader: &mut Reader, node: &mut Node) -> Result<(), Problem> {
    let mut hosts: Vec<(&str, &str, &Node)> = Vec::new();
    for item in node.items() {
        let text = item.as_str().unwrap_or_default();
        let (name, addresses) = text.split_once('=').or_else(|| text.split_once(':')).unwrap_or_default();
        reader.spend(addresses.matches(',').count(), 0, &item.at)?;
        hosts.extend(addresses.split(',').map(|address| (name, address, item)));
    }
    for (name, value) in node.entries() {
        let addresses = if value.is_list() { value.items() } else { std::slice::from_ref(value) };
        hosts.extend(addresses.iter().map(|address| (name, address.as_str().unwrap_or_default(), address)));
    }
    let mut sorted = node.empty_map();
    for (index, (name, address, origin)) in hosts.into_iter().enumerate() {
        if name.is_empty() || name.len() > LONGEST_HOST_NAME || name.contains([':', '=']) {
            return Err(origin.problem(format!("invalid extra host {}: write NAME=ADDRESS", origin.shown())));
        }
        let bare =
            address.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')).filter(|inner| !inner.is_empty());
        let host = format!("{name}={}", bare.unwrap_or(address));
        reader.spend(0, host.len(), &origin.at)?;
        sorted.insert(&format!("{host}\0{index}"), origin.derive_text(&host));
    }
    node.value = Value::List(sorted.take_entries().into_values().collect());
    Ok(())
}
