//! Simulated users' requests about the stack `shop`. The real `skep_access::admit` turns a request into a new revision
//! of the stack, and the real `plan_deploy` predicts what the deploy will change.

use std::time::Duration;

use skep_access::{
    BlobKind, Caller, Denied, Deployment, FactRequest, Facts, FoundImage, Intent, RegistryAuthFrom, StackRollback,
    admit,
};
use skep_control::deploy_plan::plan_deploy;
use skep_model::Timestamp;
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::request::{BlobRequest, ServiceRequest, StackRequest};
use skep_model::deploys::stack::{Condition, Gate, Stack};
use skep_model::deploys::validate::UPDATE_DEADLINE_LABEL;
use skep_model::networking::network::NetworkSpec;
use skep_model::services::service::{
    EndpointSpec, Mode, NetworkAttachmentConfig, PortConfig, ServiceSpec, UpdateConfig, UpdateOrder,
};
use skep_model::services::task::{FileTarget, RestartCondition, RestartPolicy};
use skep_store::{Batch, Store, View};

use crate::dice::Dice;
use crate::world::invariants::{Promise, STACK, TAG};

const PASSWORD: &str = "shop_password";

/// The stack's file: a database with a password, a migration, an API that waits for it, and a web service in front.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    pub(crate) db: String,
    pub(crate) migrate: String,
    pub(crate) api: String,
    pub(crate) web: String,
    pub(crate) password: String,
    pub(crate) web_replicas: u64,
    /// The web service can be renamed, and keeps its port then.
    pub(crate) web_name: &'static str,
    /// The mode of an additional service, if there is one.
    pub(crate) cache: Option<Mode>,
    pub(crate) network: &'static str,
}

