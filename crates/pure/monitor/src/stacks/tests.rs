//! Tests of how stacks are described: their state in lists, the exit codes of a deploy, and their history.

use skep_control::{Ctx, Dirty, SeededIds, membership, tick};
use skep_model::admin::access::{Role, Token};
use skep_model::deploys::stack::forge::CiHold;
use skep_model::deploys::stack::git::{GitDeployRequest, GitIdentity, GitStatus};
use skep_model::deploys::stack::{
    Condition, Ended, Failure, Origin, Outcome, Phase, Rollout, StackService, StackStatus,
};
use skep_model::nodes::cluster::Cluster;
use skep_model::resource::Resource;
use skep_model::services::service::{Mode, ServiceSpec, UpdateState, UpdateStatus};
use skep_model::{ClusterId, STACK_LABEL, ServiceId};
use skep_store::{Batch, Change, Store};

use super::*;
use crate::{Metrics, alerts, overview, search};

const NOW: Timestamp = Timestamp::from_secs(1000);

/// A swarm without nodes and without a leader at work. Its services have no replicas, so they lack nothing.
struct Swarm {
    store: Store,
}

fn spec(name: &str) -> ServiceSpec {
    let labels = [(STACK_LABEL.to_owned(), "shop".to_owned())].into();
    let mut spec = ServiceSpec {
        name: format!("shop_{name}"),
        labels,
        mode: Mode::Replicated { replicas: 0 },
        ..Default::default()
    };
    spec.task.container.env.push("PASSWORD=hunter2".into());
    spec
}

fn failure() -> Failure {
    Failure { service: "shop_web".into(), task: None, reason: "shop_web failed: exit 1".into() }
}

impl Swarm {
    /// The services exist as `docker stack deploy` would make them.
    fn with(services: &[&str]) -> Self {
        let mut swarm = Self { store: Store::new() };
        let founding = membership::found(Cluster::new(ClusterId::from_bits(1)), &mut SeededIds(1));
        swarm.apply(founding.into_iter().chain([Change::Migrate]));
        for (id, name) in (1..).zip(services) {
            swarm.apply([Change::CreateService(Box::new(Service::new(ServiceId::from_bits(id), spec(name))))]);
        }
        let mut ctx = Ctx { now: NOW, steady_since: Timestamp::ZERO, ids: &mut SeededIds(2) };
        swarm.apply(tick(swarm.view(), &Dirty::all(), &mut ctx).changes);
        swarm
    }

    fn view(&self) -> &View {
        self.store.read()
    }

    fn apply(&mut self, changes: impl IntoIterator<Item = Change>) {
        self.store.apply(self.view().index() + 1, 1, &Batch::new(NOW, Vec::from_iter(changes))).unwrap();
    }

    fn put(&mut self, resource: Resource) {
        self.apply([self.view().put(resource)]);
    }

    /// Adds the wanted revision, in which `web` waits for `db`. It is being applied unless it has an outcome.
    fn want(&mut self, number: u64, password: &str, outcome: Option<Outcome>) {
        let gate = Gate { service: "shop_db".into(), condition: Condition::Healthy, restarts: false };
        let mut web = StackService { spec: spec("web"), gates: vec![gate], ..StackService::default() };
        web.spec.task.container.env = vec![format!("PASSWORD={password}")];
        let db = StackService { spec: spec("db"), ..StackService::default() };
        let content =
            Content { services: [("shop_db".into(), db), ("shop_web".into(), web)].into(), ..Content::default() };
        let revision = Revision {
            is_tried: false,
            data_step: Default::default(),
            stack: "shop".into(),
            number,
            origin: Origin::Files,
            author: "ada".into(),
            content,
            source: Default::default(),
            takes_back_writers: false,
        };
        self.put(Resource::new(&Revision::key("shop", number), revision));
        let mut ended = self.view().get::<Stack>("shop").map(|stack| stack.status.ended.clone()).unwrap_or_default();
        let rollout = Rollout { revision: number, phase: Phase::Applying, since: NOW, begun: Default::default() };
        let rollout = outcome.is_none().then_some(rollout);
        ended.extend(outcome.map(|outcome| (number, Ended { at: NOW, outcome })));
        let stack = Stack { wanted: number, ..Stack::default() };
        self.put(Resource::with_status("shop", stack, StackStatus { rollout, ended, has_data_of: None }));
    }

