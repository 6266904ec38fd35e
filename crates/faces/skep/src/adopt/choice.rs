//! Decides what `skep adopt` does with one of dockerd's volumes, given what skep has under the same name. It does no
//! I/O.

use serde_json::Value;
use skep_model::COMPOSE_PROJECT_LABEL;
use skep_model::STACK_LABEL;
use skep_model::services::extras::volumes::is_generated_name;

use super::source::{Object, volumes_of};

/// The traces that a swarm has left in dockerd's data root.
pub(super) struct Traces<'a> {
    pub(super) was_in_swarm: bool,
    /// Saved states of plain containers, and of tasks. dockerd removes its tasks when it leaves the swarm.
    pub(super) containers: &'a [Value],
    pub(super) tasks: &'a [Value],
}

impl Traces<'_> {
    /// Whether another host may have newer data. Docker leaves a copy of a volume on every host where its task once
    /// ran, and no host records whether it was the last.
    pub(super) fn may_be_outdated(&self, volume: &Object) -> bool {
        let has_label = |label: &str| volume.request["Labels"][label].is_string();
        let is_mounted_by = |users: &[Value]| users.iter().flat_map(volumes_of).any(|name| name == volume.name);
        if is_generated_name(&volume.name) {
            return false;
        }
        if has_label(STACK_LABEL) || is_mounted_by(self.tasks) {
            return true;
        }
        // Any other container proves nothing: it may have made a backup of a service's volume.
        let belongs_to_compose = has_label(COMPOSE_PROJECT_LABEL) && is_mounted_by(self.containers);
        self.was_in_swarm && !belongs_to_compose
    }
}

/// skep's volume with the name of one that has files in dockerd.
pub(super) enum Present {
    Absent,
    Empty,
    Equal,
    /// Has the first difference, as a clause.
    Different(String),
}

#[derive(Clone, Copy, Default)]
pub(super) struct Consent {
    pub(super) is_current: bool,
    pub(super) may_replace: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Skip,
    Create,
    Fill,
    Replace,
}

/// The error is for the user.
pub(super) fn choose(name: &str, present: Present, may_be_outdated: bool, consent: Consent) -> Result<Choice, String> {
    match present {
        Present::Equal => Ok(Choice::Skip),
        _ if may_be_outdated && !consent.is_current => Err(format!(
            "it may be outdated: this host was in a swarm, and Docker leaves a copy wherever a task once ran; add \
             `--current {name}` if it was last used on this host, or else `--skip volume/{name}`"
        )),
        Present::Absent => Ok(Choice::Create),
        Present::Empty => Ok(Choice::Fill),
        Present::Different(_) if consent.may_replace => Ok(Choice::Replace),
        Present::Different(difference) => Err(format!(
            "skep has other data under this name ({difference}); add `--give-up {name}` to take dockerd's and keep \
             skep's as another volume, or `--skip volume/{name}` to go on with skep's"
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn on_a_host_of_a_swarm_only_anonymous_volumes_and_those_of_compose_are_surely_current() {
        let volume = |name: &str, label: &str| Object {
            name: name.to_owned(),
            request: json!({ "Labels": { label: "shop" } }),
            files: None,
        };
        let users = [json!({ "MountPoints": { "/data": { "Type": "volume", "Name": "data" } } })];
        let alone = Traces { was_in_swarm: false, containers: &users, tasks: &[] };
        let left = Traces { was_in_swarm: true, ..alone };
        assert!(!alone.may_be_outdated(&volume("data", "team")));
        assert!(alone.may_be_outdated(&volume("data", STACK_LABEL)));
        assert!(left.may_be_outdated(&volume("data", "team")));
        assert!(!left.may_be_outdated(&volume(&"a".repeat(64), STACK_LABEL)));
        assert!(!left.may_be_outdated(&volume("data", COMPOSE_PROJECT_LABEL)));
        assert!(left.may_be_outdated(&volume("unused", COMPOSE_PROJECT_LABEL)));
        assert!(Traces { tasks: &users, ..left }.may_be_outdated(&volume("data", COMPOSE_PROJECT_LABEL)));
    }

    #[test]
    fn neither_consent_stands_for_the_other() {
        let with = |is_current, may_replace| {
            choose("data", Present::Different(String::new()), true, Consent { is_current, may_replace })
        };
        assert!(with(true, false).unwrap_err().contains("--give-up data"));
        assert!(with(false, true).unwrap_err().contains("--current data"));
        assert_eq!(with(true, true), Ok(Choice::Replace));
        assert_eq!(choose("data", Present::Equal, true, Consent::default()), Ok(Choice::Skip));
    }
}
