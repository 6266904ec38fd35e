//! Prints a Compose project as JSON or YAML. Every `$` is written as `$$`, so that the output can be loaded again.

use std::fmt::Write;

use crate::tree::{Node, Tag, Value};

/// Returns what `docker compose config --format json` prints, apart from the order of keys.
pub(crate) fn json(root: &Node) -> String {
    let mut root = without_unprinted(root);
    imitate_go(&mut root);
    let mut text = String::new();
    write_json(&mut text, &root, 0);
    text.replace('$', "$$") + "\n"
}

pub(crate) fn yaml(root: &Node) -> String {
    let mut root = without_unprinted(root);
    for (_, service) in root.map_mut("services") {
        list_ssh_keys_by_id(service);
    }
    let mut text = String::new();
    // The name and the services come first, as people write them.
    for key in ["name", "services", "networks", "volumes", "secrets", "configs", "models"] {
        if let Some(value) = root.remove(key) {
            write_yaml_entry(&mut text, key, &value, 0);
        }
    }
    root.entries().for_each(|(key, value)| write_yaml_entry(&mut text, key, value, 0));
    text
}

/// Returns a copy without the values that secrets and configs take from variables.
fn without_unprinted(root: &Node) -> Node {
    let mut root = root.clone();
    for section in ["secrets", "configs"] {
        for (_, resource) in root.map_mut(section).filter(|(_, resource)| resource.get("environment").is_some()) {
            resource.remove("content");
        }
    }
    root
}

/// Turns `build.ssh` into a mapping, since a list may have no bare id but `default`.
fn list_ssh_keys_by_id(service: &mut Node) {
    let Some(keys) = service.find_mut(&["build", "ssh"]) else { return };
    let mut by_id = keys.empty_map();
    for key in keys.items() {
        let text = key.printed();
        let (id, path) = text.split_once('=').map_or((text.as_str(), Value::Null), |(id, path)| (id, path.into()));
        by_id.insert(id, key.derive(path));
    }
    *keys = by_id;
}

/// Adds and drops what Go's encoder does for the types of Compose.
fn imitate_go(root: &mut Node) {
    let add_map = |node: &mut Node, key: &str| node.set_default(key, node.empty_map().value);
    root.remove("models");
    root.map_mut("networks").for_each(|(_, network)| add_map(network, "ipam"));
    for (_, service) in root.map_mut("services") {
        service.remove("pull_refresh_after");
        service.set_default("command", Value::Null);
        service.set_default("entrypoint", Value::Null);
        for hooks in ["pre_start", "post_start", "pre_stop"] {
            service.list_mut(hooks).iter_mut().for_each(|hook| hook.set_default("command", Value::Null));
        }
        for rule in service.find_mut(&["develop", "watch"]).map_or(&mut [][..], Node::items_mut) {
            add_map(rule, "exec");
            rule.get_mut("exec").into_iter().for_each(|hook| hook.set_default("command", Value::Null));
        }
        let scale = service.get("scale").cloned();
        if let Some(deploy) = service.get_mut("deploy") {
            add_map(deploy, "resources");
            add_map(deploy, "placement");
            scale.into_iter().for_each(|scale| deploy.insert("replicas", scale));
        }
        for (list, devices) in service.map_mut("blkio_config") {
            for device in devices.items_mut() {
                let amount = if list == "weight_device" {
                    ("weight", "Weight", Value::Int(0))
                } else {
                    ("rate", "Rate", "0".into())
                };
                for (key, printed, default) in [("path", "Path", "".into()), amount] {
                    let value = device.remove(key).map_or(default, |node| node.value);
                    device.set_default(printed, value);
                }
            }
        }
        for keys in [&["ulimits"][..], &["build", "ulimits"]] {
            for (_, limit) in service.find_mut(keys).map(Node::entries_mut).unwrap_or_default() {
                limit.retain(&mut |_, number| number.value != Value::Int(0));
                if limit.value == Value::Int(0) {
                    *limit = limit.empty_map();
                }
            }
        }
    }
}

