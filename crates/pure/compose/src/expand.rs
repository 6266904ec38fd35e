//! Expands Compose's short syntax, such as the port `80:80`, into the long syntax, so that files can be merged in a
//! single form.

use crate::problem::Problem;
use crate::reader::{Reader, Size};
use crate::schema::check::wrong_kind;
use crate::schema::{Form, Pairs, STRING, Shape};
use crate::syntax::{port, volume};
use crate::tree::{Node, Value};
use crate::{limits, path};

/// Expands `node` and everything in it. The node need not have passed the check of the schema.
pub(crate) fn expand(reader: &mut Reader, shape: &Shape, node: &mut Node) -> Result<(), Problem> {
    if let Shape::Either(form, short, _) = shape
        && short.accepts(node)
    {
        expand_form(reader, *form, node)?;
    }
    let shape = shape.alternative(node);
    match shape {
        Shape::Any => return Ok(()),
        Shape::List(Shape::Either(Form::Port, ..), _) if node.is_list() => expand_ports(reader, node)?,
        Shape::Pairs(pairs @ (Pairs::Contexts | Pairs::Keys)) => expand_named_paths(*pairs, node)?,
        Shape::Object(..) if matches!(shape.child("external"), Shape::Either(..)) => expand_external(reader, node)?,
        Shape::Object(..) if node.get("condition").is_some() && !matches!(shape.child("required"), Shape::Any) => {
            node.set_default("required", Value::Bool(true));
        }
        _ => {}
    }
    for item in node.items_mut() {
        expand(reader, shape.item(), item)?;
    }
    for (key, value) in node.entries_mut() {
        expand(reader, shape.child(key), value)?;
    }
    Ok(())
}

/// Expands one value that is in the short spelling of `form`.
pub(crate) fn expand_form(reader: &mut Reader, form: Form, node: &mut Node) -> Result<(), Problem> {
    let mut long = node.empty_map();
    match form {
        Form::OneItem => long.value = Value::List(vec![node.clone()]),
        Form::OneKey(key) => long.insert(key, node.clone()),
        Form::Names | Form::DependsOn => {
            for item in node.items() {
                let name = item.as_str().ok_or_else(|| wrong_kind(STRING, item, "a name"))?;
                let mut value = item.derive(Value::Null);
                if form == Form::DependsOn {
                    reader.spend(limits::VALUES_PER_MAPPING, 0, &item.at)?;
                    value.set_default("condition", "service_started".into());
                    value.set_default("required", Value::Bool(true));
                }
                long.insert(name, value);
            }
        }
        Form::Volume => long = expand_volume(reader, node)?,
        Form::Device => {
            let text = node.printed();
            let (source, target, permissions) = device_parts(&text).ok_or_else(|| {
                node.problem(format!("invalid device {}: write SOURCE:TARGET:PERMISSIONS", node.shown()))
            })?;
            long.insert("source", node.derive_text(source));
            long.insert("target", node.derive_text(target));
            long.insert("permissions", node.derive_text(permissions));
        }
        Form::Gpus => {
            long.set_default("count", "all".into());
            long = node.derive(Value::List(vec![long]));
        }
        // A later file replaces these whole, so they are expanded last, or stay short. Ports are expanded as a list.
        Form::Command | Form::HealthTest | Form::External | Form::Ulimit | Form::Port => return Ok(()),
    }
    if !node.is_list() {
        reader.spend(Size::of(&long).values, 0, &node.at)?;
    }
    *node = long;
    Ok(())
}

/// Returns the source, target and permissions of a device.
pub(crate) fn device_parts(text: &str) -> Option<(&str, &str, &str)> {
    let mut parts = text.split(':');
    let source = parts.next()?;
    let target = parts.next().filter(|target| !target.is_empty()).unwrap_or(source);
    let permissions = parts.next().unwrap_or("rwm");
    parts.next().is_none().then_some((source, target, permissions))
}

pub(crate) fn invalid_volume(node: &Node, reason: &str) -> Problem {
    node.problem(format!("invalid volume {}: {reason}", node.shown()))
}

