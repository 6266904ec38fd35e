//! Tests of who may set automation labels, run a scheduled job or promote a canary, and of which labels are refused.

use skep_model::deploys::automation::canary::{Trial, TrialVerdict};
use skep_model::services::service::Mode;

use super::stacks::{deploying, refusal, shop, spec_in};
use super::*;

pub(super) fn label(spec: &mut ServiceSpec, labels: &[(&str, &str)]) {
    spec.labels.extend(labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
}

fn labelled(labels: &[(&str, &str)]) -> ServiceSpec {
    web("shop", |spec| label(spec, labels))
}

#[test]
fn a_priority_and_an_affinity_outside_the_stack_need_an_admin() {
    let cases =
        [("skep.priority", "5", "6"), ("skep.place.with", "/db", "/bank_db"), ("skep.place.apart", "/a", "/a, /b")];
    for (key, given, more) in cases {
        let mut swarm = Swarm::new();
        swarm.deploy(SHOP, labelled(&[("skep.place.with", "db"), ("skep.rebalance", "5m")])).unwrap();
        assert!(forbidden(swarm.deploy(SHOP, labelled(&[(key, given)]))).contains(given));
        swarm.deploy(ADMIN, labelled(&[(key, given)])).unwrap();
        swarm.update(SHOP, "shop_web", |spec| spec.task.force_update += 1).unwrap();
        forbidden(swarm.deploy(SHOP, labelled(&[(key, more)])));
        refusal(swarm.deploy(SHOP, labelled(&[(key, more), ("skep.rebalance", "unreadable")])));
    }
}

#[test]
fn only_the_stacks_operator_and_an_admin_run_a_job_or_promote_a_canary() {
    for role in [SHOP, ADMIN] {
        let mut swarm = Swarm::new();
        let run = Intent::RunNow { reference: "shop_web".into() };
        let promote = Intent::PromoteCanary { reference: "shop_web".into() };
        swarm.deploy(SHOP, labelled(&[])).unwrap();
        assert!(refusal(swarm.ask(role, &run)).contains("has no schedule"));
        assert!(refusal(swarm.ask(role, &promote)).contains("has no canary"));
        swarm.deploy(SHOP, labelled(&[("skep.cron", "@daily")])).unwrap();
        let service = swarm.service("shop_web").clone();
        let trial = Trial { spec_version: service.spec_version, ..Trial::default() };
        let begin = swarm.view().edit_automation(&service, |record| record.trial = Some(trial));
        swarm.apply(&Batch::new(Timestamp::ZERO, vec![begin])).unwrap();
        for (intent, action) in [(run, "service.run"), (promote, "service.promote")] {
            forbidden(swarm.ask("read-only", &intent));
            forbidden(swarm.ask("operator:bank", &intent));
            assert_eq!(swarm.ask(role, &intent).unwrap().audit[0].action, action);
        }
        let record = swarm.view().automation(&service.id).unwrap().clone();
        assert!(record.timetable.unwrap().is_requested);
        assert_eq!(record.trial.unwrap().verdict, Some(TrialVerdict::Passed));
        forbidden(swarm.ask(SHOP, &Intent::InstallImage { service_id: service.id }));
    }
}

#[test]
fn a_client_that_sends_back_the_shown_mode_does_not_change_the_spec() {
    let (replicated, job) =
        (Mode::Replicated { replicas: 2 }, Mode::ReplicatedJob { max_concurrent: 1, total_completions: 3 });
    let (scaled, scheduled) = (("skep.scale", "4..4"), ("skep.cron", "@daily"));
    for (mode, switch) in [(replicated, scaled), (replicated, scheduled), (job, scheduled)] {
        let mut swarm = Swarm::new();
        swarm.deploy(SHOP, ServiceSpec { mode, ..labelled(&[switch]) }).unwrap();
        let shown = swarm.view().awaited_mode(swarm.service("shop_web"));
        assert_ne!(shown, mode);
        swarm.update(SHOP, "shop_web", |spec| spec.mode = shown).unwrap();
        assert_eq!(swarm.service("shop_web").spec.mode, mode);
    }
}

#[test]
fn labels_that_could_not_work_are_refused() {
    let mut swarm = Swarm::new();
    for switch in [("skep.scale", "0..1"), ("skep.canary", "10%,5m")] {
        assert!(refusal(swarm.deploy(ADMIN, labelled(&[switch]))).contains("to pass the proxy"));
    }
    let file = shop(|requested| label(spec_in(requested, "shop_migrate"), &[("skep.cron", "@daily")]));
    assert!(refusal(swarm.ask(ADMIN, &deploying(file))).contains("has a schedule"));
}
