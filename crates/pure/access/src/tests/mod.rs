//! The fixture for the tests of `admit`, which checks users' writes. It has a store, and a fake host that answers the
//! lookups of `admit` at once, such as the digest of an image.

mod automation;
mod backup_target;
mod backups;
mod blobs;
mod data_rules;
mod earlier_states;
mod followed_images;
mod identities;
mod key_changes;
mod leavers;
mod logs;
mod missed_guards;
mod no_escalation;
mod pods;
mod privileges;
mod quotas;
mod restores;
mod rollbacks;
mod services;
mod stack_rights;
mod stacks;
mod standbys;
mod started_containers;
mod transfers;
mod two_copies;
mod versions;
mod volumes;
mod weaker_backups;

use std::collections::BTreeMap;

use skep_model::containers::secret::SecretBytes;
use skep_model::data::backup::RecoveryKey;
use skep_model::networking::network::NetworkSpec;
use skep_model::nodes::cluster::Cluster;
use skep_model::services::service::{NetworkAttachmentConfig, Service, ServiceSpec, UpdateState, UpdateStatus};
use skep_model::services::task::{Mount, MountKind};
use skep_model::{ClusterId, Labels, STACK_LABEL, Timestamp};
use skep_store::{Batch, Change, Format, Store, View};

use crate::{
    Admitted, BlobKind, Caller, Denied, FactRequest, Facts, FoundImage, ImageLookup, Intent, Listing, RegistryAuthFrom,
    TargetContent, admit,
};

const ADMIN: &str = "admin";
const SHOP: &str = "operator:shop";

struct Swarm {
    store: Store,
    index: u64,
    /// Images that the host was asked to look up.
    resolved: Vec<String>,
    /// Raising it moves every tag in the registry.
    pushes: u64,
    /// The host's answers to [`FactRequest::FindMeanings`]. Other images are unknown.
    meanings: BTreeMap<String, crate::Meaning>,
    /// The key of each backup target that was probed, by its URL.
    target_keys: BTreeMap<String, RecoveryKey>,
    /// The repositories in the swarm's backup target.
    repositories: BTreeMap<String, Listing>,
}

fn caller(role: &str) -> Caller {
    Caller { role: role.parse().unwrap(), session: None }
}

fn of_stack(stack: &str) -> Labels {
    [(STACK_LABEL.to_owned(), stack.to_owned())].into()
}

/// The service `STACK_web`.
fn web(stack: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = ServiceSpec { name: format!("{stack}_web"), labels: of_stack(stack), ..ServiceSpec::default() };
    spec.task.container.image = "registry.test/web:1".into();
    edit(&mut spec);
    spec
}

fn add_mount<'a>(spec: &'a mut ServiceSpec, source: &str) -> &'a mut Mount {
    let kind = if source.starts_with('/') { MountKind::Bind } else { MountKind::Volume };
    let mounts = &mut spec.task.container.mounts;
    mounts.push(Mount { kind, source: source.into(), target: "/data".into(), ..Mount::default() });
    mounts.last_mut().unwrap()
}

fn attach<'a>(spec: &'a mut ServiceSpec, network: &str) -> &'a mut NetworkAttachmentConfig {
    let networks = &mut spec.task.networks;
    networks.push(NetworkAttachmentConfig {
        target: network.into(),
        aliases: Vec::new(),
        driver_options: Labels::new(),
        address: None,
    });
    networks.last_mut().unwrap()
}

fn new_blob(kind: BlobKind, name: &str, labels: Labels) -> Intent {
    Intent::CreateBlob { kind, name: name.into(), labels, data: SecretBytes(b"text".to_vec()), templating: None }
}

/// Returns the reason of a refusal for the caller's role, and panics on every other result.
#[track_caller]
fn forbidden<T>(result: Result<T, Denied>) -> String {
    match result {
        Err(Denied::Forbidden(reason)) => reason,
        Err(other) => panic!("refused for another reason: {other:?}"),
        Ok(_) => panic!("admitted"),
    }
}

