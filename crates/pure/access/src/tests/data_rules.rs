//! Tests of the checks that refuse changes which endanger data, such as a second database server on one volume.
//!
//! A property test checks that commands with the same result are either all accepted or all refused.

use proptest::prelude::*;
use skep_model::data::backup::{Protection, ReleaseBackup, TargetSlot};
use skep_model::data::volume::Volume;
use skep_model::data::volume::mounts::{FOLDER_LABEL, LEAVE_LABEL, REPLICAS_LABEL};
use skep_model::deploys::stack::request::{ServiceRequest, StackRequest};
use skep_model::deploys::stack::{Failure, Origin, Outcome, Revision};
use skep_model::resource::Resource;
use skep_model::services::service::{Mode, UpdateConfig, UpdateOrder};
use skep_model::services::task::VolumeOptions;

use super::stacks::{deploying, refusal, rolling_back};
use super::*;
use crate::{Consent, Deployment};

const POSTGRES: &str = "registry.test/postgis:17";
const APP: &str = "registry.test/app:1";
const FOLDER: &str = "/var/lib/postgresql/data";

/// A service of a stack that declares `source`, and writes to it.
fn service(name: &str, image: &str, source: &str) -> ServiceSpec {
    let stack = name.split('_').next().unwrap();
    let mut spec = web(stack, |spec| spec.name = name.into());
    spec.task.container.image = image.into();
    if !source.is_empty() {
        let mount = add_mount(&mut spec, source);
        mount.target = FOLDER.into();
        let is_volume = mount.kind == MountKind::Volume;
        mount.volume = is_volume.then(|| VolumeOptions { labels: of_stack(stack), ..VolumeOptions::default() });
    }
    spec
}

fn edited(mut spec: ServiceSpec, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    edit(&mut spec);
    spec
}

fn with_variable(spec: ServiceSpec, line: &str) -> ServiceSpec {
    edited(spec, |spec| spec.task.container.env.push(line.into()))
}

fn with_label(spec: ServiceSpec, key: &str, value: &str) -> ServiceSpec {
    edited(spec, |spec| _ = spec.labels.insert(key.into(), value.into()))
}

fn file(specs: &[ServiceSpec]) -> StackRequest {
    let requested = |spec: &ServiceSpec| ServiceRequest {
        spec: spec.clone(),
        has_own_order: true,
        has_own_rollback_order: true,
        ..ServiceRequest::default()
    };
    let services = specs.iter().map(|spec| (spec.name.clone(), requested(spec))).collect();
    StackRequest { name: specs[0].labels[STACK_LABEL].clone(), services, ..StackRequest::default() }
}

fn giving_up(requested: StackRequest, name: &str) -> Intent {
    let consent = Consent { leave_data: vec![name.into()], ..Consent::default() };
    Intent::Deploy(Box::new(Deployment { consent, ..Deployment::new(requested, "ada") }))
}

impl Swarm {
    /// These services run as a stack, and their volumes have data.
    fn running(specs: &[ServiceSpec]) -> Self {
        let mut swarm = Self::new();
        swarm.join("n1");
        swarm.report("n1", |_| ());
        swarm.start(specs);
        swarm
    }

    fn start(&mut self, specs: &[ServiceSpec]) {
        self.roll_out(ADMIN, &deploying(file(specs)));
        let mounts = specs.iter().flat_map(|spec| spec.task.mounts());
        mounts.filter(|mount| mount.kind == MountKind::Volume).for_each(|mount| self.settle(&mount.source, "shop"));
    }

    /// Returns the lines of the plan about data.
    fn plan(&mut self, intent: &Intent) -> String {
        self.admit(&caller(ADMIN), intent).unwrap().reply.data.changes.join("\n")
    }

    #[track_caller]
    fn refuses_file(&mut self, specs: &[ServiceSpec], text: &str) {
        let reason = refusal(self.admit(&caller(ADMIN), &deploying(file(specs))));
        assert!(reason.contains(text), "{reason}");
    }
}

#[test]
fn staging_without_its_env_file_starts_no_second_server_on_productions_volume() {
    let mut swarm = Swarm::running(&[service("shop_db", POSTGRES, "pg-production")]);
    swarm.start(&[service("staging_db", POSTGRES, "pg-staging")]);
    let mistaken = [service("staging_db", POSTGRES, "pg-production")];
    swarm.refuses_file(&mistaken, "the service shop_db has a database server on the volume pg-production");
    swarm.refuses(&giving_up(file(&mistaken), "pg-production"), "second writer");
}

