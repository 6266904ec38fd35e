//! Tests of starting and cancelling backups, and of listing snapshots.

use skep_model::data::backup::{BackupHistory, BackupRun, Details, Job, Part, RunStatus, SWARM_STATE, Stage, Work};
use skep_model::data::volume::{Move, MoveCause, Phase};
use skep_model::resource::Resource;

use super::restores::{restore, snapshot};
use super::volumes::{DATA, id, move_to};
use super::*;
use crate::{Selection, SnapshotQuery};

fn named(names: &[&str]) -> Selection {
    Selection::new(names.iter().map(ToString::to_string).collect(), String::new(), false).unwrap()
}

pub(super) fn back_up(names: &[&str]) -> Intent {
    Intent::BackUp(named(names))
}

pub(super) fn cancel(name: &str) -> Intent {
    Intent::CancelVolumeWork { name: name.into() }
}

/// [`volumes::shop`] with the target `/backups`.
pub(super) fn with_target() -> Swarm {
    let mut swarm = volumes::shop();
    swarm.ask(ADMIN, &backup_target::set("/backups", |_| ())).unwrap();
    swarm
}

impl Swarm {
    pub(super) fn run_named(&self, name: &str) -> BackupRun {
        self.view().get::<BackupRun>(name).unwrap().spec.clone()
    }

    fn set_statuses(&mut self, status: &RunStatus) {
        let runs = Vec::from_iter(self.view().all::<BackupRun>().map(|run| run.with_status(status.clone())));
        for run in runs {
            self.change(self.view().put(run));
        }
    }

    pub(super) fn end_runs(&mut self) {
        self.set_statuses(&RunStatus { stage: Stage::Ended(Timestamp::ZERO), ..RunStatus::default() });
    }

    /// Returns the volumes of the run that the request makes, and its warnings.
    fn backs_up(&mut self, role: &str, selection: Selection) -> (String, String) {
        let reply = self.ask(role, &Intent::BackUp(selection)).unwrap().reply;
        let BackupRun { work: Work::Backup(names), is_requested: true, is_cancelled: false, .. } =
            self.run_named(&reply.id)
        else {
            panic!("no requested backup");
        };
        (Vec::from_iter(names).join(" "), reply.warnings.join(" "))
    }
}

#[test]
fn a_backup_that_cannot_succeed_is_refused_at_once() {
    let mut swarm = with_target();
    assert!(matches!(swarm.ask(ADMIN, &back_up(&["nothing"])), Err(Denied::Lookup(_))));
    swarm.refuses(&back_up(&[DATA, SWARM_STATE]), "leave _swarm out");
    swarm.refuses(&Intent::BackUp(Selection::Stack("blog".into())), "the stack blog has no volume");
    swarm.report("n1", |report| report.volumes.clear());
    swarm.refuses(&back_up(&[DATA]), "does not have its data");
    swarm.lose("n1");
    swarm.refuses(&back_up(&[DATA]), "its home n1 is down");
    swarm.refuses(&Intent::BackUp(Selection::All), "its home n1 is down");
    swarm.ask(ADMIN, &Intent::ForgetVolume { name: DATA.into() }).unwrap();
    swarm.refuses(&back_up(&[DATA]), "it has no home");
    assert_eq!(swarm.backs_up(ADMIN, named(&[SWARM_STATE])).0, SWARM_STATE);
}

#[test]
fn volumes_are_chosen_in_one_way_and_by_names_that_are_no_paths() {
    let names = |names: &[&str]| Vec::from_iter(names.iter().map(ToString::to_string));
    for (volumes, stack, all) in [(&[][..], "", false), (&["data"], "shop", false), (&["../data"], "", false)] {
        assert!(Selection::new(names(volumes), stack.into(), all).is_err(), "{volumes:?}");
    }
}