impl Swarm {
    /// It has the networks `ingress`, `shared`, `shop_net` and `bank_net`, and the secrets `shop_key` and `bank_key`.
    fn new() -> Self {
        Self::of_format(Format::NEWEST)
    }

    fn of_format(format: Format) -> Self {
        let mut swarm = Self {
            store: Store::new(),
            index: 0,
            resolved: Vec::new(),
            pushes: 0,
            meanings: BTreeMap::new(),
            target_keys: BTreeMap::new(),
            repositories: BTreeMap::new(),
        };
        let mut changes = vec![Change::CreateCluster(Box::new(Cluster::new(ClusterId::from_bits(1))))];
        changes.extend((format > Format::FIRST).then_some(Change::Migrate));
        swarm.apply(&Batch::new(Timestamp::ZERO, changes).needing(format)).unwrap();
        for name in ["ingress", "shared", "shop_net", "bank_net"] {
            let labels = name.split_once('_').map_or_else(Labels::new, |(stack, _)| of_stack(stack));
            let spec = NetworkSpec { name: name.into(), labels, ingress: name == "ingress", ..NetworkSpec::default() };
            swarm.ask(ADMIN, &Intent::CreateNetwork { spec: Box::new(spec), default_options: Labels::new() }).unwrap();
        }
        for stack in ["shop", "bank"] {
            swarm.ask(ADMIN, &new_blob(BlobKind::Secret, &format!("{stack}_key"), of_stack(stack))).unwrap();
        }
        swarm
    }

    fn view(&self) -> &View {
        self.store.read()
    }

    fn service(&self, name: &str) -> &Service {
        self.view().find_service(name).unwrap()
    }

    fn admit(&mut self, caller: &Caller, intent: &Intent) -> Result<Admitted, Denied> {
        let now = Timestamp::from_secs(self.index.cast_signed());
        let keys = [[self.index as u8; 32]; 2];
        let mut facts = Facts { now, id: u128::from(self.index), keys, ..Facts::default() };
        loop {
            match admit(self.view(), caller, intent, &facts) {
                Err(Denied::Lacks(fact_request)) => self.run(fact_request, &mut facts),
                decided => return decided,
            }
        }
    }

    fn run(&mut self, fact_request: FactRequest, facts: &mut Facts) {
        match fact_request {
            FactRequest::FindLocalNetworks(references) => {
                for reference in references {
                    let name = reference.strip_prefix("id-of-").unwrap_or(&reference);
                    let found = ["host", "none", "mine"].contains(&name).then(|| name.to_owned());
                    facts.local_networks.insert(reference, found);
                }
            }
            FactRequest::FindProxyPorts => facts.proxy_ports = Some([443].into()),
            FactRequest::SurveyVolume { name, query, .. } => _ = facts.surveys.insert((name, query), None),
            FactRequest::ExamineDatabase { service, .. } => {
                _ = facts.examinations.insert(service, Ok(Default::default()))
            }
            FactRequest::LookUpImages(queries) => {
                for query in queries.into_keys() {
                    let name = query.image.familiar();
                    let digest = Some(format!("sha256:{:064}", self.pushes));
                    let volumes = Vec::from_iter(name.contains("postgres").then(|| "/var/lib/data".to_owned()));
                    let found = if name.contains("lost") {
                        Err(crate::MissingImage::NotFound("not found".into()))
                    } else {
                        Ok(FoundImage { digest, volumes, ..FoundImage::default() })
                    };
                    facts.images.insert(query, found);
                    self.resolved.push(name);
                }
            }
            FactRequest::FindImagesOnNodes(images) => facts
                .images_on_nodes
                .extend(images.into_iter().map(|query| (query.image.clone(), no_escalation::on_nodes(&query.image)))),
            FactRequest::FindMeanings(queries) => {
                for query in queries {
                    let meaning = self.meanings.get(&query.image).cloned().unwrap_or(crate::Meaning::Unknown);
                    facts.meanings.insert(query.image, meaning);
                }
            }
            FactRequest::ResolveImage { image, .. } => {
                let found = ImageLookup::Found { digest: Some(format!("sha256:{}", "a".repeat(64))) };
                facts.image = Some(if image.name().contains("lost") { ImageLookup::Failed } else { found });
                self.resolved.push(image.familiar());
            }
            FactRequest::CheckCertificate(bundle) => facts.certificates.push((bundle, Err("there is no key".into()))),
            FactRequest::TryProxySettings(settings) => {
                facts.proxy_problems = Some(settings.into_values().filter(|value| value == "wrong").collect());
            }
            FactRequest::ProbeTarget { target, key } => {
                let is_used = self.target_keys.contains_key(&target.to_string());
                facts.target_content = Some(match self.target_keys.entry(target.to_string()).or_insert(key.clone()) {
                    own if *own != key => TargetContent::HasOtherKey,
                    _ if is_used => TargetContent::HasBackups,
                    _ => TargetContent::New,
                });
            }
            FactRequest::ListSnapshots(_, names) => facts.listings.get_or_insert_default().extend(self.listings(names)),
            FactRequest::TryToListSnapshots(_) => facts.listings = Some(self.listings(Vec::new())),
            FactRequest::MakeSwarmKeys { .. } | FactRequest::MakeJoinToken { .. } => {
                panic!("the tests of `node` have keys")
            }
        }
    }