#[test]
fn neither_a_wrapper_nor_other_settings_let_a_second_database_server_pass() {
    let mut swarm = Swarm::running(&[service("shop_db", POSTGRES, "shop_data")]);
    let wrapped = edited(service("shop_new", POSTGRES, "shop_data"), |spec| {
        spec.task.container.args = ["bash", "-c", "sleep 1; exec docker-entrypoint.sh postgres"].map(Into::into).into();
    });
    swarm.refuses(&swarm.deployment(with_variable(wrapped.clone(), "ROLE=other")), "second writer");
    let beside = with_variable(wrapped, &format!("PGDATA={FOLDER}/second"));
    swarm.deploy(ADMIN, beside).expect("it has a folder of its own");
}

#[test]
fn replicas_of_a_database_are_refused_also_when_they_get_the_volume_later_and_may_become_fewer() {
    let three =
        |source| edited(service("shop_db", POSTGRES, source), |spec| spec.mode = Mode::Replicated { replicas: 3 });
    let mut swarm = Swarm::running(&[three("")]);
    swarm.refuses_file(&[three("shop_data")], "several database servers");
    swarm.force(three("shop_data"));
    swarm.update(ADMIN, "shop_db", |spec| spec.mode = Mode::Replicated { replicas: 2 }).expect("it mends");
    assert!(swarm.update(ADMIN, "shop_db", |spec| spec.mode = Mode::Replicated { replicas: 3 }).is_err());
}

#[test]
fn another_stack_writes_to_a_volume_by_external_or_by_consent_and_the_plan_says_so() {
    let mut swarm = Swarm::running(&[service("shop_app", APP, "shop-data")]);
    let staging = with_variable(service("staging_app", APP, "shop-data"), "STAGE=staging");
    swarm.refuses_file(std::slice::from_ref(&staging), "which belongs to the stack shop");
    let external = edited(staging.clone(), |spec| spec.task.container.mounts[0].volume = None);
    for intent in [deploying(file(&[external])), giving_up(file(std::slice::from_ref(&staging)), "shop-data")] {
        assert!(swarm.plan(&intent).contains("staging_app writes to the volume shop-data on n1, which belongs"));
    }
    swarm.roll_out(ADMIN, &giving_up(file(std::slice::from_ref(&staging)), "shop-data"));
    swarm.roll_out(ADMIN, &deploying(file(&[with_variable(staging, "NEXT=1")])));
}

#[test]
fn a_folder_is_refused_to_the_same_service_of_another_stack_and_shared_with_others() {
    let mut swarm = Swarm::running(&[service("shop_app", APP, "/srv/media")]);
    swarm.refuses_file(&[service("staging_app", APP, "/srv/media")], "--give-up /srv/media");
    assert_eq!(swarm.plan(&deploying(file(&[service("movies_player", APP, "/srv/media")]))), "");
    assert_eq!(swarm.plan(&deploying(file(&[service("music_app", "registry.test/player:1", "/srv/media")]))), "");
}

#[test]
fn a_database_server_does_not_take_the_folder_of_a_stack_that_is_down() {
    let mut swarm = Swarm::running(&[service("shop_app", APP, "")]);
    swarm.settle("shop_host-pg", "shop");
    let marker = swarm.view().get::<Volume>("shop_host-pg").unwrap();
    let mut spec = marker.spec.clone();
    spec.labels.insert(FOLDER_LABEL.into(), "/srv/pg".into());
    swarm.change(swarm.view().put(Resource::with_status("shop_host-pg", spec, marker.status.clone())));
    swarm.refuses_file(&[service("staging_pg", POSTGRES, "/srv/pg")], "which has the data of the stack shop");
    swarm.plan(&deploying(file(&[service("shop_db", POSTGRES, "/srv/pg")])));
}

#[test]
fn a_renamed_service_does_not_start_empty_whatever_its_image() {
    let mut swarm = Swarm::running(&[service("shop_web", "registry.test/shop/web:1", "shop_web_data")]);
    let renamed = |volume| [service("shop_app", "registry.test/shop/app:2", volume)];
    swarm.refuses_file(&renamed("shop_app_data"), "--give-up shop_web_data");
    assert_eq!(swarm.plan(&deploying(file(&renamed("shop_web_data")))), "");
    swarm.plan(&deploying(file(&[service("shop_other", APP, "")])));
}

