//! Substitutes variables in the values of a Compose document. It then converts strings such as `"true"` to the type
//! that their key needs.

use crate::problem::Problem;
use crate::reader::Reader;
use crate::schema::{STRING, Shape, Type};
use crate::template::{self, Fault, Substituted};
use crate::tree::{Node, Tag, Value};
use crate::variables::Variables;

pub(crate) fn interpolate(
    reader: &mut Reader,
    variables: &Variables,
    shape: &Shape,
    node: &mut Node,
) -> Result<(), Problem> {
    substitute(reader, variables, node)?;
    let shape = shape.alternative(node);
    if let Shape::Scalar(scalar, kinds) = shape {
        warn_of_spelling(reader, scalar, node);
        if kinds & STRING != 0 {
            cast(scalar, node)?;
        }
    }
    for item in node.items_mut() {
        interpolate(reader, variables, shape.item(), item)?;
    }
    for (key, value) in node.entries_mut() {
        if matches!(shape, Shape::Pairs(_)) {
            warn_of_spelling(reader, &Type::Text, value);
        }
        interpolate(reader, variables, shape.child(key), value)?;
    }
    Ok(())
}

/// Puts variables into one text.
pub(crate) fn substitute(reader: &mut Reader, variables: &Variables, node: &mut Node) -> Result<(), Problem> {
    let Some(template) = node.as_str().filter(|text| text.contains('$')) else { return Ok(()) };
    let result = template::substitute(template, &|name| variables.get(name)).map_err(|fault| {
        let message = match fault {
            Fault::Required { name, reason } => {
                let reason = if reason.is_empty() { "set it in the environment or in .env" } else { reason };
                format!("required variable {name} is missing a value: {reason}")
            }
            _ => fault.summary(),
        };
        node.problem(message).of_kind(fault.kind())
    })?;
    reader.spend(0, result.bytes_read, &node.at)?;
    for name in &result.unset {
        let message = format!("the variable {name} is not set, so it is empty: set it, or write $$ for a $");
        reader.warn_of_unset_variable(&node.at, message);
        if reader.unset_variables.len() < crate::limits::VALUES {
            reader.unset_variables.push((name.to_string(), node.at.clone()));
        }
    }
    let Substituted { text, has_variable, .. } = result;
    node.is_private = has_variable;
    node.value = Value::Text(text);
    Ok(())
}

/// Warns where YAML changes a value in a way that its author is unlikely to expect.
fn warn_of_spelling(reader: &mut Reader, scalar: &Type, node: &Node) {
    match (scalar, node.tag, &node.value) {
        (Type::Text, Tag::Respelled | Tag::Timestamp, _) => {
            reader.warn(&node.at, format!("YAML reads this value as {}: put it in quotes to keep it", node.printed()));
        }
        (Type::Mode, Tag::None, Value::Int(mode @ 400..=777)) if !mode.to_string().contains(['8', '9']) => {
            reader.warn(&node.at, format!("the mode {mode} is decimal, which is 0{mode:o} in octal: write 0{mode}"));
        }
        _ => {}
    }
}

fn cast(scalar: &Type, node: &mut Node) -> Result<(), Problem> {
    let Some(text) = node.as_str() else { return Ok(()) };
    let (value, wanted) = match scalar {
        Type::Bool => (parse_bool(text).map(Value::Bool), "true or false"),
        Type::Int(..) => (text.parse().ok().map(Value::Int), "an integer"),
        Type::Float => (text.parse().ok().filter(|number: &f64| number.is_finite()).map(Value::Float), "a number"),
        _ => return Ok(()),
    };
    node.value = value.ok_or_else(|| node.problem(format!("invalid value {}: use {wanted}", node.shown())))?;
    Ok(())
}

fn parse_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "y" | "yes" | "on" => Some(true),
        "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}
