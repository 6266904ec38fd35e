//! Drops items of a list that a later item overrides, such as two mounts with one target.

use std::collections::BTreeMap;

use crate::expand::{device_parts, invalid_volume};
use crate::problem::Problem;
use crate::schema::{Duplicates, Pairs, Shape};
use crate::syntax::volume;
use crate::tree::{Node, Value};

pub(crate) fn drop_duplicates(shape: &Shape, node: &mut Node) -> Result<(), Problem> {
    let shape = shape.alternative(node);
    let rule = match shape {
        Shape::Any => return Ok(()),
        Shape::List(_, rule) => *rule,
        Shape::Pairs(Pairs::Hosts) => Duplicates::Kept,
        _ => Duplicates::ByKey,
    };
    for (key, value) in node.entries_mut() {
        drop_duplicates(shape.child(key), value)?;
    }
    let Value::List(items) = &mut node.value else { return Ok(()) };
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    for item in std::mem::take(items) {
        let place = identity(rule, &item)?.map(|identity| *places.entry(identity).or_insert(items.len()));
        match place.and_then(|place| items.get_mut(place)) {
            Some(earlier) => *earlier = item,
            None => items.push(item),
        }
    }
    Ok(())
}

/// Returns `None` for an item that is kept in any case. The check of the schema refuses those of a wrong type.
fn identity(rule: Duplicates, item: &Node) -> Result<Option<String>, Problem> {
    let part = |key: &str| item.get(key).map(Node::printed);
    Ok(match (rule, &item.value) {
        (Duplicates::ByKey, Value::Text(text)) => text.split('=').next().map(str::to_owned),
        (Duplicates::ByText | Duplicates::ByPort | Duplicates::ByPath, Value::Text(_) | Value::Int(_)) => {
            Some(item.printed())
        }
        (Duplicates::ByPort, Value::Map(_)) => part("target").map(|target| {
            let address = part("host_ip").unwrap_or_else(|| "0.0.0.0".to_owned());
            let protocol = part("protocol").unwrap_or_else(|| "tcp".to_owned());
            format!("{address}:{}:{target}/{protocol}", part("published").unwrap_or_default())
        }),
        (Duplicates::ByPath, Value::Map(_)) => part("path"),
        (Duplicates::ByVolumeTarget, Value::Text(text)) => {
            Some(volume::parse(text).map_err(|reason| invalid_volume(item, reason))?.target.to_owned())
        }
        (Duplicates::ByDeviceTarget, Value::Text(text)) => device_parts(text).map(|(_, target, _)| target.to_owned()),
        (Duplicates::ByVolumeTarget | Duplicates::ByDeviceTarget, Value::Map(_)) => {
            Some(part("target").ok_or_else(|| item.problem("a mount or device needs the key target"))?)
        }
        (Duplicates::ByFileTarget(folder), Value::Text(source)) => Some(format!("{folder}/{source}")),
        (Duplicates::ByFileTarget(folder), Value::Map(_)) => {
            part("target").or_else(|| Some(format!("{folder}/{}", part("source")?)))
        }
        _ => None,
    })
}
