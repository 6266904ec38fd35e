//! Applies the Dockerfile instructions that change an image's config, such as `CMD`. The config stays JSON, so that
//! fields which skep does not know are inherited from the base image.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use skep_model::path::clean;

use crate::error::{Result, fail};
use crate::text::{Instruction, first_word, json_list, parse};
use crate::word::{Scope, split};

/// Applies the `--change` instructions of `docker commit` and `docker import` to the member `config` of an image.
pub fn apply_changes(config: &mut Value, changes: &[String]) -> Result<()> {
    let mut sets_command = false;
    for instruction in parse(&changes.join("\n"))?.instructions {
        drop_inherited_command(config, &instruction, &mut sets_command);
        apply(config, &instruction, &Scope::new(environment(config), '\\'))?;
    }
    Ok(())
}

/// Removes the base's `CMD` at an `ENTRYPOINT`, since it was meant for another program. `sets_command` records whether
/// an earlier instruction was a `CMD`.
pub(crate) fn drop_inherited_command(config: &mut Value, instruction: &Instruction, sets_command: &mut bool) {
    *sets_command |= instruction.keyword == "CMD";
    if instruction.keyword == "ENTRYPOINT" && !*sets_command {
        config["Cmd"] = Value::Null;
    }
}

pub(crate) fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the member `name` as an object. If it is missing, or the image's author has put another type there, it is
/// replaced by an empty object first.
pub(crate) fn object<'a>(parent: &'a mut Value, name: &str) -> &'a mut Value {
    if !parent[name].is_object() {
        parent[name] = json!({});
    }
    &mut parent[name]
}

pub(crate) fn environment(config: &Value) -> BTreeMap<String, String> {
    let pair = |variable: &String| variable.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    strings(&config["Env"]).iter().filter_map(pair).collect()
}

/// Returns the member `name` as a list. Anything else is replaced by an empty list first.
fn list<'a>(parent: &'a mut Value, name: &str) -> &'a mut Vec<Value> {
    if !parent[name].is_array() {
        parent[name] = json!([]);
    }
    parent[name].as_array_mut().expect("it was made a list above")
}

/// Positions of the variables in one config's `Env`, so that setting one does not search the list.
pub(crate) struct VariableIndex(BTreeMap<String, usize>);

impl VariableIndex {
    pub(crate) fn of(config: &Value) -> Self {
        let name = |variable: &Value| text(variable).split('=').next().unwrap_or_default().to_owned();
        Self(config["Env"].as_array().into_iter().flatten().map(name).zip(0..).collect())
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn set(&mut self, config: &mut Value, name: &str, value: &str) {
        let variables = list(config, "Env");
        let position = *self.0.entry(name.to_owned()).or_insert(variables.len());
        let new = format!("{name}={value}").into();
        match variables.get_mut(position) {
            Some(variable) => *variable = new,
            None => variables.push(new),
        }
    }
}

pub(crate) fn check_trigger(trigger: &str) -> Result<()> {
    match first_word(trigger).0.to_ascii_uppercase().as_str() {
        "ONBUILD" => fail("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed"),
        keyword @ ("FROM" | "MAINTAINER") => fail(format!("{keyword} isn't allowed as an ONBUILD trigger")),
        _ => Ok(()),
    }
}

/// Resolves a path against the working directory.
pub(crate) fn absolute(config: &Value, path: &str) -> String {
    if path.starts_with('/') { clean(path) } else { clean(&format!("{}/{path}", text(&config["WorkingDir"]))) }
}

pub(crate) fn in_shell(config: &Value, script: &str) -> Vec<String> {
    let shell = Some(strings(&config["Shell"])).filter(|shell| !shell.is_empty());
    [shell.unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]), vec![script.to_owned()]].concat()
}

/// Applies an instruction, and returns its arguments as the history shows them.
pub(crate) fn apply(config: &mut Value, instruction: &Instruction, scope: &Scope) -> Result<String> {
    let arguments = instruction.arguments.as_str();
    let (member, value): (_, Value) = match instruction.keyword {
        "CMD" => ("Cmd", json_list(arguments).unwrap_or_else(|| in_shell(config, arguments)).into()),
        "ENTRYPOINT" => ("Entrypoint", json_list(arguments).unwrap_or_else(|| in_shell(config, arguments)).into()),
        "USER" => ("User", scope.expand(arguments)?.into()),
        "WORKDIR" => ("WorkingDir", absolute(config, &scope.expand(arguments)?).into()),
        "STOPSIGNAL" => ("StopSignal", scope.expand(arguments)?.into()),
        "HEALTHCHECK" => ("Healthcheck", health_check(instruction)?),
        "SHELL" => match json_list(arguments).filter(|shell| !shell.is_empty()) {
            Some(shell) => ("Shell", shell.into()),
            None => return fail("SHELL requires the arguments to be in JSON form"),
        },
        "ENV" => {
            let variables = expanded_pairs(instruction, scope)?;
            let mut index = VariableIndex::of(config);
            variables.iter().for_each(|(name, value)| index.set(config, name, value));
            return Ok(shown_pairs(&variables));
        }
        "LABEL" => {
            let labels = expanded_pairs(instruction, scope)?;
            labels.iter().for_each(|(name, value)| object(config, "Labels")[name] = value.as_str().into());
            return Ok(shown_pairs(&labels));
        }
        "ONBUILD" => {
            let trigger = instruction.with_heredocs();
            check_trigger(&trigger)?;
            list(config, "OnBuild").push(trigger.as_str().into());
            return Ok(trigger);
        }
        "EXPOSE" => {
            let ports: Result<Vec<_>> = scope.expand(arguments)?.split_whitespace().map(ports).collect();
            return Ok(add_to_set(object(config, "ExposedPorts"), &ports?.concat()));
        }
        "VOLUME" => return Ok(add_to_set(object(config, "Volumes"), &volumes(instruction, scope)?)),
        other => return fail(format!("{} is not a valid change command", other.to_lowercase())),
    };
    let shown = value.as_str().map_or_else(|| value.to_string().replace("\",\"", "\" \""), str::to_owned);
    config[member] = value;
    Ok(shown)
}

