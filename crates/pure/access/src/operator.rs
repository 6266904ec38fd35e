//! Decides which objects an operator may touch. An operator is a user who is limited to some stacks. Each object has a
//! label that names its stack.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::admin::access::Role;
use skep_model::containers::reference::Reference;
use skep_model::containers::shipped::Shipped;
use skep_model::data::backup::{BackupHistory, SWARM_STATE, Snapshot};
use skep_model::data::volume::Volume;
use skep_model::data::volume_owner::{CONFINED_LABEL, ExistingVolume};
use skep_model::deploys::stack::Stack;
use skep_model::networking::network::{MTU_OPTION, NetworkSpec};
use skep_model::services::extras::volumes::SLOT_SUFFIX;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{Mount, Task};
use skep_model::{Labels, NodeId, STACK_LABEL, ServiceId};
use skep_store::{ObjectKey, View};

use crate::caller::Caller;
use crate::denied::Denied;
use crate::privilege::{Boundary, asks_for_plain_volume, constraints};
use crate::routes::Need;
use crate::selection::Selection;
use crate::volume_use::{may_follow_policy, policy_labels, sets_of, stack_at_home, stack_on};

const POLICY_NEEDS_ADMIN: &str = "only an admin may change this service's labels for backups and copies";

/// The error says why the request is refused.
pub(crate) type Verdict = Result<(), String>;

pub struct Operator<'a> {
    pub stacks: &'a BTreeSet<String>,
    pub view: &'a View,
}

/// The stacks that have a service or a revision.
struct KnownStacks(BTreeSet<String>);

impl KnownStacks {
    fn of(view: &View) -> Self {
        let labelled = view.services().filter_map(|service| service.spec.labels.get(STACK_LABEL)).map(String::as_str);
        Self(labelled.chain(view.all::<Stack>().map(|stack| stack.name)).map(str::to_owned).collect())
    }
}

impl<'a> Operator<'a> {
    /// Returns `None` for an admin, and refuses a caller who may only read.
    pub(crate) fn of(caller: &'a Caller, view: &'a View) -> Result<Option<Self>, Denied> {
        match &caller.role {
            Role::Admin => Ok(None),
            Role::Operator(stacks) => Ok(Some(Self { stacks, view })),
            Role::ReadOnly => Err(Denied::Forbidden("it needs the role operator or admin".into())),
        }
    }

    /// Checks the object that a route with this need names. One that does not exist is left to `admit`.
    pub fn may_address(&self, need: Need, reference: &str) -> Verdict {
        let labels = match need {
            Need::Service => self.view.find_service(reference).ok().map(|service| &service.spec.labels),
            Need::Secret => self.view.find_secret(reference).ok().map(|secret| &secret.labels),
            Need::Config => self.view.find_config(reference).ok().map(|config| &config.labels),
            Need::Network => self.view.find_network(reference).ok().map(|network| &network.spec.labels),
            Need::VolumeHome => return self.owns_volume(reference),
            _ => None,
        };
        labels.map_or(Ok(()), |labels| self.owns(labels))
    }

    /// Checks the access to a task's container: a shell, a forwarded port or a signal.
    pub fn may_enter(&self, task: &Task) -> Verdict {
        let service = self.view.service(&task.service_id).ok_or("it is not the container of a task")?;
        self.owns(&service.spec.labels)
    }

    /// Checks the access to a volume's files.
    pub fn may_open(&self, volume: ExistingVolume<'_>) -> Verdict {
        volume.check_owner(|stack| self.stacks.contains(stack))
    }

    /// Checks a volume that has a home. The name decides only about a volume that the swarm does not know.
    pub(crate) fn owns_volume(&self, name: &str) -> Verdict {
        if self.view.get::<Volume>(name).is_none() {
            return self.may_name(name);
        }
        match stack_at_home(self.view, name) {
            Some(stack) if self.stacks.contains(stack) => Ok(()),
            Some("") => Err(format!("the volume {name} belongs to no stack")),
            Some(stack) => Err(format!("the volume {name} belongs to the stack {stack:?}")),
            None => Err(format!("no home has reported the stack of the volume {name}")),
        }
    }