    /// Returns the states of the stack and of its services, and the alerts.
    fn shown(&self) -> String {
        let overview = overview::of(self.view(), None, &Metrics::default(), NOW);
        let stacks = overview.stacks.values().flatten().map(|row| row.health.state.to_string());
        let mut services = Vec::from_iter(overview.services.values().flatten());
        services.sort_by_key(|row| &row.name);
        let problems = alerts::problems(&overview, &[], &Default::default(), NOW);
        let problems = problems.into_keys().filter(|key| key != alerts::NO_LEADER);
        Vec::from_iter(stacks.chain(services.iter().map(|row| row.health.state.to_string())).chain(problems)).join(", ")
    }
}

#[test]
fn a_failed_deploy_shows_in_every_list_and_alerts_until_the_next_one() {
    let mut swarm = Swarm::with(&["db", "web"]);
    assert_eq!((rows(swarm.view(), NOW)[0].revision, swarm.shown().as_str()), (0, "stopped, stopped, stopped"));
    swarm.want(1, "hunter2", Some(Outcome::Deployed));
    swarm.want(2, "other", None);
    assert_eq!(swarm.shown(), "deploying, stopped, deploying");
    swarm.want(2, "other", Some(Outcome::TakenBack { failure: failure(), migrations: Vec::new() }));
    assert_eq!(swarm.shown(), "rolled back, stopped, rolled back, deploy-failed/shop");
    swarm.want(3, "other", Some(Outcome::NotRestored { failure: failure(), left: Vec::new() }));
    assert_eq!(swarm.shown(), "failed, stopped, failed, deploy-failed/shop");
    swarm.want(4, "hunter2", Some(Outcome::Deployed));
    assert_eq!(swarm.shown(), "stopped, stopped, stopped");
}

#[test]
fn an_update_a_pause_and_a_rollback_of_a_service_show_in_its_stack() {
    let mut swarm = Swarm::with(&["web"]);
    for (state, shown) in [
        (UpdateState::Updating, "updating, updating"),
        (UpdateState::Paused, "paused, paused, task-failing/shop_web"),
        (UpdateState::RollbackStarted, "rolling back, rolling back, task-failing/shop_web"),
        (UpdateState::RollbackCompleted, "rolled back, rolled back, task-failing/shop_web"),
        (UpdateState::Completed, "stopped, stopped"),
    ] {
        let status = Some(UpdateStatus { state, started_at: NOW, completed_at: None, message: String::new() });
        swarm.apply([Change::SetUpdateStatus { service_id: ServiceId::from_bits(1), status }]);
        assert_eq!(swarm.shown(), shown);
    }
}

#[test]
fn a_refused_commit_or_a_stuck_ci_is_a_warning_and_an_alert() {
    let mut swarm = Swarm::with(&["db", "web"]);
    swarm.want(1, "hunter2", Some(Outcome::Deployed));
    let source = GitSource {
        requested: GitDeployRequest::default(),
        interval: Default::default(),
        identity: GitIdentity::Owner,
        webhook_secret: Default::default(),
        waits_for_ci: true,
    };
    let held = |is_stuck| {
        let hold = CiHold { commit: "b".into(), reason: "its CI is slow".into(), since: NOW, is_stuck };
        GitStatus { hold: Some(hold), ..GitStatus::default() }
    };
    for (status, state, has_alert) in [
        (GitStatus { refusal: "no image".into(), ..GitStatus::default() }, "behind", true),
        (held(true), "behind", true),
        (held(false), "waiting", false),
        (GitStatus { send_error: "the token is refused".into(), ..GitStatus::default() }, "stopped", false),
    ] {
        swarm.put(Resource::with_status("shop", source.clone(), status));
        let shown = swarm.shown();
        assert!(shown.starts_with(state) && shown.contains("git-failing/shop") == has_alert, "{shown}");
    }
}

#[test]
fn each_outcome_has_its_exit_code_whenever_it_is_asked_for() {
    let mut swarm = Swarm::with(&["db", "web"]);
    let outcomes = [
        Some(Outcome::Deployed),
        Some(Outcome::TakenBack { failure: failure(), migrations: vec!["shop_migrate".into()] }),
        Some(Outcome::NotRestored { failure: failure(), left: Vec::new() }),
        Some(Outcome::Superseded),
        Some(Outcome::Interrupted),
        None,
    ];
    for (number, outcome) in (1..).zip(outcomes) {
        swarm.want(number, "other", outcome);
    }
    let end = |number| progress::of(swarm.view(), "shop", number, NOW).end;
    let codes = Vec::from_iter((1..=7).map(|number| end(number).map(|end| end.exit_code)));
    assert_eq!(codes, [Some(0), Some(3), Some(4), Some(5), Some(5), None, Some(5)]);
    assert_eq!(end(2).unwrap().notes, ["shop_migrate has run, and its changes to the data stay."]);
    let report =
        |number| progress::failure(swarm.view(), swarm.view(), "shop", number, NOW).map(|(report, _)| report.reason);
    assert_eq!([report(1), report(2)], [None, Some("shop_web failed: exit 1.".into())]);
    assert_eq!(progress::unchanged(swarm.view(), "shop", NOW), None, "revision 6 is under way");
}