    fn apply(&mut self, batch: &Batch) -> Result<(), Denied> {
        self.index += 1;
        let batch = self.view().in_stored_form(batch.clone()).map_err(Denied::Store)?;
        self.store.apply(self.index, 1, &batch).map(drop).map_err(Denied::Store)
    }

    fn ask_as(&mut self, caller: &Caller, intent: &Intent) -> Result<Admitted, Denied> {
        loop {
            let admitted = self.admit(caller, intent)?;
            self.apply(&admitted.batch)?;
            if !admitted.reply.is_partial {
                return Ok(admitted);
            }
        }
    }

    fn ask(&mut self, role: &str, intent: &Intent) -> Result<Admitted, Denied> {
        self.ask_as(&caller(role), intent)
    }

    /// Creates the service or replaces its spec, like `docker stack deploy`.
    fn deployment(&self, spec: ServiceSpec) -> Intent {
        let spec = Box::new(spec);
        match self.view().find_service(&spec.name) {
            Err(_) => Intent::CreateService { spec, pin_image: false },
            Ok(service) => Intent::UpdateService {
                reference: spec.name.clone(),
                version: service.meta.version,
                spec,
                credentials: RegistryAuthFrom::Spec,
                pin_image: false,
            },
        }
    }

    fn deploy(&mut self, role: &str, spec: ServiceSpec) -> Result<Admitted, Denied> {
        self.ask(role, &self.deployment(spec))
    }

    /// Edits the stored spec, like `docker service update`. The API shows neither credentials nor who chose an action.
    fn update(&mut self, role: &str, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Result<Admitted, Denied> {
        let mut spec = ServiceSpec { rollback_chosen_by: None, ..self.service(name).spec.clone() };
        spec.task = spec.task_as_sent().into_owned();
        spec.task.container.pull_auth = None;
        spec.task.pod = None;
        edit(&mut spec);
        self.deploy(role, spec)
    }

    fn roll_back(&mut self, role: &str, name: &str) -> Result<Admitted, Denied> {
        let version = self.service(name).meta.version;
        self.ask(role, &Intent::RollBackService { reference: name.into(), version })
    }

    /// The intent of a leader that has seen the service's update fail.
    fn failure(&self, name: &str) -> Intent {
        let state = UpdateState::RollbackStarted;
        let status = UpdateStatus { state, started_at: Timestamp::ZERO, completed_at: None, message: String::new() };
        Intent::RollBackFailedUpdate { service_id: self.service(name).id.clone(), status }
    }

    fn fail_update(&mut self, name: &str) -> Result<Admitted, Denied> {
        self.ask(ADMIN, &self.failure(name))
    }
}