    /// Checks everything that a move touches: the volume, the services that it stops, their other volumes, which follow
    /// it, and volumes of the same names on the target, which are set aside. Returns the services.
    pub(crate) fn may_move(&self, name: &str, target: &NodeId) -> Result<Vec<ServiceId>, String> {
        self.may_interrupt([name.to_owned()].into(), |name| match stack_on(self.view, target, name) {
            Some(stack) if !self.stacks.contains(stack) => {
                Err(format!("that node has a volume {name} that belongs to no stack of the role"))
            }
            Some(_) | None => Ok(()),
        })
    }

    /// Checks everything that a backup touches: the volumes, the services that it freezes, their other volumes, which
    /// are saved along, and the repositories of all these. Returns the services.
    pub(crate) fn may_back_up(&self, names: BTreeSet<String>) -> Result<Vec<ServiceId>, String> {
        self.may_interrupt(names, |name| {
            // A repository has the volume's name, which an earlier volume of another stack may have had.
            let last_good = self.view.get::<BackupHistory>(name).and_then(|history| history.spec.last_good.as_ref());
            match last_good.is_none_or(|snapshot| self.may_see(snapshot)) {
                true => Ok(()),
                false => Err(format!("the backups of the volume {name} belong to no stack of the role")),
            }
        })
    }

    /// Checks the volumes or the stack that a request names. "All" means those of the role.
    pub(crate) fn may_select(&self, selection: &Selection) -> Verdict {
        match selection {
            Selection::Volumes(names) if names.contains(SWARM_STATE) => {
                Err("the swarm's state needs the role admin".to_owned())
            }
            Selection::Volumes(names) => names.iter().try_for_each(|name| self.owns_volume(name)),
            Selection::Stack(stack) => self.has_stack(stack),
            Selection::All => Ok(()),
        }
    }

    pub(crate) fn has_stack(&self, stack: &str) -> Verdict {
        if self.stacks.contains(stack) {
            Ok(())
        } else {
            Err(format!("your role does not include the stack {stack:?}"))
        }
    }

    pub(crate) fn may_see(&self, snapshot: &Snapshot) -> bool {
        snapshot.details.stack.as_ref().is_some_and(|stack| self.stacks.contains(stack))
    }

    /// Checks the volumes, the services that use them, their other volumes, and so on. Returns the services.
    fn may_interrupt(
        &self,
        mut unchecked: BTreeSet<String>,
        check_volume: impl Fn(&str) -> Verdict,
    ) -> Result<Vec<ServiceId>, String> {
        let sets = self
            .view
            .services()
            .flat_map(|service| sets_of(self.view, service).into_iter().map(move |volumes| (service, volumes)));
        let mut unrelated = Vec::from_iter(sets);
        let mut services = BTreeSet::new();
        while let Some(name) = unchecked.pop_first() {
            self.owns_volume(&name)?;
            check_volume(&name)?;
            for (service, volumes) in unrelated.extract_if(.., |(_, volumes)| volumes.contains(&name)) {
                let user = &service.spec.name;
                self.owns(&service.spec.labels)
                    .map_err(|reason| format!("the service {user} uses {name}, and {reason}"))?;
                services.insert(service.id.clone());
                unchecked.extend(volumes);
            }
        }
        Ok(Vec::from_iter(services))
    }

