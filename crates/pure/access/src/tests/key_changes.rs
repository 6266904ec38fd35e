//! Tests of the admission of a change of the recovery key, and of its steps.

use skep_model::data::backup::{
    BackupRun, KeyChangeFailure, KeyChangeStatus, KeyChangeStep, RecoveryKeyChange, RunStatus, Stage, TargetSlot, Work,
};
use skep_model::resource::{ONLY, Resource};

use super::backup_target::set;
use super::backups::{back_up, with_target};
use super::volumes::DATA;
use super::*;
use crate::{KeyResult, KeyWork};

fn key(number: u8) -> RecoveryKey {
    RecoveryKey::new([200 + number; 32])
}

fn change_to(number: u8) -> Intent {
    Intent::ChangeRecoveryKey { key: key(number), author: "ada".into() }
}

impl Swarm {
    fn has_key(&self, number: u8) -> bool {
        self.view().backup_target(TargetSlot::First).unwrap().spec.key == key(number)
    }

    fn end_key_work(&mut self, work: &KeyWork, result: &KeyResult) -> KeyChangeStatus {
        let changes = work.finish(self.view(), vec![result.clone(); work.targets.len()]);
        self.apply(&Batch::new(Timestamp::ZERO, changes)).unwrap();
        self.view().get::<RecoveryKeyChange>(ONLY).unwrap().status.clone()
    }

    fn do_key_work(&mut self, result: &KeyResult) -> KeyChangeStatus {
        self.end_key_work(&KeyWork::due(self.view()).unwrap(), result)
    }
}

const GOOD: &KeyResult = &Ok(Vec::new());

#[test]
fn a_change_is_one_record_that_a_repeated_request_leaves_alone() {
    let mut swarm = with_target();
    forbidden(swarm.ask(SHOP, &change_to(1)));
    let told = swarm.ask(ADMIN, &change_to(1)).unwrap().reply.warnings.concat();
    assert!(told.contains("uploads all its data again"), "{told}");
    let record = swarm.view().get::<RecoveryKeyChange>(ONLY).unwrap().spec.clone();
    assert_eq!((record.author.as_str(), record.targets), ("ada", vec!["/backups".to_owned()]));
    for (step, has_new) in [(KeyChangeStep::RemovingOld, false), (KeyChangeStep::Done { warnings: Vec::new() }, true)] {
        assert!(matches!(swarm.ask(ADMIN, &change_to(2)), Err(Denied::Busy(_))));
        assert_eq!(swarm.has_key(1), has_new);
        assert_eq!(swarm.do_key_work(GOOD).step, step);
        assert_eq!(swarm.ask(ADMIN, &change_to(1)).unwrap().batch.changes, []);
    }
    assert_eq!(KeyWork::due(swarm.view()), None);
}

#[test]
fn a_change_waits_for_a_backup_and_for_an_upkeep_that_has_begun() {
    let mut swarm = with_target();
    let status = RunStatus { stage: Stage::Preparing, ..RunStatus::default() };
    let upkeep = Resource::with_status("upkeep", BackupRun::new(Work::Upkeep(DATA.into()), false), status);
    swarm.change(swarm.view().put(upkeep));
    assert!(matches!(swarm.ask(ADMIN, &change_to(1)), Err(Denied::Busy(_))));
    swarm.end_runs();

    swarm.ask(ADMIN, &change_to(1)).unwrap();
    let work = KeyWork::due(swarm.view()).unwrap();
    swarm.ask(ADMIN, &back_up(&[DATA])).unwrap();
    assert_eq!(swarm.end_key_work(&work, GOOD).step, KeyChangeStep::AddingNew);
    assert_eq!(KeyWork::due(swarm.view()), None);
    swarm.end_runs();
    assert_eq!(swarm.do_key_work(GOOD).step, KeyChangeStep::RemovingOld);
}

#[test]
fn a_change_fails_if_its_targets_are_no_longer_the_swarms() {
    let mut swarm = with_target();
    swarm.ask(ADMIN, &change_to(1)).unwrap();
    let work = KeyWork::due(swarm.view()).unwrap();
    swarm.ask(ADMIN, &set("/other", |_| ())).unwrap();
    assert_eq!(swarm.end_key_work(&work, GOOD).step, KeyChangeStep::Failed(KeyChangeFailure::TargetsChanged));
    assert!(!swarm.has_key(1) && KeyWork::due(swarm.view()).unwrap().targets.is_empty());
    assert!(swarm.do_key_work(GOOD).uncleared.is_empty());
}

#[test]
fn a_failed_removal_is_tried_again_and_outlasts_a_later_change_that_fails() {
    let (mut swarm, outage) = (with_target(), &Err("no answer".to_owned()));
    swarm.ask(ADMIN, &change_to(1)).unwrap();
    swarm.do_key_work(GOOD);
    let status = swarm.do_key_work(outage);
    assert!(status.step.has_ended() && status.failed_removals().any(|text| text.contains("no answer")));
    assert!(KeyWork::due(swarm.view()).is_some_and(|work| work.is_retry && work.added.is_none()));

    swarm.ask(ADMIN, &change_to(2)).unwrap();
    let failed = KeyChangeStep::Failed(KeyChangeFailure::NotAdded("no answer".into()));
    assert_eq!(swarm.do_key_work(outage).step, failed);
    let work = KeyWork::due(swarm.view()).unwrap();
    assert_eq!((&work.added, &work.targets[0].key), (&None, &key(1)));
    assert_eq!(swarm.do_key_work(GOOD), KeyChangeStatus { step: failed, uncleared: BTreeMap::new() });
}
