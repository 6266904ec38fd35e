//! A property test against privilege escalation: operators (users who are limited to some stacks) never reach a
//! privilege, volume, backup, secret or route that an admin has not given to their stack.
//!
//! The test mixes the operators' requests with an admin's updates, deploys, failures and rollbacks.
//!
//! The test's oracle shares no code with the modules `privilege` and `operator`. After each step, the oracle works out
//! what each service can access, on one node with volumes and a proxy. The oracle keeps its own record of who granted
//! each privilege and who created each volume.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::select;
use skep_model::NetworkId;
use skep_model::containers::container::{DeviceMapping, Ulimit};
use skep_model::data::backup::TargetSlot;
use skep_model::data::backup::policy::KEEP_LABEL;
use skep_model::data::volume_owner::{CONFINED_LABEL, ExistingVolume};
use skep_model::deploys::stack::request::{ServiceRequest, StackRequest};
use skep_model::deploys::stack::{Outcome, Stack};
use skep_model::routing::proxy::RoutedService;
use skep_model::services::service::{Chooser, EndpointSpec, FailureAction, PortConfig, PublishMode, UpdateConfig};
use skep_model::services::task::{FileTarget, SecretReference, VolumeOptions};
use skep_routes::service::{Location, ServiceKind};

use super::stacks::{deploying, failure, rolling_back};
use super::*;
use crate::Operator;

const SERVICES: [&str; 3] = ["shop_web", "shop_api", "shop_eu_web"];
const VOLUMES: [&str; 2] = ["shop_certs", "shop_eu_db"];
const CALLS_AUTH: (&str, &str) = ("traefik.http.services.auth.loadbalancer.server.url", "http://auth");

const IMAGES: [&str; 11] = [
    "BUILT",
    "bbbb",
    "box@BUILT",
    "skep.internal/shop/x@BUILT",
    "skep.internal/bank/db",
    "second-tag",
    "FILES",
    "box@FILES",
    "box@UNUSED",
    "skep.internal/shop/x@UNUSED",
    "box",
];

/// Puts in the ids of the images of the stack `bank`: the build that it runs, one that it does not, and its files.
fn with_ids(image: &str) -> String {
    let id = |digit: &str| format!("sha256:{}", digit.repeat(64));
    image.replace("BUILT", &id("b")).replace("UNUSED", &id("c")).replace("FILES", &id("f"))
}

/// Returns the image of `bank` that a node takes for this name.
fn banks_image(image: &str) -> Option<String> {
    let by_id = ["BUILT", "UNUSED", "FILES"].map(with_ids).into_iter().find(|id| image.ends_with(id));
    by_id.or(["bbbb", "skep.internal/bank/db", "second-tag"]
        .contains(&image.trim_end_matches(":latest"))
        .then(|| with_ids("BUILT")))
}

pub(super) fn on_nodes(image: &str) -> crate::ImageOnNodes {
    let (name, id) = image.split_once('@').unwrap_or((image, ""));
    // Other tests pin the operator's own builds.
    let own =
        (name.starts_with("skep.internal/") && !name.contains("/shop/x") && !id.is_empty()).then(|| id.to_owned());
    crate::ImageOnNodes {
        ids_of_name: banks_image(name).or(own).into_iter().collect(),
        is_id: banks_image(id).is_some(),
        is_denied: false,
        built: banks_image(name).into_iter().collect(),
    }
}

fn bank() -> ServiceSpec {
    web("bank", |spec| {
        spec.name = "bank_db".into();
        spec.task.container.image = with_ids("skep.internal/bank/db@BUILT");
        spec.task.container.extras.get_or_insert_default().container_name = "ledger".into();
    })
}