#[test]
fn runs_and_their_volumes_are_limited() {
    let mut swarm = with_target();
    for _ in 0..20 {
        swarm.ask(SHOP, &back_up(&[DATA])).unwrap();
    }
    swarm.refuses(&back_up(&[DATA]), "20 such requests");
    swarm.save(DATA, snapshot("a", 1));
    swarm.ask(ADMIN, &restore(DATA, |_| ())).unwrap();
    swarm.end_runs();
    swarm.ask(SHOP, &back_up(&[DATA])).unwrap();
    for number in 0..100 {
        swarm.settle(&format!("shop_{number}"), "shop");
    }
    swarm.refuses(&Intent::BackUp(Selection::All), "101 volumes are too many");
}

#[test]
fn a_stack_is_backed_up_without_the_volumes_that_are_switched_off() {
    let mut swarm = with_target();
    let cache = web("shop", |spec| {
        spec.name = "shop_cache".into();
        spec.labels.insert("skep.backup".into(), "off".into());
        add_mount(spec, "shop_cache");
    });
    swarm.deploy(ADMIN, cache).unwrap();
    for (name, stack) in [("shop_cache", "shop"), ("shop_lost", "shop"), ("bank_data", "bank")] {
        swarm.settle(name, stack);
    }
    // The run fails for this one, and so tells the user.
    swarm.report("n1", |report| drop(report.volumes.remove("shop_lost")));
    let (names, told) = swarm.backs_up(ADMIN, Selection::Stack("shop".into()));
    assert_eq!(
        (&*names, &*told),
        ("shop_data shop_lost", "shop_cache is left out, because its backups are switched off.")
    );
    assert_eq!(swarm.backs_up(ADMIN, Selection::All).0, "bank_data shop_data shop_lost");
    assert_eq!(swarm.backs_up(SHOP, Selection::All).0, DATA);
    assert_eq!(swarm.backs_up(SHOP, named(&["shop_cache"])).0, "shop_cache");
}

/// Ways in which a backup of `shop_data` reaches the stack `bank`.
const SHARED_WITH_BANK: [fn(&mut Swarm); 4] = [
    |swarm| swarm.settle(DATA, "bank"),
    |swarm| _ = swarm.deploy(ADMIN, web("bank", |spec| _ = add_mount(spec, DATA))).unwrap(),
    |swarm| {
        swarm.update(ADMIN, "shop_web", |spec| add_mount(spec, "bank_data").target = "/bank".into()).unwrap();
        swarm.settle("bank_data", "bank");
    },
    |swarm| {
        let mut earlier = snapshot("a", 1);
        earlier.details.stack = Some("bank".into());
        let history = BackupHistory { last_good: Some(earlier), ..BackupHistory::default() };
        swarm.change(swarm.view().put(Resource::new(DATA, history)));
    },
];

#[test]
fn an_operators_backups_and_labels_reach_no_other_stack() {
    let keep_less = |spec: &mut ServiceSpec| _ = spec.labels.insert("skep.backup.keep".into(), "last=1".into());
    for share in SHARED_WITH_BANK {
        let mut swarm = with_target();
        share(&mut swarm);
        forbidden(swarm.ask(SHOP, &back_up(&[DATA])));
        assert!(forbidden(swarm.update(SHOP, "shop_web", keep_less)).starts_with("only an admin may change"));
        swarm.update(ADMIN, "shop_web", keep_less).unwrap();
        swarm.update(SHOP, "shop_web", |spec| spec.task.force_update += 1).unwrap();
        forbidden(swarm.update(SHOP, "shop_web", |spec| _ = spec.labels.remove("skep.backup.keep")));
    }
    let mut swarm = with_target();
    forbidden(swarm.ask(SHOP, &back_up(&[SWARM_STATE])));
    forbidden(swarm.ask(SHOP, &Intent::BackUp(Selection::Stack("bank".into()))));
    forbidden(swarm.ask("read-only", &back_up(&[DATA])));
    let blog = web("blog", |spec| {
        keep_less(spec);
        add_mount(spec, "blog_data");
    });
    swarm.deploy("operator:blog", blog).unwrap();
}