fn expand_volume(reader: &mut Reader, node: &Node) -> Result<Node, Problem> {
    let text = node.printed();
    let mount = volume::parse(&text).map_err(|reason| invalid_volume(node, reason))?;
    if volume::drive_length(&text) > 0 && text[volume::drive_length(&text)..].starts_with('/') {
        reader.warn(&node.at, "one letter before a colon is a Windows drive: give a volume a longer name");
    }
    let kind = if mount.is_bind() { "bind" } else { "volume" };
    let mut long = node.empty_map();
    long.set_default("type", kind.into());
    long.insert("target", node.derive_text(&path::clean(mount.target)));
    if !mount.source.is_empty() {
        long.insert("source", node.derive_text(mount.source));
    }
    if text.len() > 2 {
        long.insert(kind, node.empty_map());
    }
    for option in mount.options.split(',') {
        let (group, key, value) = match option {
            "ro" | "rw" => {
                long.insert("read_only", Node::new(Value::Bool(option == "ro"), &node.at));
                continue;
            }
            "nocopy" => ("volume", "nocopy", Value::Bool(true)),
            "z" | "Z" => ("bind", "selinux", option.into()),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                ("bind", "propagation", option.into())
            }
            "" | "cached" | "delegated" | "consistent" => continue,
            _ => {
                reader.warn(
                    &node.at,
                    format!("the mount option {} is unknown and has no effect", node.shown_key(option)),
                );
                continue;
            }
        };
        let mut options = long.remove(group).unwrap_or_else(|| node.empty_map());
        options.insert(key, Node::new(value, &node.at));
        long.insert(group, options);
    }
    Ok(long)
}

fn expand_ports(reader: &mut Reader, list: &mut Node) -> Result<(), Problem> {
    /// Values in the long form of a port.
    const VALUES: usize = limits::VALUES_PER_MAPPING + 5;
    let mut expanded = Vec::new();
    for item in list.take_items() {
        if item.is_map() {
            expanded.push(item);
            continue;
        }
        let text = item.printed();
        let ports =
            port::parse(&text).map_err(|reason| item.problem(format!("invalid port {}: {reason}", item.shown())))?;
        reader.spend(VALUES * ports.targets.len(), 0, &item.at)?;
        // Compose orders a range as texts, so 100 comes before 99.
        let mut targets: Vec<String> = ports.targets.clone().map(|target| target.to_string()).collect();
        targets.sort();
        for target in targets.iter().filter_map(|target| target.parse::<u16>().ok()) {
            let mut long = item.empty_map();
            long.set_default("mode", "ingress".into());
            long.set_default("protocol", ports.protocol.as_str().into());
            long.insert("target", item.derive(Value::Int(target.into())));
            if let Some(published) = ports.published(target) {
                long.insert("published", item.derive_text(&published));
            }
            if !ports.address.is_empty() {
                long.insert("host_ip", item.derive_text(ports.address));
            }
            expanded.push(long);
        }
    }
    list.value = Value::List(expanded);
    Ok(())
}

/// Turns a list of `NAME=PATH` into a mapping.
fn expand_named_paths(pairs: Pairs, node: &mut Node) -> Result<(), Problem> {
    if !node.is_list() {
        return Ok(());
    }
    let mut long = node.empty_map();
    for item in node.items() {
        match item.printed().split_once('=') {
            Some((name, path)) => long.insert(name, item.derive_text(path)),
            None if pairs == Pairs::Keys && item.as_str() == Some("default") => {
                long.insert("default", item.derive(Value::Null));
            }
            None => return Err(item.problem(format!("invalid value {}: write NAME=PATH", item.shown()))),
        }
    }
    *node = long;
    Ok(())
}

/// Turns the old `external: {name: x}` into `external: true` and `name: x`.
fn expand_external(reader: &mut Reader, resource: &mut Node) -> Result<(), Problem> {
    let Some(external) = resource.get_mut("external").filter(|external| external.is_map()) else { return Ok(()) };
    let old_name = external.remove("name");
    external.value = Value::Bool(true);
    let Some(old_name) = old_name else { return Ok(()) };
    if resource.get("name").is_some_and(|name| *name != old_name) {
        return Err(old_name.problem("name and external.name conflict: use only name"));
    }
    reader.warn(old_name.key_position(), "external.name is deprecated: write name, and external: true");
    resource.insert("name", old_name);
    Ok(())
}
