//! Chooses the registry logins for an image at the moment when a node pulls it.
//!
//! A task carries the login that was sent when its service was created or updated. That login may have expired since,
//! or a rollback may have brought an old login back. So a node asks a manager before each pull, and gets only the
//! logins for the images that it needs.

use skep_access::{stack_of_service, stored_login};
use skep_model::NodeId;
use skep_model::containers::reference::Reference;
use skep_model::containers::registry_login::RegistryLogin;
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::automation::AutomationRecord;
use skep_model::deploys::stack::Stack;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::TaskSpec;
use skep_model::worker::images::ImageOrder;
use skep_store::View;

use crate::stacks::ImageOrders;
use crate::volumes::arriving_services;

/// The phrase in a task's error by which `skep explain` knows a [`Logins::refusal`].
pub(crate) const LOGIN_REFUSED: &str = "refused the login";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Logins {
    /// Values of `X-Registry-Auth`, in the order in which they are tried.
    pub auths: Vec<SecretBytes>,
    /// The stack whose own stored login hides that of the swarm, or else empty.
    pub owner: String,
}

impl Logins {
    /// Returns the logins that a service may use for an image: the stored one, then those that were sent for the same
    /// repository, with its stack's newest revision and with its present and previous specs.
    pub fn of_service(view: &View, spec: &ServiceSpec, image: &Reference) -> Self {
        let mut logins = Self::default();
        logins.add_service(view, spec, image);
        logins
    }

    /// Returns `None` unless the node needs the image: for a task, a deploy, an image update or an arriving volume.
    pub fn of_node(view: &View, node: &NodeId, image: &Reference) -> Option<Self> {
        let specs = users_on(view, node, image);
        let mut logins = Self::default();
        specs.iter().for_each(|spec| logins.add_service(view, spec, image));
        (!specs.is_empty()).then_some(logins)
    }

    /// Adds a login as the last to try.
    pub fn add(&mut self, auth: &SecretBytes) {
        if !self.auths.contains(auth) {
            self.auths.push(auth.clone());
        }
    }

    fn add_service(&mut self, view: &View, spec: &ServiceSpec, image: &Reference) {
        let stack = stack_of_service(spec);
        if let Some(stored) = stored_login(view, spec, image) {
            if self.auths.is_empty() {
                let is_stored =
                    |owner: &&str| view.get::<RegistryLogin>(&RegistryLogin::key(owner, &image.domain)).is_some();
                self.owner =
                    [stack, view.production_of(stack)].into_iter().find(is_stored).unwrap_or_default().to_owned();
            }
            self.add(&stored);
        }
        let newest = view.revisions(stack).pop().and_then(|revision| revision.content.services.get(&spec.name));
        let live = view.find_service(&spec.name).ok();
        let live = live.filter(|live| live.spec.name == spec.name && stack_of_service(&live.spec) == stack);
        let written =
            live.into_iter().flat_map(|live| std::iter::once(&live.spec).chain(live.previous_spec.as_deref()));
        for spec in newest.map(|entry| &entry.spec).into_iter().chain(written) {
            for container in spec.task.containers() {
                let is_same = container.image.parse::<Reference>().is_ok_and(|own| own.name() == image.name());
                if is_same && let Some(sent) = &container.pull_auth {
                    self.add(sent);
                }
            }
        }
    }

    /// Returns the command that replaces the stored login.
    pub(crate) fn command(&self, image: &Reference) -> String {
        let registry = &image.domain;
        match self.owner.as_str() {
            "" => format!("skep registry login {registry}"),
            stack => format!("skep registry login {registry} --stack {stack}"),
        }
    }

    /// Returns the error of a pull for which the registry has refused all of these logins.
    pub fn refusal(&self, image: &Reference, reason: &str) -> String {
        let (registry, command) = (&image.domain, self.command(image));
        format!("{registry} {LOGIN_REFUSED} ({reason}): store a new one with `{command}`")
    }
}