fn write_json(text: &mut String, node: &Node, depth: usize) {
    let (open, close) = match &node.value {
        Value::List(_) => ('[', ']'),
        Value::Map(_) => ('{', '}'),
        Value::Text(time) if node.tag == Tag::Timestamp => return write_quoted(text, &rfc_3339(time)),
        Value::Text(value) => return write_quoted(text, value),
        Value::Null => return text.push_str("null"),
        _ => return text.push_str(&node.printed()),
    };
    text.push(open);
    let children =
        node.items().iter().map(|item| (None, item)).chain(node.entries().map(|(key, value)| (Some(key), value)));
    let mut is_empty = true;
    for (key, child) in children {
        text.push_str(if is_empty { "\n" } else { ",\n" });
        is_empty = false;
        indent(text, depth + 1);
        if let Some(key) = key {
            write_quoted(text, key);
            text.push_str(": ");
        }
        write_json(text, child, depth + 1);
    }
    if !is_empty {
        text.push('\n');
        indent(text, depth);
    }
    text.push(close);
}

/// Turns `2001-12-14 00:00:00 +0100 +0100` into `2001-12-14T00:00:00+01:00`.
fn rfc_3339(time: &str) -> String {
    match time.split(' ').collect::<Vec<_>>()[..] {
        [date, time, _, "UTC"] => format!("{date}T{time}Z"),
        [date, time, zone, _] if zone.len() == 5 => format!("{date}T{time}{}:{}", &zone[..3], &zone[3..]),
        _ => time.to_owned(),
    }
}

fn indent(text: &mut String, depth: usize) {
    text.extend(std::iter::repeat_n("  ", depth));
}

/// Writes a text in double quotes, with escapes that JSON and YAML share.
fn write_quoted(text: &mut String, value: &str) {
    text.push('"');
    for character in value.chars() {
        match character {
            '"' | '\\' => text.extend(['\\', character]),
            '\n' => text.push_str("\\n"),
            '\t' => text.push_str("\\t"),
            _ if character.is_control()
                || matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}') =>
            {
                // Writing to a `String` cannot fail.
                let _ = write!(text, "\\u{:04x}", character as u32);
            }
            _ => text.push(character),
        }
    }
    text.push('"');
}

fn write_yaml_entry(text: &mut String, key: &str, value: &Node, depth: usize) {
    write_yaml_text(text, key);
    text.push(':');
    if has_children(value) {
        text.push('\n');
        indent(text, depth + 1);
    } else {
        text.push(' ');
    }
    write_yaml(text, value, depth + 1);
}

fn has_children(node: &Node) -> bool {
    !node.items().is_empty() || node.entries().next().is_some()
}

/// Writes a value to the end of its last line. The indentation of its first line is written already.
fn write_yaml(text: &mut String, node: &Node, depth: usize) {
    for (index, item) in node.items().iter().enumerate() {
        indent(text, if index == 0 { 0 } else { depth });
        text.push_str("- ");
        write_yaml(text, item, depth + 1);
    }
    for (index, (key, value)) in node.entries().enumerate() {
        indent(text, if index == 0 { 0 } else { depth });
        write_yaml_entry(text, key, value, depth);
    }
    match &node.value {
        _ if has_children(node) => return,
        Value::Text(time) if node.tag == Tag::Timestamp => text.push_str(&rfc_3339(time)),
        Value::Text(value) => write_yaml_text(text, &value.replace('$', "$$")),
        _ => write_json(text, node, depth),
    }
    text.push('\n');
}

/// Writes a text without quotes only if parsers of YAML 1.1 and 1.2 both read it as that text.
fn write_yaml_text(text: &mut String, value: &str) {
    const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let is_safe = |character: char| character.is_ascii_alphanumeric() || "_-./=+@:$ ".contains(character);
    let is_plain = value.starts_with(|first: char| first.is_ascii_alphabetic() || "/_$".contains(first))
        && value.chars().all(is_safe)
        && !value.ends_with([':', ' '])
        && !value.contains(": ")
        && !KEYWORDS.iter().any(|word| value.eq_ignore_ascii_case(word));
    if is_plain { text.push_str(value) } else { write_quoted(text, value) }
}