    /// Checks a change of the labels for backups and copies. They apply to every volume that the service writes to,
    /// also to one that an admin has lent it from another stack: a retention would remove that stack's snapshots.
    fn may_change_policy(&self, spec: &ServiceSpec, present: Option<&ServiceSpec>) -> Verdict {
        if policy_labels(spec) == present.map(policy_labels).unwrap_or_default() {
            return Ok(());
        }
        let mut names = BTreeSet::new();
        for mount in spec.task.mounts().filter(|mount| may_follow_policy(mount)) {
            if mount.source.contains("{{") {
                let service = self.view.find_service(&spec.name).ok();
                let used = service.into_iter().flat_map(|service| sets_of(self.view, service)).flatten();
                names.extend(used.filter(|name| self.view.get::<Volume>(name).is_some()));
                continue;
            }
            let confined_to = confining_stack(mount).filter(|stack| self.stacks.contains(*stack));
            match (confined_to, stack_at_home(self.view, &mount.source)) {
                // The host lets a confined mount reach only a volume of its stack.
                (Some(own), found) if found != Some(own.as_str()) => {}
                (None, None) => {
                    let name = &mount.source;
                    return Err(format!("{POLICY_NEEDS_ADMIN}: no home has reported the stack of the volume {name}"));
                }
                (Some(_) | None, _) => _ = names.insert(mount.source.clone()),
            }
        }
        self.may_back_up(names).map(drop).map_err(|reason| format!("{POLICY_NEEDS_ADMIN}: {reason}"))
    }

    /// Checks the labels of an object.
    pub(crate) fn owns(&self, labels: &Labels) -> Verdict {
        match labels.get(STACK_LABEL) {
            Some(stack) if self.stacks.contains(stack) => Ok(()),
            Some(stack) => Err(format!("the object belongs to the stack {stack:?}")),
            None => Err("the object belongs to no stack".to_owned()),
        }
    }

    /// Checks the name of a new object, so that operators do not use up the names of other stacks. A name gives no
    /// access to an object that exists.
    pub fn may_name(&self, name: &str) -> Verdict {
        match self.stack_in_name(name) {
            Some(_) => Ok(()),
            None => Err(format!("the name {name:?} must be STACK_NAME, with a stack of the role")),
        }
    }