impl Default for Release {
    fn default() -> Self {
        Self {
            db: "ok:1".into(),
            migrate: "chore:1".into(),
            api: "ok:1".into(),
            web: "ok:1".into(),
            password: "one".into(),
            web_replicas: 2,
            web_name: "shop_web",
            cache: None,
            network: "shop_default",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum StackAction {
    /// With `is_undisturbed`, no fault or other request follows, so the plan must be right about every task.
    Deploy {
        release: Box<Release>,
        is_undisturbed: bool,
    },
    RollBack,
    SetPassword(String),
    /// `docker service update`, which may scale the service, too.
    Edit {
        service: &'static str,
        replicas: Option<u64>,
    },
    Remove,
}

impl Release {
    /// Changes some parts at random. With `may_fail`, some of the new images are bad.
    pub(crate) fn changed(&self, may_fail: bool, dice: &mut Dice) -> Self {
        let mut release = self.clone();
        let images = [
            (&mut release.db, "ok"),
            (&mut release.migrate, "chore"),
            (&mut release.api, "ok"),
            (&mut release.web, "ok"),
        ];
        for (image, good) in images {
            if dice.percent(35) || !image.starts_with(good) {
                let bad = dice.pick(&["doomed", "doomed", "absent"]).filter(|_| may_fail && dice.percent(25));
                *image = format!("{}:{}", bad.unwrap_or(&good), dice.below(1000));
            }
        }
        match dice.below(10) {
            0 => release.password = dice.below(3).to_string(),
            1 => release.web_replicas = 1 + dice.number() % 3,
            2 => release.web_name = if self.web_name == "shop_web" { "shop_front" } else { "shop_web" },
            3 | 4 => release.cache = dice.pick(&[None, Some(Mode::Global), Some(Mode::default())]).copied().flatten(),
            5 => release.network = if self.network == "shop_default" { "shop_other" } else { "shop_default" },
            _ => {}
        }
        release
    }

    fn service(&self, name: &str, image: &str, order: UpdateOrder, gates: &[(&str, Condition)]) -> ServiceRequest {
        let mut spec = ServiceSpec { name: name.into(), ..ServiceSpec::default() };
        spec.labels.insert(UPDATE_DEADLINE_LABEL.into(), "8s".into());
        spec.update = Some(UpdateConfig { order, monitor: Some(Duration::from_millis(500)), ..Default::default() });
        spec.rollback = spec.update;
        spec.task.container.image = image.into();
        spec.task.container.stop_grace_period = Some(Duration::from_millis(500));
        spec.task.networks.push(NetworkAttachmentConfig { target: self.network.into(), ..Default::default() });
        // Without a limit, a first deploy of such an image would never let the world come to rest.
        let max_attempts = if image.starts_with("doomed") { 4 } else { 0 };
        let delay = Some(Duration::from_millis(200));
        spec.task.restart = Some(RestartPolicy { delay, max_attempts, ..RestartPolicy::default() });
        let gate = |(service, condition): &(&str, Condition)| Gate {
            service: (*service).to_owned(),
            condition: *condition,
            restarts: (name, *service) == ("shop_api", "shop_db"),
        };
        ServiceRequest {
            spec,
            gates: gates.iter().map(gate).collect(),
            has_own_order: true,
            has_own_rollback_order: true,
            ..ServiceRequest::default()
        }
    }

    fn requested(&self) -> StackRequest {
        let db_is_healthy = ("shop_db", Condition::Healthy);
        let mut db = self.service("shop_db", &self.db, UpdateOrder::StopFirst, &[]);
        db.secrets.push((PASSWORD.into(), FileTarget { name: "password".into(), ..FileTarget::default() }));
        let mut migrate = self.service("shop_migrate", &self.migrate, UpdateOrder::StopFirst, &[db_is_healthy]);
        migrate.spec.mode = Mode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        migrate.spec.task.restart.get_or_insert_default().condition = RestartCondition::None;
        (migrate.spec.update, migrate.spec.rollback) = (None, None);
        let after_migration = [db_is_healthy, ("shop_migrate", Condition::Completed)];
        let api = self.service("shop_api", &self.api, UpdateOrder::StartFirst, &after_migration);
        let mut web =
            self.service(self.web_name, &self.web, UpdateOrder::StartFirst, &[("shop_api", Condition::Healthy)]);
        web.spec.mode = Mode::Replicated { replicas: self.web_replicas };
        let port = PortConfig { target_port: 80, published_port: 8080, ..PortConfig::default() };
        web.spec.endpoint = Some(EndpointSpec { ports: vec![port], ..EndpointSpec::default() });
        let cache = self.cache.map(|mode| {
            let mut cache =
                self.service("shop_cache", "ok:1", UpdateOrder::StopFirst, &[("shop_db", Condition::Started)]);
            cache.spec.mode = mode;
            cache
        });
        let services = [db, migrate, api, web].into_iter().chain(cache);
        let password = BlobRequest { data: SecretBytes(self.password.clone().into()), ..BlobRequest::default() };
        StackRequest {
            name: STACK.into(),
            services: services.map(|service| (service.spec.name.clone(), service)).collect(),
            networks: vec![NetworkSpec {
                name: self.network.into(),
                driver: "overlay".into(),
                ..NetworkSpec::default()
            }],
            secrets: [(PASSWORD.into(), password)].into(),
            ..StackRequest::default()
        }
    }
}

impl StackAction {
    /// Returns a random request. A deploy changes `release`, which is the user's file.
    pub(crate) fn any(release: &mut Release, dice: &mut Dice) -> Self {
        match dice.below(100) {
            0..8 => Self::Deploy { release: Box::new(release.clone()), is_undisturbed: false },
            8..68 => {
                *release = release.changed(true, dice);
                Self::Deploy { release: Box::new(release.clone()), is_undisturbed: false }
            }
            68..78 => Self::RollBack,
            78..86 => Self::SetPassword(dice.below(3).to_string()),
            86..92 => Self::Edit { service: "shop_api", replicas: None },
            92..98 => Self::Edit { service: release.web_name, replicas: Some(1 + dice.number() % 3) },
            _ => Self::Remove,
        }
    }

    /// Returns the request's batch, and its plan if no rollout is under way. The error is the refusal.
    pub(crate) fn admit(
        &self,
        view: &View,
        number: u64,
        id: u128,
        now: Timestamp,
    ) -> Result<(Batch, Option<Promise>), String> {
        let intent = self.intent(view, number)?;
        let mut facts = Facts { now, id, proxy_ports: Some([].into()), ..Facts::default() };
        let batch = loop {
            match admit(view, &Caller::OWNER, &intent, &facts) {
                Ok(admitted) => break admitted.batch,
                Err(Denied::Lacks(FactRequest::FindLocalNetworks(names))) => {
                    facts.local_networks.extend(names.into_iter().map(|name| (name, None)));
                }
                Err(Denied::Lacks(FactRequest::LookUpImages(queries))) => {
                    facts.images.extend(queries.into_keys().map(|query| (query, Ok(FoundImage::default()))));
                }
                Err(Denied::Lacks(FactRequest::FindMeanings(queries))) => {
                    facts
                        .meanings
                        .extend(queries.into_iter().map(|query| (query.image, skep_access::Meaning::Unknown)));
                }
                Err(denied) => return Err(format!("{denied:?}")),
            }
        };
        let is_busy = view.get::<Stack>(STACK).is_some_and(|stack| stack.spec.is_busy(stack.status));
        if is_busy || matches!(self, Self::Edit { .. } | Self::Remove) {
            return Ok((batch, None));
        }
        let mut after = Store::from(view.clone());
        after.apply(view.index() + 1, view.term(), &batch).map_err(|refused| refused.to_string())?;
        let is_undisturbed = matches!(self, Self::Deploy { is_undisturbed: true, .. });
        Ok((
            batch,
            Some(Promise {
                plan: plan_deploy(view, after.read(), STACK, Default::default(), now, || false),
                is_undisturbed,
            }),
        ))
    }

    fn intent(&self, view: &View, number: u64) -> Result<Intent, String> {
        let author = number.to_string();
        Ok(match self {
            Self::Deploy { release, is_undisturbed } => {
                let mut requested = release.requested();
                // A password that was replaced returns only by an edit of its file, and this release must run as it is.
                requested.edited_secrets.extend(is_undisturbed.then(|| PASSWORD.to_owned()));
                Intent::Deploy(Box::new(Deployment::new(requested, &author)))
            }
            Self::RollBack => {
                Intent::RollBackStack(StackRollback { stack: STACK.into(), author, ..Default::default() })
            }
            Self::SetPassword(text) => {
                view.find_secret(PASSWORD).map_err(|error| error.to_string())?;
                Intent::SetBlob {
                    kind: BlobKind::Secret,
                    name: PASSWORD.into(),
                    data: SecretBytes(text.clone().into()),
                    author,
                }
            }
            Self::Edit { service, replicas } => {
                let live = view.find_service(service).map_err(|error| error.to_string())?;
                let mut spec = Box::new(live.spec.clone());
                spec.labels.insert(TAG.into(), author);
                match replicas {
                    Some(replicas) => spec.mode = Mode::Replicated { replicas: *replicas },
                    None => spec.task.force_update += 1,
                }
                let (reference, version) = (live.id.to_string(), live.meta.version);
                Intent::UpdateService {
                    reference,
                    version,
                    spec,
                    credentials: RegistryAuthFrom::Spec,
                    pin_image: false,
                }
            }
            Self::Remove => Intent::RemoveStack { name: STACK.into() },
        })
    }

    pub(crate) fn words(&self) -> String {
        match self {
            Self::Deploy { .. } => format!("deploy {STACK}"),
            Self::RollBack => format!("roll back {STACK}"),
            Self::SetPassword(_) => format!("set {PASSWORD}"),
            Self::Edit { service, .. } => format!("edit {service}"),
            Self::Remove => format!("remove {STACK}"),
        }
    }
}
