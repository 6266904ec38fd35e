//! Removes from responses what a role may not see. Join tokens, and settings that can have passwords, are for admins.
//! The values of a stack's variables are for admins and that stack's operators.

use serde_json::{Value, json};
use skep_model::STACK_LABEL;
use skep_model::admin::access::Role;
use skep_model::worker::mask::HIDDEN;

/// A redaction gets the answer for a caller who is no admin, and that caller's role.
pub type Redaction = fn(&mut Value, &Role);

pub fn swarm(swarm: &mut Value, _: &Role) {
    if let Some(tokens) = swarm.get_mut("JoinTokens") {
        *tokens = json!({ "Worker": "", "Manager": "" });
    }
    swarm["Spec"]["Labels"] = json!({});
    swarm["Spec"]["CAConfig"] = json!({});
}

pub fn info(info: &mut Value, role: &Role) {
    if let Some(cluster) = info.pointer_mut("/Swarm/Cluster") {
        swarm(cluster, role);
    }
}

pub fn proxy_status(status: &mut Value, _: &Role) {
    status["Settings"] = json!({});
}

/// Hides the values in each object of an answer whose labels name no stack of the role.
pub fn foreign_values(answer: &mut Value, role: &Role) {
    if let Some(labels) = answer.get("Labels").or(answer.pointer("/Spec/Labels")) {
        if !role.may_change(labels[STACK_LABEL].as_str().unwrap_or_default()) {
            values(answer);
        }
        return;
    }
    match answer {
        Value::Array(items) => items.iter_mut().for_each(|item| foreign_values(item, role)),
        Value::Object(members) => members.values_mut().for_each(|member| foreign_values(member, role)),
        _ => {}
    }
}

/// The records of the build cache quote commands with their arguments, and name no stack.
pub fn disk_usage(usage: &mut Value, role: &Role) {
    foreign_values(usage, role);
    for list in ["/BuildCache", "/BuildCacheUsage/Items"] {
        let records = usage.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        records.filter_map(|record| record.get_mut("Description")).for_each(hide);
    }
}

/// Hides all that a Compose file can fill with a variable, in any of Docker's objects. Labels stay, because proxies
/// read them, and so do names, ports and paths.
pub fn values(object: &mut Value) {
    match object {
        Value::Array(items) => items.iter_mut().for_each(values),
        Value::Object(members) => {
            for (key, member) in members {
                match key.as_str() {
                    "Labels" | "Network" => {}
                    "Env" => variables(member),
                    "Args" | "Cmd" | "Command" | "CreatedBy" | "Entrypoint" | "Options" | "DriverOpts" => hide(member),
                    "LogConfig" => member.get_mut("Config").into_iter().for_each(hide),
                    // The first word is the kind of the health check.
                    "Test" => member.as_array_mut().into_iter().flatten().skip(1).for_each(hide),
                    // Clients decode a config's content as base64.
                    "Data" => *member = Value::Null,
                    _ => values(member),
                }
            }
        }
        _ => {}
    }
}

/// Hides the values of a list of `NAME=value`.
fn variables(list: &mut Value) {
    for line in list.as_array_mut().into_iter().flatten() {
        if let Some((name, _)) = line.as_str().and_then(|line| line.split_once('=')) {
            *line = format!("{name}={HIDDEN}").into();
        }
    }
}

/// Replaces every text, and keeps the shape that clients decode.
fn hide(value: &mut Value) {
    match value {
        Value::String(text) if !text.is_empty() => HIDDEN.clone_into(text),
        Value::Array(items) => items.iter_mut().for_each(hide),
        Value::Object(members) => members.values_mut().for_each(hide),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_objects_of_the_roles_stacks_keep_their_values() {
        let volume = |stack: &str| json!({"Labels": {STACK_LABEL: stack}, "Options": {"o": "password=x"}});
        let mut list = json!({"Volumes": [volume("blog"), volume("shop"), {"Labels": null, "Options": {"o": "x"}}]});
        foreign_values(&mut list, &"operator:blog".parse().unwrap());
        let options = Vec::from_iter((0..3).map(|position| &list["Volumes"][position]["Options"]["o"]));
        assert_eq!(options, ["password=x", HIDDEN, HIDDEN]);
    }

    #[test]
    fn a_spec_keeps_its_names_and_labels() {
        let spec = |value: &str| {
            json!({"ContainerSpec": {
                "Labels": {"Env": "kept"},
                "Env": [format!("PASSWORD={value}"), "UNSET"],
                "Args": [value],
                "Healthcheck": {"Test": ["CMD-SHELL", value]},
            }, "LogDriver": {"Name": "splunk", "Options": {"splunk-token": value}}})
        };
        let mut shown = spec("a=b");
        values(&mut shown);
        assert_eq!(shown, spec(HIDDEN));
    }
}