#[test]
fn a_service_at_a_gate_is_explained_and_drawn_before_it_exists() {
    let mut swarm = Swarm::with(&[]);
    swarm.want(1, "hunter2", None);
    let explained = explain_absent(swarm.view(), "shop_web", NOW).unwrap();
    assert_eq!(explained.findings[0].says, "It gets revision 1 of its stack once shop_db is healthy.");
    assert_eq!(explain_absent(swarm.view(), "shop_other", NOW), None);
    let members = detail(swarm.view(), "shop", NOW).unwrap().services;
    let drawn =
        members.iter().map(|member| (member.short_name.as_str(), member.depth, member.service.health.state.as_str()));
    assert_eq!(Vec::from_iter(drawn), [("db", 0, "deploying"), ("web", 1, "waiting")]);
}

#[test]
fn a_history_names_what_changed_and_shows_no_value() {
    let mut swarm = Swarm::with(&["db", "web"]);
    swarm.want(1, "hunter2", Some(Outcome::Deployed));
    swarm.want(2, "hunter3", Some(Outcome::TakenBack { failure: failure(), migrations: Vec::new() }));
    let (history, compared) = (history(swarm.view(), "shop"), diff(swarm.view(), "shop", None, None).unwrap());
    assert_eq!(
        (history[0].current, history[1].current, &history[1].changed),
        (true, false, &vec!["shop_web".to_owned()])
    );
    assert_eq!((compared.0, compared.1, compared.2[0].changes[0].field.as_str()), (1, 2, "environment.PASSWORD"));
    assert!(!format!("{history:?} {compared:?} {:?}", detail(swarm.view(), "shop", NOW)).contains("hunter"));
    assert_eq!(diff(swarm.view(), "shop", Some(9), None), Err(9));
}

#[test]
fn a_search_finds_names_but_no_values_and_tokens_only_for_admins() {
    let mut swarm = Swarm::with(&["web"]);
    let token = Token::new(Role::Admin, String::new(), NOW, None);
    swarm.put(Resource::new("workshop", token));
    let found = |role, text| {
        let hits = search::search(swarm.view(), &role, text);
        Vec::from_iter(hits.into_iter().map(|hit| format!("{} {}", hit.kind, hit.name))).join(", ")
    };
    assert_eq!(found(Role::Admin, "SHOP"), "stack shop, service shop_web, token workshop");
    assert_eq!(found(Role::ReadOnly, "shop"), "stack shop, service shop_web");
    assert_eq!([found(Role::Admin, "hunter2"), found(Role::Admin, " ")], ["", ""]);
}

#[test]
fn a_migration_that_failed_a_deploy_is_rolled_back_and_not_failing() {
    let mut swarm = Swarm::with(&["db"]);
    let mode = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    let job = Service::new(ServiceId::from_bits(9), ServiceSpec { mode, ..spec("web") });
    swarm.apply([Change::CreateService(Box::new(job))]);
    let mut ctx = Ctx { now: NOW, steady_since: Timestamp::ZERO, ids: &mut SeededIds(3) };
    swarm.apply(tick(swarm.view(), &Dirty::all(), &mut ctx).changes);
    assert_eq!(swarm.shown(), "failing, stopped, failing, task-failing/shop_web", "it finds no node");
    swarm.want(1, "hunter2", Some(Outcome::TakenBack { failure: failure(), migrations: Vec::new() }));
    assert_eq!(swarm.shown(), "rolled back, stopped, rolled back, deploy-failed/shop");
}

#[test]
fn a_stack_is_scheduled_only_if_none_of_its_services_lasts() {
    let mut swarm = Swarm::with(&[]);
    let mut add = |id, name, labels: &[(&str, &str)]| {
        let mut spec = spec(name);
        spec.labels.extend(labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())));
        swarm.apply([Change::CreateService(Box::new(Service::new(ServiceId::from_bits(id), spec)))]);
        swarm.shown()
    };
    assert_eq!(add(2, "web", &[("skep.cron", "@daily")]), "scheduled, scheduled");
    assert_eq!(add(1, "db", &[("skep.scale", "0..1"), ("skep.http", "db.test")]), "asleep, asleep, scheduled");
    swarm.want(1, "hunter2", Some(Outcome::Deployed));
    let rows = progress::of(swarm.view(), "shop", 1, NOW).services;
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.detail.as_str())), ["asleep", "scheduled"]);
}
