//! Garbage collection for secrets and configs: removes old versions that nothing refers to any more.
//!
//! This includes the configs in which a deploy has sent project files to the nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_model::containers::secret::Blob;
use skep_model::containers::shipped::Shipped;
use skep_model::deploys::stack::{Revision, Stack};
use skep_model::{Labels, STACK_LABEL, Timestamp};
use skep_store::{Change, View};

use crate::plan::Plan;

/// Age below which a version is kept. A large deploy stores its versions before the revision that names them.
const UPLOAD_GRACE: Duration = Duration::from_mins(10);

struct Candidate<'a> {
    id: &'a str,
    labels: &'a Labels,
    created_at: Timestamp,
    removal: Change,
}

pub(super) fn unused_versions(plan: &mut Plan) {
    let view = plan.view().clone();
    let mut candidates = Vec::new();
    for secret in view.secrets().filter(|secret| is_spare(secret, &view.secret_versions(secret.plain_name()))) {
        let removal = Change::RemoveSecret { secret_id: secret.id.clone() };
        let created_at = secret.meta.created_at;
        candidates.push(Candidate { id: secret.id.as_str(), labels: &secret.labels, created_at, removal });
    }
    for config in view.configs().filter(|config| is_spare(config, &view.config_versions(config.plain_name()))) {
        let removal = Change::RemoveConfig { config_id: config.id.clone() };
        let created_at = config.meta.created_at;
        candidates.push(Candidate { id: config.id.as_str(), labels: &config.labels, created_at, removal });
    }
    if candidates.is_empty() {
        return;
    }
    let named = named_ids(&view);
    for candidate in candidates.into_iter().filter(|candidate| !named.contains(candidate.id)) {
        if !is_being_removed(&view, candidate.labels) && plan.has_come(candidate.created_at.plus(UPLOAD_GRACE)) {
            plan.push(candidate.removal);
        }
    }
}

/// The version in use stays even if no service has it, as any secret does.
fn is_spare<Id: PartialEq>(blob: &Blob<Id>, versions: &[&Arc<Blob<Id>>]) -> bool {
    blob.is_shipped() || versions.first().is_some_and(|in_use| in_use.id != blob.id)
}

/// `docker stack rm` removes the services first, and fails if a version that it has listed is gone before its turn.
fn is_being_removed(view: &View, labels: &Labels) -> bool {
    labels.get(STACK_LABEL).is_some_and(|stack| {
        view.get::<Stack>(stack).is_none_or(|stored| stored.spec.is_edited) && view.services_of(stack).next().is_none()
    })
}

/// Returns the ids of the secrets and configs that a revision, a service, its previous spec or a task names.
fn named_ids(view: &View) -> BTreeSet<&str> {
    let revised = view.all::<Revision>().flat_map(|revision| revision.spec.content.services.values());
    let live = view.services().flat_map(|service| service.previous_spec.as_deref().into_iter().chain([&service.spec]));
    let templates = revised.map(|entry| &entry.spec).chain(live).map(|spec| &spec.task);
    let mut named = BTreeSet::new();
    for container in templates.chain(view.tasks().map(|task| &*task.spec)).flat_map(|template| template.containers()) {
        named.extend(container.secrets.iter().map(|used| used.secret_id.as_str()));
        named.extend(container.configs.iter().map(|used| used.config_id.as_str()));
        named.extend(container.shipped.iter().filter_map(Shipped::config).map(|(id, _)| id.as_str()));
    }
    named
}

#[cfg(test)]
mod tests {
    use skep_model::containers::secret::{BlobVersion, SecretBytes, VersionOrigin};
    use skep_model::services::service::{Service, ServiceSpec};
    use skep_model::services::task::SecretReference;
    use skep_model::{ConfigId, Meta, SecretId, ServiceId};

    use super::*;
    use crate::tests::World;

    fn version<Id>(id: Id, number: u64, origin: VersionOrigin) -> Box<Blob<Id>> {
        Box::new(Blob {
            id,
            meta: Meta::default(),
            name: format!("key.v{number}"),
            labels: Labels::new(),
            data: SecretBytes(vec![1]),
            templating: None,
            version: Some(BlobVersion { of: "key".into(), number, origin }),
        })
    }

    fn using(number: u128) -> ServiceSpec {
        let mut spec = ServiceSpec { name: "web".into(), ..ServiceSpec::default() };
        let secret_id = SecretId::from_bits(number);
        spec.task.container.secrets.push(SecretReference {
            secret_id,
            secret_name: "key".into(),
            file: Default::default(),
        });
        spec
    }

    #[test]
    fn a_version_that_nothing_names_is_removed_after_its_grace() {
        let mut world = World::new(1);
        let secret = |number| {
            Change::CreateSecret(version(SecretId::from_bits(u128::from(number)), number, VersionOrigin::Revision))
        };
        let service_id = ServiceId::from_bits(9);
        world.apply(vec![Change::Migrate, secret(1), secret(2), secret(3), secret(4)]);
        world.apply(vec![
            Change::CreateConfig(version(ConfigId::from_bits(5), 1, VersionOrigin::Shipped)),
            Change::CreateService(Box::new(Service::new(service_id.clone(), using(2)))),
            Change::SetServiceSpec { service_id, spec: Box::new(using(3)) },
        ]);
        let left_after = |time: Duration| {
            let mut plan = Plan::new(world.view(), world.now.plus(time), Timestamp::ZERO);
            unused_versions(&mut plan);
            (Vec::from_iter(plan.view().secrets().map(|secret| secret.number())), plan.view().configs().count())
        };
        assert_eq!(left_after(UPLOAD_GRACE / 2), (vec![1, 2, 3, 4], 1));
        assert_eq!(left_after(UPLOAD_GRACE), (vec![2, 3], 0));
    }
}
