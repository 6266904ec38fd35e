//! Stores the part of an object's status that clients write. For a custom object this is the whole status. For a
//! built-in kind it is whatever skep does not compute.

use serde_json::{Map, Value};

use crate::custom::OBJECTS;
use crate::json::Json;

const CONDITIONS: &str = "conditions";
/// The conditions that skep sets at some time in an object's life.
const OWN_CONDITIONS: &str = "Available Complete ContainersReady Failed FailureTarget Initialized PodScheduled Ready SuccessCriteriaMet Suspended";

/// The members that another controller may set, such as one of Ingresses.
fn open_members(plural: &str) -> &'static [&'static str] {
    match plural {
        "ingresses" | "services" => &["loadBalancer"],
        "pods" => &["message", "reason"],
        "customresourcedefinitions" => &["storedVersions"],
        _ => &[],
    }
}

fn is_foreign(condition: &Value, computed: &Value) -> bool {
    let name = &condition["type"];
    OWN_CONDITIONS.split(' ').all(|own| name != own)
        && computed[CONDITIONS].items().iter().all(|own| own["type"] != *name)
}

/// Returns what is stored of the status that a client has sent for a built-in kind, or null.
pub(crate) fn kept(plural: &str, sent: &Value, computed: &Value) -> Value {
    let is_set = |key: &&&str| {
        !sent[**key].is_null() && sent[**key] != Value::Object(Map::new()) && sent[**key] != computed[**key]
    };
    let mut kept = Value::Null;
    for key in open_members(plural).iter().filter(is_set) {
        kept[*key] = sent[*key].clone();
    }
    let conditions =
        Vec::from_iter(sent[CONDITIONS].items().iter().filter(|condition| is_foreign(condition, computed)).cloned());
    if !conditions.is_empty() {
        kept[CONDITIONS] = conditions.into();
    }
    kept
}

/// Adds the stored part to an object that has its computed status.
pub(crate) fn show(plural: &str, object: &mut Value, written: Option<Value>) {
    match written {
        None | Some(Value::Null) => {}
        Some(Value::Object(members)) if plural != OBJECTS => {
            for (key, value) in members {
                match (key.as_str(), &mut object["status"][&key], value) {
                    (CONDITIONS, Value::Array(computed), Value::Array(more)) => computed.extend(more),
                    (_, member, value) => *member = value,
                }
            }
        }
        Some(whole) => object["status"] = whole,
    }
}