#[test]
fn a_run_is_cancelled_by_an_admin_or_by_the_operator_of_all_its_volumes() {
    let mut swarm = with_target();
    swarm.settle("bank_data", "bank");
    swarm.refuses(&cancel(DATA), "no requested move, backup or restore");
    let own = swarm.ask(ADMIN, &back_up(&[DATA])).unwrap().reply.id;
    let state = Part { node: id("n1"), job: Job::SaveState { details: Details::default() }, has_begun: true };
    swarm.set_statuses(&RunStatus { parts: [(SWARM_STATE.into(), state)].into(), ..RunStatus::default() });
    swarm.ask(SHOP, &cancel(DATA)).unwrap();
    assert!(swarm.run_named(&own).is_cancelled);

    swarm.save(DATA, snapshot("a", 1));
    for foreign in [back_up(&[DATA, "bank_data"]), restore(DATA, |_| ())] {
        let run = swarm.ask(ADMIN, &foreign).unwrap().reply.id;
        forbidden(swarm.ask(SHOP, &cancel(DATA)));
        swarm.ask(ADMIN, &cancel(DATA)).unwrap();
        assert!(swarm.run_named(&run).is_cancelled);
    }
}

#[test]
fn only_a_requested_move_is_cancelled_and_only_before_its_last_round() {
    let moving = |cause, phase| {
        let mut swarm = volumes::shop();
        swarm.ask(ADMIN, &move_to(DATA, "n2")).unwrap();
        let (spec, mut status) = swarm.data();
        status.moving = Some(Move { to: id("n2"), epoch: 2, cause, phase, started_at: Timestamp::ZERO });
        swarm.change(swarm.view().put(Resource::with_status(DATA, spec, status)));
        swarm
    };
    moving(MoveCause::Request, Phase::Finishing(Timestamp::ZERO)).refuses(&cancel(DATA), "is in its final copy");
    moving(MoveCause::Drain, Phase::Copying).refuses(&cancel(DATA), "is due to a drain");
    let mut swarm = moving(MoveCause::Request, Phase::Copying);
    forbidden(swarm.ask("operator:bank", &cancel(DATA)));
    swarm.ask(SHOP, &cancel(DATA)).unwrap();
    assert_eq!(swarm.data().0.move_to, None);
}

#[test]
fn an_operator_lists_only_the_snapshots_that_were_made_of_their_stacks() {
    let mut swarm = with_target();
    for (name, id, stack) in [(DATA, "a", Some("bank")), (DATA, "b", Some("shop")), (SWARM_STATE, "c", None)] {
        let mut saved = snapshot(id, 1);
        saved.details.stack = stack.map(Into::into);
        swarm.save(name, saved);
    }
    let broken = Listing { name: "bank_data".into(), problem: Some("no access".into()), ..Listing::default() };
    swarm.repositories.insert(broken.name.clone(), broken);
    let listed = |role: &str, selection: Selection| {
        let caller = caller(role);
        let query = SnapshotQuery::new(swarm.view(), &caller, &selection)?;
        let visible = query.select(swarm.listings(query.repositories()));
        let ids = String::from_iter(visible.snapshots.into_iter().map(|(_, snapshot)| snapshot.id));
        Ok::<_, Denied>((ids, visible.problems.len()))
    };
    assert_eq!(listed(ADMIN, Selection::All).unwrap(), ("cab".into(), 1));
    assert_eq!(listed(ADMIN, Selection::Stack("bank".into())).unwrap(), ("a".into(), 1));
    for selection in [Selection::All, Selection::Stack("shop".into()), named(&[DATA])] {
        assert_eq!(listed(SHOP, selection).unwrap(), ("b".into(), 0));
    }
    for selection in [Selection::Stack("bank".into()), named(&["bank_data"]), named(&[SWARM_STATE])] {
        forbidden(listed(SHOP, selection));
    }
    forbidden(listed("read-only", Selection::All));
}

#[test]
fn a_restore_is_not_cancelled_once_it_swaps() {
    let mut swarm = with_target();
    swarm.save(DATA, snapshot("a", 1));
    swarm.ask(ADMIN, &restore(DATA, |_| ())).unwrap();
    swarm.set_statuses(&RunStatus { stage: Stage::Preparing, ..RunStatus::default() });
    swarm.refuses(&cancel(DATA), "being put in place already");
}