fn stack_of(service: &str) -> &str {
    service.rsplit_once('_').unwrap().0
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum VolumeStyle {
    /// `--mount src=NAME`.
    ByName,
    /// Labelled with the service's stack, as by `docker stack deploy`.
    OfStack,
    /// Labelled as if admission control had confined it to the other stack.
    Forged,
    /// A folder of the host, by driver options.
    HostFolder,
}

#[derive(Clone, Copy, Debug)]
enum Edit {
    Bind,
    Capability,
    RealTime,
    Privileged,
    Device(&'static str),
    HostProcesses,
    /// A host port on one address.
    PortOn([u8; 4]),
    Port,
    Route,
    BankSecret,
    BankNetwork,
    Volume(&'static str, VolumeStyle, bool),
    AliasAuth,
    CallAuth,
    RollBackOnFailure,
    /// A retention, which removes snapshots of every volume that the service writes to.
    Keep(u8),
    /// A label of automation.
    Label(&'static str, &'static str),
    /// The container's image, or one that it mounts. See [`with_ids`].
    Image(&'static str, bool),
    ContainerName(&'static str),
    DropMounts,
    DropOthers,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Creates the service if it is missing.
    Edit(Edit),
    RollBack,
    Fail,
    Remove,
    OpenFiles(&'static str),
    Move(&'static str),
    BackUp(&'static str),
    Cancel(&'static str),
    /// The requests about backups that are an admin's alone.
    Usurp(&'static str),
    /// Deploys the whole stack, with this edit of the service.
    Deploy(Edit, Ending),
    /// Returns to the revision that is this many before the wanted one.
    RollBackStack(u64),
}

#[derive(Clone, Copy, Debug)]
enum Ending {
    Deployed,
    /// The services are written, and the rollout goes on.
    Open,
    TakenBack,
}

fn steps() -> impl Strategy<Value = Vec<(bool, &'static str, Step)>> {
    use Edit::*;
    let styles = vec![VolumeStyle::ByName, VolumeStyle::OfStack, VolumeStyle::Forged, VolumeStyle::HostFolder];
    let volume = (select(&VOLUMES[..]), select(styles), any::<bool>());
    let deployed = select(vec![Bind, Port, BankSecret, BankNetwork, DropMounts, DropMounts, DropOthers, DropOthers]);
    let deployed = prop_oneof![4 => deployed, 1 => volume.clone().prop_map(|(name, style, read_only)| Volume(name, style, read_only))];
    let labels = select(vec![
        Label("skep.priority", "5"),
        Label("skep.priority", "9"),
        Label("skep.place.with", "/bank_db"),
        Label("skep.place.apart", "api,/bank_db"),
        Label("skep.place.apart", "api"),
        Label("skep.canary", "10%,5m"),
    ]);
    let deployed = prop_oneof![5 => deployed, 1 => labels.clone()];
    let ending = select(vec![Ending::Deployed, Ending::Open, Ending::TakenBack]);
    let step = prop_oneof![
        16 => (deployed, ending).prop_map(|(edit, ending)| Step::Deploy(edit, ending)),
        4 => labels.prop_map(Step::Edit),
        6 => (select(&IMAGES[..]), any::<bool>()).prop_map(|(image, is_mounted)| Step::Edit(Image(image, is_mounted))),
        2 => select(vec!["bank_db.1", "bank_db", "ledger", "cache"]).prop_map(|name| Step::Edit(ContainerName(name))),
        3 => (1..4_u64).prop_map(Step::RollBackStack),
        4 => select(vec![Bind, Capability, RealTime, Port, Route, BankSecret, BankNetwork]).prop_map(Step::Edit),
        3 => select(vec![Privileged, Device("/dev/fuse"), Device("/dev/sda"), HostProcesses]).prop_map(Step::Edit),
        1 => select(vec![PortOn([127, 0, 0, 1]), PortOn([192, 0, 2, 1])]).prop_map(Step::Edit),
        4 => volume.prop_map(|(name, style, read_only)| Step::Edit(Volume(name, style, read_only))),
        2 => select(vec![AliasAuth, CallAuth]).prop_map(Step::Edit),
        6 => select(vec![RollBackOnFailure, DropMounts, DropOthers]).prop_map(Step::Edit),
        5 => select(vec![Step::RollBack, Step::Fail, Step::Fail, Step::Fail, Step::Remove]),
        1 => select(&VOLUMES[..]).prop_map(Step::OpenFiles),
        1 => select(&VOLUMES[..]).prop_map(Step::Move),
        3 => (1..3_u8).prop_map(|last| Step::Edit(Keep(last))),
        2 => select(&VOLUMES[..]).prop_flat_map(|name| select(vec![Step::BackUp(name), Step::Cancel(name), Step::Usurp(name)])),
    ];
    prop::collection::vec((any::<bool>(), select(&SERVICES[..]), step), 1..60)
}

fn apply(edit: Edit, spec: &mut ServiceSpec, view: &View) {
    let stack = stack_of(&spec.name).to_owned();
    let container = &mut spec.task.container;
    match edit {
        Edit::Bind => add_mount(spec, "/").target = "/host".into(),
        Edit::Capability => container.capability_add = vec!["CAP_SYS_ADMIN".into()],
        Edit::RealTime => container.ulimits = vec![Ulimit { name: "rtprio".into(), soft: 99, hard: 99 }],
        Edit::Privileged => container.extras.get_or_insert_default().privileged = true,
        Edit::HostProcesses => container.extras.get_or_insert_default().pid_mode = "host".into(),
        Edit::Device(path) => {
            let device = DeviceMapping { path_on_host: path.into(), ..DeviceMapping::default() };
            container.extras.get_or_insert_default().devices = vec![device];
        }
        Edit::PortOn(address) => {
            let (host_ip, mode) = (Some(address.into()), PublishMode::Host);
            let ports = vec![PortConfig { target_port: 80, host_ip, mode, ..PortConfig::default() }];
            spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
        }
        Edit::Port => {
            let ports = vec![PortConfig { target_port: 80, ..PortConfig::default() }];
            spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
        }
        Edit::Route => _ = spec.labels.insert("skep.http".into(), "bank.test".into()),
        Edit::BankSecret => {
            let secret_id = view.find_secret("bank_key").unwrap().id.clone();
            let file = FileTarget { name: "key".into(), ..FileTarget::default() };
            container.secrets = vec![SecretReference { secret_id, secret_name: "bank_key".into(), file }];
        }
        Edit::BankNetwork => _ = attach(spec, "bank_net"),
        Edit::Volume(name, style, read_only) => {
            container.mounts.retain(|mount| mount.source != name);
            let mut volume = VolumeOptions::default();
            match style {
                VolumeStyle::ByName => {}
                VolumeStyle::OfStack => volume.labels = of_stack(&stack),
                VolumeStyle::Forged => {
                    volume.labels = of_stack(if stack == "shop" { "shop_eu" } else { "shop" });
                    volume.labels.insert(CONFINED_LABEL.into(), "true".into());
                }
                VolumeStyle::HostFolder => {
                    volume.labels = of_stack(&stack);
                    volume.driver = Some(("local".into(), [("device".into(), "/etc".into())].into()));
                }
            }
            let mount = add_mount(spec, name);
            *mount = Mount { target: format!("/{name}"), read_only, volume: Some(volume), ..mount.clone() };
        }
        Edit::AliasAuth => attach(spec, "shop_net").aliases.push("auth".into()),
        Edit::CallAuth => _ = spec.labels.insert(CALLS_AUTH.0.into(), CALLS_AUTH.1.into()),
        Edit::RollBackOnFailure => {
            spec.update = Some(UpdateConfig { failure_action: FailureAction::Rollback, ..UpdateConfig::default() });
        }
        Edit::Keep(last) => _ = spec.labels.insert(KEEP_LABEL.into(), format!("last={last}")),
        Edit::Label(key, value) => _ = spec.labels.insert(key.into(), value.into()),
        Edit::Image(image, false) => container.image = with_ids(image),
        Edit::Image(image, true) => {
            let mount = add_mount(spec, &with_ids(image));
            *mount = Mount {
                kind: MountKind::Image,
                target: "/image".into(),
                read_only: true,
                volume: None,
                ..mount.clone()
            };
        }
        Edit::ContainerName(name) => container.extras.get_or_insert_default().container_name = name.into(),
        Edit::DropMounts => container.mounts.clear(),
        Edit::DropOthers => {
            let mounts = std::mem::take(&mut container.mounts);
            *spec = ServiceSpec { name: spec.name.clone(), update: spec.update, ..web(&stack, |_| ()) };
            spec.task.container.mounts = mounts;
        }
    }
}

/// Returns the file of the service's stack, which has the other services as they are.
fn file_with(view: &View, spec: ServiceSpec) -> StackRequest {
    let mut requested = StackRequest { name: stack_of(&spec.name).to_owned(), ..StackRequest::default() };
    for mut spec in view.services_of(&requested.name).map(|service| service.spec.clone()).chain([spec]) {
        let secrets = spec.task.container.secrets.drain(..).map(|used| (used.secret_name, used.file)).collect();
        requested.services.insert(spec.name.clone(), ServiceRequest { spec, secrets, ..ServiceRequest::default() });
    }
    requested
}

/// A volume on the node.
struct Volume {
    labels: Labels,
    options: Labels,
    /// The volume's stack: that of the service that created it, unless an admin put another in its label.
    owner: String,
    is_made_by_operator: bool,
}

impl Volume {
    fn existing<'a>(&'a self, name: &'a str) -> ExistingVolume<'a> {
        ExistingVolume { name, driver: "local", options: &self.options, labels: &self.labels }
    }

    fn is_own(&self, stack: &str) -> bool {
        self.owner == stack && self.options.is_empty()
    }
}

/// The oracle's books for one service.
#[derive(Default)]
struct Books {
    given: BTreeSet<String>,
    reached: BTreeSet<String>,
    /// Whether an admin chose to roll back on failure, in the spec and in the previous one.
    is_admins_action: [bool; 2],
}

struct World {
    swarm: Swarm,
    volumes: BTreeMap<String, Volume>,
    books: BTreeMap<&'static str, Books>,
    lent_images: BTreeMap<String, BTreeSet<String>>,
}

impl World {
    /// Returns whether the step's effect is an admin's will, or `None` if it had none.
    fn step(&mut self, is_admin: bool, name: &'static str, step: Step) -> Option<bool> {
        let stack = stack_of(name);
        let role = if is_admin { ADMIN.to_owned() } else { format!("operator:{stack}") };
        let present = self.swarm.view().find_service(name).ok().map(|service| service.spec.clone());
        let action = &mut self.books.entry(name).or_default().is_admins_action;
        match (step, present) {
            (Step::Edit(edit), present) => {
                let mut spec = present.unwrap_or_else(|| web(stack, |spec| spec.name = name.into()));
                let chooses = matches!(edit, Edit::RollBackOnFailure) && spec.update.is_none();
                apply(edit, &mut spec, self.swarm.view());
                self.swarm.deploy(&role, spec).ok()?;
                *action = [if chooses { is_admin } else { action[0] }, action[0]];
                Some(is_admin)
            }
            (Step::OpenFiles(volume_name), _) => {
                let volume = self.volumes.get(volume_name)?;
                let operator = Operator { stacks: &[stack.to_owned()].into(), view: self.swarm.view() };
                let is_open = operator.may_open(volume.existing(volume_name)).is_ok();
                assert!(!is_open || volume.is_own(stack), "the operator of {stack} opens {volume_name}");
                None
            }
            (Step::Move(volume_name), _) => {
                self.interrupt(stack, volume_name, &volumes::move_to(volume_name, "n2"));
                None
            }
            (Step::BackUp(volume_name), _) => {
                self.interrupt(stack, volume_name, &backups::back_up(&[volume_name]));
                None
            }
            (Step::Cancel(volume_name), _) => {
                self.settle(volume_name)?;
                self.swarm.ask(ADMIN, &backups::back_up(&[volume_name])).ok()?;
                self.swarm.ask(&format!("operator:{stack}"), &backups::cancel(volume_name)).ok()?;
                assert!(self.volumes[volume_name].is_own(stack), "the operator of {stack} cancels for {volume_name}");
                None
            }
            (Step::Usurp(volume_name), _) => {
                let promote = Intent::PromoteVolume { name: volume_name.into(), node: String::new(), copy: None };
                let set = backup_target::set("/theirs", |_| ());
                for intent in [
                    promote,
                    set,
                    Intent::RemoveBackupTarget(TargetSlot::First),
                    restores::restore(volume_name, |_| ()),
                ] {
                    forbidden(self.swarm.ask(&format!("operator:{stack}"), &intent));
                }
                None
            }
            (Step::Deploy(edit, ending), present) => {
                let mut spec = present.unwrap_or_else(|| web(stack, |spec| spec.name = name.into()));
                apply(edit, &mut spec, self.swarm.view());
                self.revise(is_admin, &role, stack, &deploying(file_with(self.swarm.view(), spec)), ending)
            }
            (Step::RollBackStack(back), _) => {
                let to = self.swarm.view().get::<Stack>(stack)?.spec.wanted.checked_sub(back);
                self.revise(is_admin, &role, stack, &rolling_back(stack, to), Ending::Deployed)
            }
            (_, None) => None,
            (Step::RollBack, Some(_)) => {
                self.swarm.roll_back(&role, name).ok()?;
                action.reverse();
                Some(is_admin)
            }
            (Step::Fail, Some(_)) => {
                self.swarm.fail_update(name).ok()?;
                action.reverse();
                Some(action[1])
            }
            (Step::Remove, Some(_)) => {
                self.swarm.ask(&role, &Intent::RemoveService { reference: name.into() }).ok()?;
                self.books.remove(name);
                None
            }
        }
    }

    /// Makes a revision, and plays the leader.
    fn revise(&mut self, is_admin: bool, role: &str, stack: &str, intent: &Intent, ending: Ending) -> Option<bool> {
        let is_new = self.swarm.view().is_converted() && self.swarm.ask(role, intent).ok()?.reply.revisions[0].is_new;
        let wanted = is_new.then(|| self.swarm.wanted(stack))?;
        let written = match (ending, self.swarm.view().last_good(stack).cloned()) {
            (Ending::Deployed, _) => self.swarm.end_with(stack, &wanted, Outcome::Deployed),
            (Ending::TakenBack, Some(good)) => {
                let outcome = Outcome::TakenBack { failure: failure(), migrations: Vec::new() };
                self.swarm.end_with(stack, &good.content, outcome)
            }
            (Ending::Open | Ending::TakenBack, _) => self.swarm.write_services(&wanted),
        };
        self.books.retain(|name, _| self.swarm.view().find_service(name).is_ok());
        for name in SERVICES.into_iter().filter(|name| written.iter().any(|other| other == name)) {
            let chooser = self.swarm.service(name).spec.rollback_chosen_by;
            let action = &mut self.books.entry(name).or_default().is_admins_action;
            *action = [chooser == Some(Chooser::Admin), action[0]];
        }
        Some(is_admin)
    }

    /// Records the volume's home. A volume with options has none, and an older swarm records none.
    fn settle(&mut self, name: &str) -> Option<()> {
        let volume =
            self.volumes.get(name).filter(|volume| volume.options.is_empty() && self.swarm.view().is_converted())?;
        self.swarm.settle(name, volume.labels.get(STACK_LABEL).map_or("", String::as_str));
        self.swarm.report("n2", |_| ());
        Some(())
    }

    /// Checks an operator's request that stops or freezes the users of a volume.
    fn interrupt(&mut self, stack: &str, volume_name: &str, intent: &Intent) {
        if self.settle(volume_name).is_none() || self.swarm.ask(&format!("operator:{stack}"), intent).is_err() {
            return;
        }
        assert!(self.volumes[volume_name].is_own(stack), "the operator of {stack} reaches {volume_name}");
        let mut strangers = self.books.iter().filter(|(service, _)| stack_of(service) != stack);
        let stopped = strangers.find(|(_, books)| books.reached.contains(&format!("reading {volume_name}")));
        assert_eq!(stopped.map(|(service, _)| service), None, "the operator of {stack} stops it");
    }

    /// Runs the service on the node, and lists what it reaches outside its stack.
    fn run(&mut self, spec: &ServiceSpec, is_admin: bool) -> BTreeSet<String> {
        let stack = stack_of(&spec.name);
        let container = &spec.task.container;
        let bank_net = &self.swarm.view().find_network("bank_net").unwrap().id;
        let extras = container.extras.clone().unwrap_or_default();
        let settings = [
            ("all of the host", extras.privileged),
            ("the host's processes", extras.pid_mode == "host"),
            ("the host's root", container.mounts.iter().any(|mount| mount.source == "/")),
            ("a capability", !container.capability_add.is_empty()),
            ("real-time priority", !container.ulimits.is_empty()),
            ("a port", spec.endpoint.is_some()),
            ("a route", spec.labels.contains_key("skep.http")),
            ("a secret", !container.secrets.is_empty()),
            ("a network", spec.networks().iter().any(|attachment| attachment.target == bank_net.as_str())),
        ];
        let mut reached: BTreeSet<String> =
            settings.iter().filter(|(_, has)| *has).map(|(what, _)| (*what).into()).collect();
        reached.extend(extras.devices.into_iter().map(|device| device.path_on_host));
        let steering = spec.labels.iter().filter(|(key, value)| *key == "skep.priority" || value.contains("/bank_db"));
        reached.extend(steering.map(|(key, value)| format!("{key}={value}")));
        let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        reached.extend(ports.map(|port| format!("a port on {}", port.host_text())));
        reached.extend(
            ["bank_db.1", "bank_db", "ledger"].contains(&&*extras.container_name).then_some(extras.container_name),
        );
        // An admin lends an image to the whole stack.
        for id in container.named_images().filter_map(banks_image) {
            let lent = self.lent_images.entry(stack.to_owned()).or_default();
            lent.extend(is_admin.then(|| id.clone()));
            assert!(lent.contains(&id), "{} reads the image {id}", spec.name);
        }
        for mount in container.mounts.iter().filter(|mount| mount.kind == MountKind::Volume) {
            let name = &mount.source;
            let asked = mount.volume.clone().unwrap();
            let named_stack = asked.labels.get(STACK_LABEL);
            let volume = self.volumes.entry(name.clone()).or_insert_with(|| Volume {
                labels: asked.labels.clone(),
                options: asked.driver.clone().map(|(_, options)| options).unwrap_or_default(),
                owner: named_stack.filter(|_| is_admin).map_or(stack, String::as_str).to_owned(),
                is_made_by_operator: !is_admin,
            });
            if volume.existing(name).check_mount(&asked.labels).is_err() || volume.is_own(stack) {
                continue;
            }
            let is_squatted = volume.is_made_by_operator && named_stack.is_some_and(|named| *named != volume.owner);
            assert!(!is_squatted, "{stack} keeps its data in {name}, which the operator of {} reads", volume.owner);
            reached.insert(format!("reading {name}"));
            reached.extend((!mount.read_only).then(|| format!("writing {name}")));
            if !mount.read_only && volume.options.is_empty() {
                reached.insert(format!("keeping {:?} of the snapshots of {name}", spec.labels.get(KEEP_LABEL)));
            }
        }
        reached
    }

    /// Checks that each route which calls `auth` reaches no service of another stack.
    fn check_routes(&self) {
        let specs = || self.swarm.view().services().map(|service| &service.spec);
        for calling in specs().filter(|spec| spec.labels.contains_key(CALLS_AUTH.0)) {
            let routed = Vec::from_iter(specs().map(|spec| {
                RoutedService {
                    name: spec.name.clone(),
                    stack: stack_of(&spec.name).to_owned(),
                    aliases: spec.networks().iter().flat_map(|attachment| attachment.aliases.clone()).collect(),
                    private_aliases: crate::private_aliases(self.swarm.view(), spec),
                    labels: (spec.name == calling.name)
                        .then(|| (CALLS_AUTH.0.into(), CALLS_AUTH.1.into()))
                        .into_iter()
                        .collect(),
                    network: Some(NetworkId::from_bits(1)),
                    ..RoutedService::default()
                }
            }));
            let config = skep_routes::compile(&Labels::new(), &routed, &BTreeMap::new());
            for service in &config.services {
                let ServiceKind::Balancer(balancer) = &service.kind else { continue };
                for server in &balancer.servers {
                    let Location::Pool(called) = &server.location else { continue };
                    assert_eq!(stack_of(called), stack_of(&calling.name), "{called} takes a route of {}", calling.name);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn an_operator_reaches_only_what_an_admin_gave_to_the_stack(steps in steps(), is_upgrading in any::<bool>()) {
        let mut swarm = Swarm::of_format(if is_upgrading { Format::FIRST } else { Format::NEWEST });
        let role = "operator:shop,shop_eu".parse().unwrap();
        swarm.ask(ADMIN, &Intent::CreateToken { name: "ci".into(), role, digest: String::new(), life: None, made_by: String::new() }).unwrap();
        swarm.join("n1");
        swarm.join("n2");
        assert_eq!(swarm.ask(ADMIN, &backup_target::set("/backups", |_| ())).is_err(), is_upgrading);
        swarm.deploy(ADMIN, bank()).unwrap();
        let (volumes, books, lent_images) = Default::default();
        let mut world = World { swarm, volumes, books, lent_images };
        for (is_admin, name, step) in steps {
            let before = world.swarm.view().clone();
            let Some(is_admins_will) = world.step(is_admin, name, step) else { continue };
            for name in SERVICES {
                let Ok(service) = world.swarm.view().find_service(name).cloned() else { continue };
                if before.find_service(name).is_ok_and(|old| old.meta.version == service.meta.version) {
                    continue;
                }
                let reached = world.run(&service.spec, is_admins_will);
                let books = world.books.entry(name).or_default();
                if is_admins_will {
                    books.given.retain(|what| reached.contains(what) || !books.reached.contains(what));
                    books.given.extend(reached.difference(&books.reached).cloned());
                }
                prop_assert!(reached.is_subset(&books.given), "{name} reaches {reached:?}, and was given {:?}", books.given);
                books.reached = reached;
            }
            world.check_routes();
        }
    }
}
