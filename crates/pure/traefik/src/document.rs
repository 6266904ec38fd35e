//! Flattens a YAML or TOML configuration file of Traefik into options with dotted keys, such as
//! `entrypoints.web.address`. Traefik's flags and labels have the same form.

use skep_compose::{Node, Position, Value};
use skep_model::Labels;
use toml::de::{DeTable, DeValue};

/// The error names the file and the line.
pub(crate) fn options(path: &str, text: String) -> Result<Labels, String> {
    let documents = if path.to_lowercase().ends_with(".toml") {
        let table = DeTable::parse(&text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
            format!("{path}:{line}: invalid TOML: {}", error.message())
        })?;
        vec![node(&DeValue::Table(table.into_inner()))]
    } else {
        skep_compose::read_yaml(path, text).map_err(|problem| problem.to_string())?
    };
    let mut options = Labels::new();
    // Traefik reads only the first document.
    match documents.first() {
        Some(root) if root.as_map().is_none() && !root.is_null() => return Err(format!("{path} has no options")),
        Some(root) => add_entries("", root, &mut options),
        None => {}
    }
    Ok(options)
}

fn node(value: &DeValue<'_>) -> Node {
    let value = match value {
        DeValue::String(text) => Value::Text(text.to_string()),
        DeValue::Integer(number) => Value::Text(number.to_string()),
        DeValue::Float(number) => Value::Text(number.to_string()),
        DeValue::Boolean(flag) => Value::Bool(*flag),
        DeValue::Datetime(time) => Value::Text(time.to_string()),
        DeValue::Array(items) => Value::List(items.iter().map(|item| node(item.get_ref())).collect()),
        DeValue::Table(table) => {
            Value::Map(table.iter().map(|(key, item)| (key.get_ref().to_string(), node(item.get_ref()))).collect())
        }
    };
    Node::new(value, &Position::default())
}

fn add_entries(prefix: &str, map: &Node, options: &mut Labels) {
    for (name, value) in map.entries() {
        add(format!("{prefix}{}", name.to_lowercase().replace('.', "-")), value, options);
    }
}

fn add(key: String, node: &Node, options: &mut Labels) {
    match &node.value {
        // A section without options, such as `tls: {}`, switches its feature on.
        Value::Map(map) if map.values().all(Node::is_null) => drop(options.insert(key, "true".to_owned())),
        Value::Map(_) => add_entries(&format!("{key}."), node, options),
        Value::List(items) if items.is_empty() => {}
        Value::List(items) => {
            // An item with a comma cannot be joined. It stays an option of its own, which the proxy refuses by name.
            let words: Option<Vec<String>> =
                items.iter().map(|item| scalar(item).filter(|word| items.len() == 1 || !word.contains(','))).collect();
            match words {
                Some(words) => drop(options.insert(key, words.join(","))),
                None => items.iter().enumerate().for_each(|(index, item)| add(format!("{key}.{index}"), item, options)),
            }
        }
        _ => options.extend(scalar(node).map(|text| (key, text))),
    }
}

fn scalar(node: &Node) -> Option<String> {
    match &node.value {
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Int(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Text(text) => Some(text.clone()),
        Value::Null | Value::List(_) | Value::Map(_) => None,
    }
}