    /// Returns the longest known stack that the name starts with, if that is a stack of the role.
    pub(crate) fn stack_in_name(&self, name: &str) -> Option<&'a String> {
        let is_literal = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_.-".contains(letter));
        let folded = name.to_lowercase();
        let known = self.view.derived(KnownStacks::of);
        let begins_it =
            |stack: &&String| folded.strip_prefix(&stack.to_lowercase()).is_some_and(|rest| rest.starts_with('_'));
        let candidates = known.0.iter().chain(self.stacks).filter(begins_it);
        let longest = candidates.max_by_key(|stack| (stack.len(), name.starts_with(stack.as_str())))?;
        self.stacks.get(longest).filter(|_| is_literal && name.starts_with(longest))
    }

    /// Checks the labels of a secret or config. skep's own would hand it to the proxy.
    pub(crate) fn may_label(&self, labels: &Labels) -> Verdict {
        let own = labels.keys().find(|key| key.starts_with("skep."));
        own.map_or_else(|| self.owns(labels), |key| Err(format!("only an admin may set the label {key}")))
    }

    /// Checks the labels that an operator gives to a volume. Tools find a project's volumes by such labels.
    pub(crate) fn may_name_owners(&self, labels: &Labels) -> Verdict {
        let foreign = Boundary { stacks: self.stacks, view: self.view }.foreign_owners(labels).next();
        foreign.map_or(Ok(()), |(key, owner)| Err(format!("only an admin may set the label {key}={owner}")))
    }

    pub(crate) fn may_create_network(&self, spec: &NetworkSpec) -> Verdict {
        let has_options = spec.driver_options.keys().any(|key| key != "encrypted" && key != MTU_OPTION);
        if spec.driver != "overlay" || spec.ingress || spec.subnet.is_some() || spec.pool6.is_some() || has_options {
            return Err("only an admin may choose the driver, subnet or options of a network".to_owned());
        }
        self.owns(&spec.labels).and_then(|()| self.may_name(&spec.name))
    }

    /// Checks that `spec` has no privilege that the service's `present` spec lacks.
    pub(crate) fn may_run(&self, spec: &ServiceSpec, present: Option<&ServiceSpec>) -> Verdict {
        self.owns(&spec.labels)?;
        let boundary = Boundary { stacks: self.stacks, view: self.view };
        // An admin gave the privileges to one stack, so they do not move with the service.
        let present = present.filter(|present| present.labels.get(STACK_LABEL) == spec.labels.get(STACK_LABEL));
        let given = present.map(|present| boundary.privileges(present)).unwrap_or_default();
        let added = boundary.privileges(spec).into_iter().filter(|wanted| !given.contains(wanted));
        let missing = Vec::from_iter(added.map(|privilege| privilege.to_string())).join(", ");
        if !missing.is_empty() {
            return Err(format!("an admin must first deploy the service with {missing}"));
        }
        self.may_change_policy(spec, present)
    }

    /// Labels the named volumes that the operator adds or changes, so that nodes mount only plain volumes of the stack
    /// for them. A mount that may not be confined loses the label, and then counts as a privilege.
    pub(crate) fn confine_volumes(&self, spec: &mut ServiceSpec, present: Option<&ServiceSpec>) {
        // On another node, the same name is another volume.
        let stays = present.is_some_and(|present| constraints(present) == constraints(spec));
        for (name, container) in spec.task.containers_mut() {
            let earlier = present.and_then(|present| present.task.container_named(name));
            self.confine_mounts(&mut container.mounts, earlier.map_or(&[], |earlier| &earlier.mounts), stays);
        }
    }

    fn confine_mounts(&self, mounts: &mut [Mount], earlier: &[Mount], stays: bool) {
        let earlier: BTreeMap<&String, &Mount> = earlier.iter().map(|mount| (&mount.target, mount)).collect();
        for mount in mounts {
            let earlier = earlier.get(&mount.target).copied();
            if !asks_for_plain_volume(mount) || mount.source.is_empty() || (stays && earlier == Some(mount)) {
                continue;
            }
            // A stack with a longer name may have come since the mount was confined.
            let earlier_stack = earlier.filter(|earlier| earlier.source == mount.source).and_then(confining_stack);
            let name = mount.source.strip_suffix(SLOT_SUFFIX).unwrap_or(&mount.source);
            match (earlier_stack.or_else(|| self.stack_in_name(name)), &mut mount.volume) {
                (Some(stack), volume) => {
                    let labels = &mut volume.get_or_insert_default().labels;
                    labels.entry(STACK_LABEL.to_owned()).or_insert_with(|| stack.clone());
                    labels.insert(CONFINED_LABEL.to_owned(), "true".to_owned());
                }
                (None, Some(volume)) => _ = volume.labels.remove(CONFINED_LABEL),
                (None, None) => {}
            }
        }
    }

    /// An update without registry credentials keeps those of `from`, which must not open other images.
    pub(crate) fn may_inherit_credentials(spec: &ServiceSpec, from: &ServiceSpec) -> Verdict {
        let names = |spec: &ServiceSpec| {
            let images = spec.task.container.named_images();
            Vec::from_iter(images.map(|image| image.parse::<Reference>().ok().map(|image| image.name())))
        };
        let (wanted, opened) = (names(spec), names(from));
        // The container's own image comes first, and decides which registry gets the credentials.
        let is_covered = wanted.first() == opened.first() && wanted.iter().all(|name| opened.contains(name));
        if from.task.container.pull_auth.is_some() && !is_covered {
            return Err("the service has credentials for another image; use --with-registry-auth".to_owned());
        }
        Ok(())
    }
}

/// The objects in a spec that an admin can move to another stack, by changing their labels.
pub(crate) fn labelled_objects(spec: &ServiceSpec) -> Vec<ObjectKey> {
    let objects = spec.task.containers().flat_map(|container| {
        let secrets = container.secrets.iter().map(|used| ObjectKey::Secret(used.secret_id.clone()));
        let shipped = container.shipped.iter().filter_map(Shipped::config).map(|(id, _)| id);
        let configs = container.configs.iter().map(|used| &used.config_id).chain(shipped);
        secrets.chain(configs.cloned().map(ObjectKey::Config))
    });
    objects.collect()
}

fn confining_stack(mount: &Mount) -> Option<&String> {
    let labels = &mount.volume.as_ref()?.labels;
    labels.get(STACK_LABEL).filter(|_| labels.contains_key(CONFINED_LABEL))
}