#[test]
fn a_new_pgdata_does_not_start_a_database_empty() {
    let db = service("shop_db", POSTGRES, "shop_data");
    let mut swarm = Swarm::running(std::slice::from_ref(&db));
    swarm.refuses_file(&[with_variable(db.clone(), &format!("PGDATA={FOLDER}/pgdata"))], "an empty database");
    swarm.plan(&deploying(file(&[with_variable(db, &format!("PGDATA={FOLDER}/"))])));
}

#[test]
fn a_mount_goes_without_consent_only_if_another_service_still_writes_to_its_data() {
    let [app, worker] = ["shop_app", "shop_worker"].map(|name| service(name, APP, "shop_data"));
    let mut swarm = Swarm::running(&[app.clone(), worker]);
    swarm.plan(&deploying(file(&[app, service("shop_worker", APP, "")])));
    swarm.refuses_file(&[service("shop_app", APP, ""), service("shop_worker", APP, "")], "--give-up shop_data");
}

#[test]
fn a_volume_moves_to_another_path_only_with_a_changed_program_or_back() {
    let app = service("shop_app", APP, "shop_data");
    let mut swarm = Swarm::running(std::slice::from_ref(&app));
    let moved = edited(app.clone(), |spec| spec.task.container.mounts[0].target = "/date".into());
    swarm.refuses_file(std::slice::from_ref(&moved), "its volume moves to another path");
    swarm.plan(&deploying(file(&[with_variable(moved.clone(), "FOLDER=/date")])));
    swarm.roll_out(ADMIN, &giving_up(file(&[moved]), "shop_data"));
    swarm.plan(&deploying(file(&[app])));
}

#[test]
fn a_volume_that_takes_the_place_of_another_takes_its_standby() {
    let mut swarm = Swarm::running(&[service("shop_app", APP, "shop_data")]);
    let policy = Protection { standby: Some(std::time::Duration::from_secs(5)), ..Protection::default() };
    swarm.change(swarm.view().protect("shop_data", policy.clone()));
    let onto_new = giving_up(file(&[service("shop_app", APP, "shop_good")]), "shop_data");
    assert!(swarm.plan(&onto_new).contains("Compared with shop_data, shop_good loses its standby"));
    swarm.settle("shop_good", "shop");
    swarm.start(&[service("shop_app", APP, "shop_good")]);
    assert_eq!(swarm.view().protection("shop_good"), Some(&policy));
}

#[test]
fn dockers_update_warns_of_a_value_that_falls_back_to_the_files_default() {
    let app = |path: &str| with_variable(service("shop_app", APP, ""), &format!("DATABASE=sqlite:{path}"));
    let mut swarm = Swarm::running(&[app("/data/real.db")]);
    let mut requested = file(&[app("/data/live.db")]);
    requested.source.files.insert("compose.yaml".into(), "DATABASE: sqlite:${DB:-/data/app.db}".into());
    swarm.roll_out(ADMIN, &deploying(requested));
    let warnings = swarm.deploy(ADMIN, app("/data/app.db")).unwrap().reply.warnings.join(" ");
    assert!(warnings.contains("DATABASE of shop_app now has the default of ${DB}"), "{warnings}");
}

#[test]
fn a_password_falls_back_to_the_files_default_only_by_consent() {
    let app = |password: &str| with_variable(service("shop_app", APP, ""), &format!("DB_PASSWORD={password}"));
    let mut swarm = Swarm::running(&[app("first")]);
    let mut requested = file(&[app("production")]);
    requested.source.files.insert("compose.yaml".into(), "DB_PASSWORD: ${PW:-changeme}".into());
    swarm.roll_out(ADMIN, &deploying(requested));
    swarm.refuses(&swarm.deployment(app("changeme")), "would be the default of ${PW}");
    swarm.deploy(ADMIN, app("rotated")).unwrap();
}

