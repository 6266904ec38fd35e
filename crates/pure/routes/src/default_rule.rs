//! Traefik's option `defaultRule`: a template that gives a rule to each router that has no rule of its own.

use std::collections::BTreeSet;

use serde_json::Value;
use skep_model::Labels;
use skep_model::services::template::{Scope, expand};

use crate::Result;

struct Subject<'a> {
    name: &'a str,
    labels: &'a Labels,
}

pub(crate) const USUAL: &str = "Host(`{{ normalize .Name }}`)";

pub(crate) fn normalize(text: &str) -> String {
    Vec::from_iter(text.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty())).join("-")
}

impl Scope for Subject<'_> {
    fn field(&self, path: &[String]) -> Result<Value> {
        match path {
            [field] if field == "Name" => Ok(normalize(self.name).into()),
            [field] if field == "ContainerName" => Ok(self.name.into()),
            [field] if field == "Labels" => {
                Ok(Value::Object(self.labels.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect()))
            }
            _ => Err("the fields are .Name, .ContainerName and .Labels".to_owned()),
        }
    }

    fn call(&self, name: &str, arguments: &[Value]) -> Option<Result<String>> {
        let texts: Vec<&str> = arguments.iter().map(|argument| argument.as_str().unwrap_or_default()).collect();
        Some(Ok(match (name, &texts[..]) {
            ("normalize", [text]) => normalize(text),
            ("lower", [text]) => text.to_lowercase(),
            ("trimPrefix", [prefix, text]) => text.strip_prefix(*prefix).unwrap_or(text).to_owned(),
            ("trimSuffix", [suffix, text]) => text.strip_suffix(*suffix).unwrap_or(text).to_owned(),
            ("replace", [old, new, text]) => text.replace(*old, new),
            _ => return None,
        }))
    }

    fn has_loops(&self) -> bool {
        false
    }
}

pub(crate) fn rule(template: &str, name: &str, labels: &Labels) -> Result<String> {
    expand(template, &Subject { name, labels })
}

/// Gives `rule` to the HTTP routers that have none, and to the router that Traefik implies for an only service.
pub(crate) fn fill_in(labels: &mut Labels, service: &str, rule: &str) {
    let keys: BTreeSet<String> = labels.keys().map(|key| key.to_lowercase()).collect();
    let names = |section: &str| -> BTreeSet<String> {
        keys.iter().filter_map(|key| Some(key.strip_prefix(section)?.split('.').next()?.to_owned())).collect()
    };
    let mut routers = names("traefik.http.routers.");
    if routers.is_empty() && names("traefik.http.services.").len() == 1 {
        routers.insert(normalize(service).to_lowercase());
    }
    let rules = routers.iter().map(|router| format!("traefik.http.routers.{router}.rule"));
    labels.extend(rules.filter(|key| !keys.contains(key)).map(|key| (key, rule.to_owned())));
}