/// Returns the paths of a `VOLUME`.
pub(crate) fn volumes(instruction: &Instruction, scope: &Scope) -> Result<Vec<String>> {
    let arguments = &instruction.arguments;
    let words = json_list(arguments).unwrap_or_else(|| arguments.split_whitespace().map(Into::into).collect());
    let paths = words.iter().map(|word| scope.expand(word.trim())).collect::<Result<Vec<_>>>()?;
    if paths.iter().any(String::is_empty) {
        return fail("VOLUME specified can not be an empty string");
    }
    Ok(paths)
}

fn add_to_set(set: &mut Value, names: &[String]) -> String {
    names.iter().for_each(|name| set[name] = json!({}));
    format!("[{}]", names.join(" "))
}

/// Parses the pairs of `ENV` or `LABEL`: `a=b c="d e"`, or the old form `name value`, which has only one pair.
pub(crate) fn pairs(instruction: &Instruction, escape: char) -> Result<Vec<(&str, &str)>> {
    let words = split(&instruction.arguments, escape);
    if words.first().is_some_and(|first| !first.contains('=')) {
        return match first_word(&instruction.arguments) {
            (_, "") => fail(format!("{} must have two arguments", instruction.keyword)),
            pair => Ok(vec![pair]),
        };
    }
    let pairs = words.into_iter().map(|word| match word.split_once('=') {
        Some(("", _)) => fail(format!("{} names can not be blank", instruction.keyword)),
        Some(pair) => Ok(pair),
        None => fail(format!("Syntax error - can't find = in {word:?}. Must be of the form: name=value")),
    });
    pairs.collect()
}

pub(crate) fn expanded_pairs(instruction: &Instruction, scope: &Scope) -> Result<Vec<(String, String)>> {
    let pairs = pairs(instruction, scope.escape)?.into_iter();
    pairs.map(|(name, value)| Ok((scope.expand(name)?, scope.expand(value)?))).collect()
}

/// Formats pairs for the image's history.
pub(crate) fn shown_pairs(pairs: &[(String, String)]) -> String {
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

/// Parses `80`, `80/udp` and `8000-8002`. In `8080:80`, the part before the colon is dropped, as in Docker.
fn ports(text: &str) -> Result<Vec<String>> {
    let port = text.rsplit(':').next().unwrap_or(text).to_ascii_lowercase();
    let (range, protocol) = port.split_once('/').unwrap_or((&port, ""));
    let protocol = if protocol.is_empty() { "tcp" } else { protocol };
    let (low, high) = range.split_once('-').unwrap_or((range, range));
    match (low.parse::<u16>(), high.parse::<u16>(), protocol) {
        (Ok(low), Ok(high), "tcp" | "udp" | "sctp") if low <= high => {
            Ok((low..=high).map(|port| format!("{port}/{protocol}")).collect())
        }
        _ => fail(format!("invalid containerPort: {text}")),
    }
}

fn health_check(instruction: &Instruction) -> Result<Value> {
    const MILLISECOND: i64 = 1_000_000;
    let (kind, command) = first_word(&instruction.arguments);
    let test = match (kind.to_ascii_uppercase().as_str(), command, json_list(command)) {
        ("NONE", "", _) => vec!["NONE".to_owned()],
        ("NONE", ..) => return fail("HEALTHCHECK NONE takes no arguments"),
        ("CMD", "" | "[]", _) => return fail("Missing command after HEALTHCHECK CMD"),
        ("CMD", _, Some(list)) => [vec!["CMD".to_owned()], list].concat(),
        ("CMD", _, None) => vec!["CMD-SHELL".to_owned(), command.to_owned()],
        (other, ..) => return fail(format!("Unknown type {other:?} in HEALTHCHECK (try CMD)")),
    };
    let mut check = json!({ "Test": test });
    let flags = ["interval", "timeout", "start-period", "start-interval"];
    for (flag, member) in flags.into_iter().zip(["Interval", "Timeout", "StartPeriod", "StartInterval"]) {
        let Some(text) = instruction.flag(flag) else { continue };
        match skep_model::time::parse_go_duration(text) {
            Some(0) => {}
            Some(nanos @ MILLISECOND..) => check[member] = nanos.into(),
            _ => return fail(format!("invalid duration {text:?} for --{flag}: use 1ms or more, such as 30s")),
        }
    }
    if let Some(text) = instruction.flag("retries") {
        check["Retries"] = text.parse::<u32>().or_else(|_| fail(format!("invalid number of retries: {text}")))?.into();
    }
    Ok(check)
}