#[test]
fn the_way_back_from_a_release_that_fails_twice_is_the_backup_before_its_first_try() {
    let app = |image| [service("shop_app", image, "shop_data")];
    let mut swarm = Swarm::running(&app(APP));
    swarm.ask(ADMIN, &backup_target::set("/backups", |_| ())).unwrap();
    let target_since = swarm.view().backup_target(TargetSlot::First).unwrap().meta.created_at;
    let good = swarm.view().last_good("shop").unwrap().clone();
    for (number, image, way_back) in [(2, "registry.test/app:2", 2), (3, "registry.test/app:2", 2), (4, POSTGRES, 4)] {
        swarm.ask(ADMIN, &deploying(file(&app(image)))).unwrap();
        let backup = ReleaseBackup { target_since, ..ReleaseBackup::default() };
        swarm.change(swarm.view().put(Resource::new(&Revision::key("shop", number), backup)));
        let failure = Failure { service: "shop_app".into(), task: None, reason: String::new() };
        swarm.end_with("shop", &good.content, Outcome::TakenBack { failure, migrations: Vec::new() });
        assert_eq!(crate::revision_with_backup_of(swarm.view(), &good), Some(way_back));
    }
}

#[test]
fn a_rollback_keeps_the_backups_and_an_old_clone_does_not_end_them() {
    let app = |schedule| with_label(service("shop_app", APP, "shop_data"), "skep.backup", schedule);
    let mut swarm = Swarm::running(&[app("off")]);
    swarm.ask(ADMIN, &backup_target::set("/backups", |_| ())).unwrap();
    swarm.start(&[with_variable(app("@daily"), "RELEASE=2")]);
    let daily = Protection { schedule: Some("@daily".parse().unwrap()), ..Protection::default() };
    swarm.change(swarm.view().protect("shop_data", daily));

    swarm.refuses_file(&[app("off")], "by which shop_data gets no more backups");
    assert!(refusal(swarm.roll_back(ADMIN, "shop_app")).contains("gets no more backups"));
    assert!(swarm.plan(&deploying(file(&[app("@weekly")]))).contains("shop_data gets fewer backups"));
    swarm.roll_out(ADMIN, &rolling_back("shop", None));
    let rolled_back = &swarm.service("shop_app").spec;
    assert_eq!((rolled_back.labels["skep.backup"].as_str(), rolled_back.task.container.env.len()), ("@daily", 0));
}

#[test]
fn a_variable_loses_its_value_only_by_name() {
    let app = |url: &str| with_variable(service("shop_app", APP, ""), &format!("DATABASE=postgres://app:{url}@db/app"));
    let mut swarm = Swarm::running(&[app("production")]);
    swarm.refuses(&swarm.deployment(app("")), "the password in DATABASE of shop_app would be empty");
    swarm.admit(&caller(ADMIN), &swarm.deployment(app("another one"))).unwrap();

    swarm.force(with_variable(app("production"), "MAIL=mail.test"));
    let told = swarm.admit(&caller(ADMIN), &swarm.deployment(with_variable(app("production"), "MAIL="))).unwrap();
    assert_eq!(told.reply.warnings, ["The variable MAIL of shop_app has lost its value, and is empty."]);

    let of_clone = StackRequest { lost_variables: [("PASSWORD".into(), ".env".into())].into(), ..file(&[app("")]) };
    swarm.refuses(&deploying(of_clone.clone()), "PASSWORD (from .env)");
    assert_eq!(swarm.plan(&giving_up(of_clone, "PASSWORD")), "The variable PASSWORD loses its value.");
}

impl Swarm {
    /// Writes a spec without any check, as an earlier release may have done.
    fn force(&mut self, spec: ServiceSpec) {
        let change = match self.view().service_named(&spec.name) {
            Some(live) => Change::SetServiceSpec { service_id: live.id.clone(), spec: Box::new(spec) },
            None => {
                Change::CreateService(Box::new(Service::new(skep_model::ServiceId::from_bits(self.index.into()), spec)))
            }
        };
        self.change(change);
    }
}

fn any_service(name: &'static str) -> impl Strategy<Value = ServiceSpec> {
    let one_of = |texts: &'static [&'static str]| prop::sample::select(texts);
    let images = one_of(&[POSTGRES, APP]);
    let sources = one_of(&["", "one", "two", "empty", "/srv/data"]);
    let variables = one_of(&["TZ=UTC", "DB_PASSWORD=production", "DB_PASSWORD=", "PGDATA=/var/lib/postgresql/data/pg"]);
    let labels =
        prop::option::weighted(0.2, prop::sample::select(vec![(REPLICAS_LABEL, "together"), (LEAVE_LABEL, "one")]));
    (images, sources, variables, labels, 0..3u64, prop::bool::weighted(0.15)).prop_map(
        move |(image, source, variable, label, replicas, starts_first)| {
            let mut spec = with_variable(service(name, image, source), variable);
            // Identical twins are left to a guess about clients that send a file in parts.
            spec.task.container.env.push(format!("NAME={name}"));
            spec.labels.extend(label.map(|(key, value)| (key.to_owned(), value.to_owned())));
            spec.mode = Mode::Replicated { replicas };
            spec.update =
                starts_first.then(|| UpdateConfig { order: UpdateOrder::StartFirst, ..UpdateConfig::default() });
            spec
        },
    )
}

