//! An event in the stream of `/events`. As in Docker, it has the fields of old API versions beside the current fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skep_model::Timestamp;
use skep_model::monitoring::overview::Tone;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Message {
    /// Members from before API 1.22. Only events of containers and images have these three.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub from: String,
    #[serde(rename = "Type")]
    pub kind: String,
    #[serde(rename = "Action")]
    pub action: String,
    #[serde(rename = "Actor")]
    pub actor: Actor,
    /// `local` or `swarm`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub scope: String,
    /// skep's own: position from which the next request can continue (`/events?cursor=`), on any manager. Only in
    /// events with scope `swarm`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cursor: String,
    /// skep's own: the event in a sentence. Only with `/events?sentences=1`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sentence: String,
    /// skep's own: the colour of the sentence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tone: Option<Tone>,
    pub time: i64,
    #[serde(rename = "timeNano")]
    pub time_nano: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Actor {
    #[serde(rename = "ID")]
    pub id: String,
    pub attributes: BTreeMap<String, String>,
}

impl Message {
    pub fn new(
        kind: &str,
        action: &str,
        id: &str,
        attributes: BTreeMap<String, String>,
        scope: &str,
        time: Timestamp,
    ) -> Self {
        let old = matches!(kind, "container" | "image");
        Self {
            status: if old { action.to_owned() } else { String::new() },
            id: if old { id.to_owned() } else { String::new() },
            from: if kind == "container" {
                attributes.get("image").cloned().unwrap_or_default()
            } else {
                String::new()
            },
            kind: kind.to_owned(),
            action: action.to_owned(),
            actor: Actor { id: id.to_owned(), attributes },
            scope: scope.to_owned(),
            cursor: String::new(),
            sentence: String::new(),
            tone: None,
            time: time.0.div_euclid(1_000_000_000),
            time_nano: time.0,
        }
    }

    /// Whether the event matches `/events?filters=…` (moby `daemon/events/filter.go`).
    pub fn passes(&self, filters: &crate::Filters) -> bool {
        // The filter `exec_start` matches `exec_start: sh`. `health_status: healthy` matches in full, too.
        let verb = self.action.split_once(':').map_or(self.action.as_str(), |(verb, _)| verb);
        let named = |key: &str, kind: &str| {
            if !filters.contains(key) {
                return true;
            }
            let name = self.actor.attributes.get("name").map_or("", String::as_str);
            self.kind == kind
                && filters.get(key).any(|wanted| {
                    self.actor.id.starts_with(wanted) || wanted == name || name.strip_prefix('/') == Some(wanted)
                })
        };
        let image = !filters.contains("image")
            || filters.get("image").any(|wanted| {
                let have = match self.kind.as_str() {
                    "image" => Some(self.actor.id.as_str()),
                    "container" => self.actor.attributes.get("image").map(String::as_str),
                    _ => None,
                };
                let name = self.actor.attributes.get("name").map_or("", String::as_str);
                have.is_some_and(|have| have == wanted || have.split(':').next() == Some(wanted))
                    || self.kind == "image" && (name == wanted || name.split(':').next() == Some(wanted))
            });
        (filters.exact("event", &self.action) || filters.exact("event", verb))
            && filters.exact("type", &self.kind)
            && filters.exact("scope", &self.scope)
            && named("container", "container")
            && named("volume", "volume")
            && named("network", "network")
            && (named("service", "service") || named("service", "automation"))
            && named("node", "node")
            && named("secret", "secret")
            && named("config", "config")
            && named("stack", "stack")
            && named("daemon", "daemon")
            && image
            && filters.labels("label", &self.actor.attributes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Filters;

    #[test]
    fn an_event_has_old_and_new_members() {
        let attributes: BTreeMap<_, _> =
            [("image".to_owned(), "busybox".to_owned()), ("name".into(), "a".into())].into();
        let m = Message::new("container", "exec_start: sh", "abc", attributes, "local", Timestamp(1_500_000_000));
        let json = serde_json::to_string(&m).unwrap();
        assert_eq!(
            json,
            r#"{"status":"exec_start: sh","id":"abc","from":"busybox","Type":"container","Action":"exec_start: sh","Actor":{"ID":"abc","Attributes":{"image":"busybox","name":"a"}},"scope":"local","time":1,"timeNano":1500000000}"#
        );
        let passes = |f: &str| m.passes(&Filters::parse(f).unwrap());
        assert!(passes(r#"{"event":["exec_start"],"type":["container"]}"#));
        assert!(passes(r#"{"container":["a"]}"#) && !passes(r#"{"container":["b"]}"#));
        assert!(passes(r#"{"image":["busybox"]}"#) && !passes(r#"{"scope":["swarm"]}"#));
        assert!(!passes(r#"{"service":["a"]}"#));
    }
}