/// Returns the specs for which a node needs an image.
fn users_on<'a>(view: &'a View, node: &NodeId, image: &Reference) -> Vec<&'a ServiceSpec> {
    let is_it = |name: &str| name.parse().as_ref() == Ok(image);
    let has_it = |task: &TaskSpec| task.images().any(is_it);
    let tasks = view.tasks_of_node(node).filter(|task| task.is_live() && has_it(&task.spec));
    let mut specs =
        Vec::from_iter(tasks.filter_map(|task| view.service(&task.service_id)).map(|service| &service.spec));

    let arriving = arriving_services(view, node).into_iter().filter_map(|id| view.service(&id));
    specs.extend(arriving.map(|service| &service.spec).filter(|spec| has_it(&spec.task)));

    let orders = ImageOrders::of(view);
    if orders.of_node(node).iter().any(|(name, order)| is_it(name) && matches!(order, ImageOrder::Fetch { .. })) {
        let coming = view.all::<Stack>().filter_map(|stack| view.coming_revision(stack.name));
        let entries = coming.flat_map(|revision| revision.content.services.values());
        specs.extend(entries.map(|entry| &entry.spec).filter(|spec| has_it(&spec.task)));
        for record in view.all::<AutomationRecord>() {
            if record.spec.image.iter().flat_map(|watch| &watch.candidate).any(|candidate| is_it(&candidate.image)) {
                specs.extend(view.find_service(record.name).ok().map(|service| &service.spec));
            }
        }
    }
    specs
}

#[cfg(test)]
mod tests {
    use skep_model::STACK_LABEL;
    use skep_model::ServiceId;
    use skep_model::resource::Resource;
    use skep_store::Change;

    use super::*;
    use crate::tests::{World, node_id};

    const IMAGE: &str = "registry.test/web:1";

    fn auth(text: &str) -> SecretBytes {
        SecretBytes(text.into())
    }

    fn store(world: &mut World, stack: &str, registry: &str, text: &str) {
        let key = RegistryLogin::key(stack, registry);
        let login =
            RegistryLogin { stack: stack.into(), registry: registry.into(), username: "ci".into(), auth: auth(text) };
        world.apply(vec![world.view().put(Resource::new(&key, login))]);
    }

    /// The service `shop_web` runs on n1, with the login `old`.
    fn shop() -> (World, ServiceId) {
        let mut world = World::new(2);
        world.apply(vec![Change::Migrate]);
        let id = world.create("shop_web", |spec| {
            spec.labels.insert(STACK_LABEL.into(), "shop".into());
            spec.task.container.image = IMAGE.into();
            spec.task.container.pull_auth = Some(auth("old"));
        });
        world.settle();
        (world, id)
    }

    fn asked(world: &World, node: &str, image: &str) -> Option<Logins> {
        Logins::of_node(world.view(), &node_id(node), &image.parse().unwrap())
    }

    #[test]
    fn a_pull_tries_the_stored_login_of_that_moment_first() {
        let (mut world, _) = shop();
        store(&mut world, "", "registry.test", "new");
        assert_eq!(asked(&world, "n1", IMAGE).unwrap().auths, [auth("new"), auth("old")]);
    }

    #[test]
    fn a_node_gets_no_login_for_an_image_that_it_does_not_need() {
        let (mut world, _) = shop();
        store(&mut world, "", "registry.test", "new");
        assert_eq!(asked(&world, "n2", IMAGE), None);
        assert_eq!(asked(&world, "n1", "registry.test/other:1"), None);
    }

    #[test]
    fn a_stack_gets_no_login_of_another_stack_or_registry() {
        let (mut world, _) = shop();
        store(&mut world, "blog", "registry.test", "of blog");
        store(&mut world, "", "other.test", "of other");
        assert_eq!(asked(&world, "n1", IMAGE).unwrap().auths, [auth("old")]);
    }

    #[test]
    fn a_login_that_was_sent_later_serves_old_tasks_and_outlasts_a_rollback() {
        let (mut world, id) = shop();
        world.update(&id, |spec| spec.task.container.pull_auth = Some(auth("new")));
        assert_eq!(asked(&world, "n1", IMAGE).unwrap().auths, [auth("new"), auth("old")]);
        world.roll_back_service(&id);
        assert!(asked(&world, "n1", IMAGE).unwrap().auths.contains(&auth("new")));
    }

    #[test]
    fn a_refusal_names_the_command_that_replaces_the_login_in_use() {
        let (mut world, _) = shop();
        let refusal = |world: &World| asked(world, "n1", IMAGE).unwrap().refusal(&IMAGE.parse().unwrap(), "expired");
        store(&mut world, "", "registry.test", "of all");
        assert_eq!(
            refusal(&world),
            "registry.test refused the login (expired): store a new one with `skep registry login registry.test`"
        );
        store(&mut world, "shop", "registry.test", "of shop");
        assert!(refusal(&world).ends_with("`skep registry login registry.test --stack shop`"));
    }
}