/// Returns the refusal, without the words that depend on the client.
fn verdict(swarm: &mut Swarm, intent: &Intent) -> Result<(), Vec<&'static str>> {
    const REASONS: [&str; 8] = [
        "second writer",
        "several database servers",
        "start-first",
        "belongs to the stack",
        "as the same service",
        "would get",
        "an empty database",
        "would be empty",
    ];
    let Err(denied) = swarm.admit(&caller(ADMIN), intent) else { return Ok(()) };
    let text = refusal(Err(denied));
    let reasons = Vec::from_iter(REASONS.into_iter().filter(|reason| text.contains(reason)));
    assert!(!reasons.is_empty(), "{text}");
    Err(reasons)
}

proptest! {
    /// The swarm has had `after`, has `before` now, and is asked for `after` again by each path.
    #[test]
    fn every_path_from_one_swarm_to_another_gets_the_same_verdict(
        neighbour in any_service("shop_other"),
        stranger in any_service("staging_db"),
        [before, after] in [any_service("shop_db"), any_service("shop_db")],
    ) {
        let mut swarm = Swarm::running(&[service("shop_db", APP, ""), service("shop_other", APP, "")]);
        swarm.force(stranger);
        for (number, spec) in [(2, &after), (3, &before)] {
            swarm.force_revision(number, [spec, &neighbour]);
        }
        ["one", "two"].into_iter().for_each(|volume| swarm.settle(volume, "shop"));

        let version = swarm.service("shop_db").meta.version;
        let paths = [
            swarm.deployment(after.clone()),
            deploying(file(&[after.clone(), neighbour])),
            rolling_back("shop", Some(2)),
            Intent::RollBackService { reference: "shop_db".into(), version },
        ];
        prop_assume!(before != after);
        let verdicts = paths.map(|intent| verdict(&mut swarm, &intent));
        prop_assert!(verdicts.iter().all(|verdict| *verdict == verdicts[0]), "{verdicts:?}");
    }

    #[test]
    fn a_write_that_takes_a_writer_away_is_never_refused(
        neighbour in any_service("shop_other"),
        stranger in any_service("staging_db"),
        before in any_service("shop_db"),
    ) {
        let mut swarm = Swarm::running(&[service("shop_db", APP, "")]);
        [stranger, neighbour, before.clone()].into_iter().for_each(|spec| swarm.force(spec));
        ["one", "two"].into_iter().for_each(|volume| swarm.settle(volume, "shop"));
        let Mode::Replicated { replicas } = before.mode else { unreachable!() };
        let fewer = edited(before.clone(), |spec| spec.mode = Mode::Replicated { replicas: replicas.saturating_sub(1) });
        for mended in [fewer, edited(before, |spec| spec.update = None)] {
            let intent = swarm.deployment(mended);
            prop_assert_eq!(verdict(&mut swarm, &intent), Ok(()));
        }
    }
}

impl Swarm {
    /// Makes these services a good revision of `shop` without any check.
    fn force_revision(&mut self, number: u64, specs: [&ServiceSpec; 2]) {
        use skep_model::deploys::stack::{Stack, StackService};

        let mut revision =
            Revision { number, origin: Origin::Files, ..self.view().revision("shop", 1).unwrap().clone() };
        for spec in specs {
            let mut spec = spec.clone();
            let declared_image = spec.task.container.image.clone();
            spec.rollback_chosen_by = None;
            let Mode::Replicated { replicas } = spec.mode else { unreachable!() };
            let declared_replicas = Some(replicas);
            revision.content.services.insert(
                spec.name.clone(),
                StackService { spec, declared_image, declared_replicas, ..StackService::default() },
            );
        }
        let (content, stack) = (revision.content.clone(), self.view().get::<Stack>("shop").unwrap());
        let wanted = Resource::with_status("shop", Stack { wanted: number, ..Stack::default() }, stack.status.clone());
        self.change(self.view().put(wanted));
        self.change(self.view().put(Resource::new(&Revision::key("shop", number), revision)));
        self.end_with("shop", &content, Outcome::Deployed);
    }
}
