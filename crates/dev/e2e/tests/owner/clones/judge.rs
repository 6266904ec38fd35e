//! The oracle of the stories about keys. It checks the keys that tasks really have: a replaced key never runs again,
//! and no stack gets another's. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use crate::owner::clones::project::{Key, Place, Stage};
use crate::owner::judge::{Keeper, Rule, Verdict};

#[derive(Default)]
pub(crate) struct KeyJudge {
    /// The key with which the newest task has started.
    running: BTreeMap<(Stage, Place), Key>,
    /// The keys that have run, and that another key has followed.
    replaced: BTreeSet<Key>,
}

fn keys_of(task: &Keeper) -> Vec<Key> {
    task.variables.values().flat_map(|value| Key::all_in(value)).collect()
}

impl KeyJudge {
    /// Judges the start of a task. Tasks must come in the order of their starts.
    pub(crate) fn starts(&mut self, task: &Keeper) -> Verdict {
        for key in keys_of(task) {
            Rule::ForeignKey.demands(task.service == key.stage.service(), format!("{task} has started with {key}"))?;
            Rule::ReplacedKey.demands(!self.replaced.contains(&key), format!("{task} has started with {key} again"))?;
            self.replaced.extend(self.running.insert((key.stage, key.place), key).filter(|old| *old != key));
        }
        Ok(())
    }

    pub(crate) fn running(&self, stage: Stage, place: Place) -> Option<Key> {
        self.running.get(&(stage, place)).copied()
    }
}

/// Judges a task at rest, which must have the wanted key and no other key for that place.
pub(crate) fn has(task: &Keeper, wanted: Key) -> Verdict {
    let mut keys = keys_of(task);
    keys.retain(|key| key.place == wanted.place);
    Rule::Consent.demands(!keys.is_empty(), format!("{task} has lost {wanted}"))?;
    keys.iter()
        .try_for_each(|key| Rule::ReplacedKey.demands(*key == wanted, format!("{task} has {key} in place of {wanted}")))
}

#[test]
fn the_judge_notices_a_revived_key_a_foreign_key_and_a_rotation_without_effect() {
    let broken = |verdict: Verdict| verdict.err().map(|fault| fault.rule);
    let task = |value: &str| Keeper {
        service: Stage::Production.service(),
        variables: [("ANY".to_owned(), value.to_owned())].into(),
        ..Keeper::default()
    };
    let mut judge = KeyJudge::default();
    for (value, rule) in [
        ("production-variable-1", None),
        ("production-secret-2", None),
        ("production-variable-1", None),
        ("production-variable-3", None),
        ("db://app:production-variable-1@db", Some(Rule::ReplacedKey)),
        ("staging-secret-4", Some(Rule::ForeignKey)),
    ] {
        assert_eq!(broken(judge.starts(&task(value))), rule, "{value}");
    }
    let wanted = Key { stage: Stage::Production, place: Place::Variable, serial: 3 };
    assert_eq!(broken(has(&task("production-variable-3"), wanted)), None);
    assert_eq!(broken(has(&task("production-variable-1"), wanted)), Some(Rule::ReplacedKey));
    assert_eq!(broken(has(&task(""), wanted)), Some(Rule::Consent));
}
