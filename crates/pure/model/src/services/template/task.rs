//! The values and functions for templates in a service's env, hostname and mounts, and in secrets and configs that were
//! created with `--template-driver golang`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::lex::failed;
use super::{Result, Scope, print, wrong_arguments};
use crate::containers::secret::{Config, Secret};
use crate::services::service::ServiceSpec;
use crate::services::task::{ContainerSpec, Task};
use crate::{ConfigId, Labels, NodeId, SecretId, ServiceId};

/// Facts about this host for templates and labels.
#[derive(Clone, Debug)]
pub struct NodeFacts {
    pub node_id: NodeId,
    pub hostname: String,
    pub os: String,
    pub architecture: String,
}

/// Values that a template can use.
pub struct Context<'a> {
    container: &'a ContainerSpec,
    service_id: String,
    service_name: &'a str,
    service_labels: &'a Labels,
    task_id: String,
    task_name: String,
    slot: String,
    node: &'a NodeFacts,
    /// Values of `secret`, `config` and `env`, which only payloads can use.
    pub payload: Option<Payload<'a>>,
}

impl<'a> Context<'a> {
    pub fn of(task: &'a Task, node: &'a NodeFacts) -> Self {
        Self {
            container: &task.spec.container,
            service_id: task.service_id.to_string(),
            service_name: &task.service_name,
            service_labels: &task.service_labels,
            task_id: task.id.to_string(),
            task_name: task.name(),
            // In a global service the node stands for the slot.
            slot: task.slot.map_or_else(|| node.node_id.to_string(), |slot| slot.to_string()),
            node,
            payload: None,
        }
    }

    /// Context with placeholder ids, for checking a service's templates before it has tasks.
    pub fn placeholder(spec: &'a ServiceSpec, node: &'a NodeFacts) -> Self {
        Self {
            container: &spec.task.container,
            service_id: "serviceid".into(),
            service_name: &spec.name,
            service_labels: &spec.labels,
            task_id: "taskid".into(),
            task_name: format!("{}.1.taskid", spec.name),
            slot: "1".into(),
            node,
            payload: None,
        }
    }

    pub fn with(self, payload: Payload<'a>) -> Self {
        Self { payload: Some(payload), ..self }
    }
}

#[derive(Clone, Copy)]
pub struct Payload<'a> {
    pub secrets: &'a BTreeMap<SecretId, Secret>,
    pub configs: &'a BTreeMap<ConfigId, Config>,
}

impl Scope for Context<'_> {
    fn field(&self, path: &[String]) -> Result<Value> {
        let node = self.node;
        let names: Vec<&str> = path.iter().map(String::as_str).collect();
        let text = match names[..] {
            [] | ["Service" | "Node" | "Task"] | ["Node", "Platform"] => format!("{{{}}}", names.join(".")),
            ["Service", "Labels"] => return Ok(self.service_labels.clone().into_iter().collect()),
            ["Service", "Labels", key] => label(self.service_labels, key)?,
            ["Service", "ID"] => self.service_id.clone(),
            ["Service", "Name"] => self.service_name.to_owned(),
            ["Node", "ID"] => node.node_id.to_string(),
            ["Node", "Hostname"] => node.hostname.clone(),
            ["Node", "Platform", "OS"] => node.os.clone(),
            ["Node", "Platform", "Architecture"] => node.architecture.clone(),
            ["Task", "ID"] => self.task_id.clone(),
            ["Task", "Name"] => self.task_name.clone(),
            ["Task", "Slot"] => self.slot.clone(),
            _ => return failed(format_args!("can't evaluate field .{}", names.join("."))),
        };
        Ok(Value::String(text))
    }

    fn call(&self, name: &str, arguments: &[Value]) -> Option<Result<String>> {
        Some(match (name, arguments) {
            ("join", _) => join(arguments),
            ("secret", [Value::String(target)]) => secret(target, self),
            ("config", [Value::String(target)]) => config(target, self),
            ("env", [Value::String(variable)]) if self.payload.is_some() => {
                let found = self.container.env.iter().find_map(|line| line.strip_prefix(variable)?.strip_prefix('='));
                Ok(found.unwrap_or_default().to_owned())
            }
            ("secret" | "config" | "env", _) if self.payload.is_some() => wrong_arguments(name),
            _ => return None,
        })
    }

    /// Hosts of the first release could not run such a task.
    fn has_loops(&self) -> bool {
        false
    }
}

/// The values that all tasks of a slot share. A template that needs any other fails.
pub struct SlotContext<'a> {
    pub service_id: &'a ServiceId,
    pub service_name: &'a str,
    pub service_labels: &'a Labels,
    pub slot: u64,
}

impl Scope for SlotContext<'_> {
    fn field(&self, path: &[String]) -> Result<Value> {
        let names: Vec<&str> = path.iter().map(String::as_str).collect();
        let text = match names[..] {
            ["Service", "Labels"] => return Ok(self.service_labels.clone().into_iter().collect()),
            ["Service", "Labels", key] => label(self.service_labels, key)?,
            ["Service", "ID"] => self.service_id.to_string(),
            ["Service", "Name"] => self.service_name.to_owned(),
            ["Task", "Slot"] => self.slot.to_string(),
            _ => return failed(format_args!("the field .{} differs between the tasks of a slot", names.join("."))),
        };
        Ok(Value::String(text))
    }

    fn call(&self, name: &str, arguments: &[Value]) -> Option<Result<String>> {
        (name == "join").then(|| join(arguments))
    }

    fn has_loops(&self) -> bool {
        false
    }
}

fn label(labels: &Labels, key: &str) -> Result<String> {
    match labels.get(key) {
        Some(value) => Ok(value.clone()),
        None => failed(format_args!("map has no entry for key {key:?}")),
    }
}

/// swarmkit's `join`, not that of --format: the separator comes first, and all arguments are strings.
fn join(arguments: &[Value]) -> Result<String> {
    match arguments {
        [Value::String(separator), parts @ ..] if parts.iter().all(Value::is_string) => {
            Ok(Vec::from_iter(parts.iter().map(print)).join(separator))
        }
        _ => wrong_arguments("join"),
    }
}

fn secret(target: &str, context: &Context<'_>) -> Result<String> {
    let Some(payload) = context.payload else { return failed("function \"secret\" not defined") };
    let found = context.container.secrets.iter().find(|s| s.file.name == target);
    match found.and_then(|reference| payload.secrets.get(&reference.secret_id)) {
        Some(secret) => Ok(String::from_utf8_lossy(&secret.data.0).into_owned()),
        None => failed(format_args!("secret target {target} not found")),
    }
}

fn config(target: &str, context: &Context<'_>) -> Result<String> {
    let Some(payload) = context.payload else { return failed("function \"config\" not defined") };
    let found = context.container.configs.iter().find(|c| c.file.name == target);
    match found.and_then(|reference| payload.configs.get(&reference.config_id)) {
        Some(config) => Ok(String::from_utf8_lossy(&config.data.0).into_owned()),
        None => failed(format_args!("config target {target} not found")),
    }
}
