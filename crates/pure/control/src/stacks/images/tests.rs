//! Tests of fetching images before a deploy, and of keeping a second copy of images that are in no registry.

use skep_model::containers::secret::SecretBytes;
use skep_model::containers::shipped::{Archive, Shipped};
use skep_model::deploys::stack::{Content, Origin, Rollout, Source, StackService, StackStatus};
use skep_model::services::service::{Mode, ServiceSpec};
use skep_model::worker::images::ImageState;
use skep_model::{STACK_LABEL, Timestamp};

use super::*;
use crate::tests::{World, node_id};

const BUILT: &str = "skep.internal/shop/web:latest@sha256:1";
const FILES: &str = "sha256:2";

/// A swarm whose leader and hosts act only when the test says so.
struct Scene {
    world: World,
    revision: Option<Revision>,
}

fn web(image: &str, replicas: u64) -> ServiceSpec {
    let mut spec = ServiceSpec { name: "shop_web".into(), mode: Mode::Replicated { replicas }, ..Default::default() };
    spec.labels.insert(STACK_LABEL.into(), "shop".into());
    spec.task.container.image = image.into();
    spec
}

impl Scene {
    fn new(nodes: usize) -> Self {
        let mut world = World::new(nodes);
        world.apply(vec![Change::Migrate]);
        world.settle();
        Self { world, revision: None }
    }

    /// Adds a revision, and puts its rollout into the phase of fetching.
    fn deploy(&mut self, spec: ServiceSpec) {
        let number = self.revision.as_ref().map_or(1, |last| last.number + 1);
        let services = [(spec.name.clone(), StackService { spec, ..StackService::default() })].into();
        let revision = Revision {
            is_tried: false,
            data_step: Default::default(),
            stack: "shop".into(),
            number,
            origin: Origin::Files,
            author: "root".into(),
            content: Content { services, ..Content::default() },
            source: Source::default(),
            takes_back_writers: false,
        };
        self.put(Resource::new(&Revision::key("shop", number), revision.clone()));
        self.revision = Some(revision);
        self.enter(Phase::Fetching);
    }

    fn enter(&mut self, phase: Phase) {
        let wanted = self.revision.as_ref().unwrap().number;
        let rollout = Some(Rollout { revision: wanted, phase, since: Timestamp::ZERO, begun: Default::default() });
        let stack = Stack { wanted, ..Stack::default() };
        self.put(Resource::with_status("shop", stack, StackStatus { rollout, ..StackStatus::default() }));
    }

    fn put(&mut self, resource: Resource) {
        self.world.apply(vec![self.world.view().put(resource)]);
    }

    fn orders(&self, node: &str) -> BTreeMap<String, ImageOrder> {
        crate::dispatch::assignments(self.world.view(), &node_id(node)).images
    }

    /// The names of the nodes that are told to fetch the image, such as `n1 n2`.
    fn fetchers(&self, image: &str) -> String {
        let fetches = |node: &&str| matches!(self.orders(node).get(image), Some(ImageOrder::Fetch { .. }));
        Vec::from_iter(self.world.hosts.keys().map(NodeId::as_str).filter(fetches)).join(" ")
    }

    fn report(&mut self, node: &str, state_of: impl Fn(&str) -> Option<ImageState>) {
        let report = HostImages::of(&self.orders(node), state_of);
        self.world.apply(Vec::from_iter(record_report(self.world.view(), &node_id(node), report)));
    }

    /// The node gets all that it is ordered to.
    fn obey(&mut self, node: &str) {
        self.report(node, |name| Some(ImageState::found(name, if name == BUILT { "sha256:1" } else { FILES })));
    }

    fn fail(&mut self, node: &str) {
        let orders = self.orders(node);
        self.report(node, |name| match orders[name] {
            ImageOrder::Fetch { attempt, .. } => Some(ImageState::failed(attempt, "no route")),
            ImageOrder::Watch => None,
        });
    }

    fn readiness(&self) -> Readiness {
        readiness(self.world.view(), self.revision.as_ref().unwrap())
    }

    fn reason(&self) -> String {
        match self.readiness() {
            Readiness::Failed { reason, .. } => reason,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn only_the_likely_nodes_fetch_an_image_and_get_its_credentials() {
    let mut scene = Scene::new(4);
    scene.world.create("other", |_| {});
    scene.world.settle();
    let mut spec = web("private", 2);
    spec.task.container.pull_auth = Some(SecretBytes(b"login".to_vec()));
    scene.deploy(spec);
    assert_eq!(scene.fetchers("private"), "n2 n3", "n1 has a task already");
    assert!(matches!(scene.orders("n2")["private"], ImageOrder::Fetch { auth: Some(_), .. }));
    assert!(scene.orders("n1").is_empty() && scene.orders("n4").is_empty());
    scene.obey("n2");
    assert_eq!(scene.orders("n2")["private"], ImageOrder::Watch);
    assert_eq!(scene.readiness(), Readiness::Waiting);
    scene.obey("n3");
    assert_eq!(scene.readiness(), Readiness::Ready);
}

#[test]
fn a_deploy_waits_for_no_node_that_runs_the_image_or_is_down() {
    let mut scene = Scene::new(2);
    let global = |image| ServiceSpec { mode: Mode::Global, ..web(image, 0) };
    scene.world.create("shop_web", |spec| *spec = global("old"));
    scene.world.settle();
    let mut edited = global("old");
    edited.task.container.env.push("A=1".into());
    scene.deploy(edited);
    assert_eq!((scene.readiness(), scene.fetchers("old")), (Readiness::Ready, String::new()));

    scene.deploy(global("new"));
    scene.obey("n1");
    assert_eq!(scene.readiness(), Readiness::Waiting);
    scene.world.kill("n2");
    assert_eq!(scene.readiness(), Readiness::Ready);
}

#[test]
fn a_failed_fetch_fails_its_own_deploy_and_not_the_next() {
    let mut scene = Scene::new(1);
    scene.deploy(web("typo", 1));
    scene.fail("n1");
    assert_eq!(scene.reason(), "shop_web cannot get its image on n1: no route");
    scene.deploy(web("typo", 1));
    assert_eq!(scene.readiness(), Readiness::Waiting);
}

#[test]
fn an_image_that_only_nodes_have_is_on_two_before_the_deploy_and_after_a_loss() {
    let mut scene = Scene::new(4);
    scene.deploy(web(BUILT, 1));
    scene.obey("n1");
    assert_eq!((scene.readiness(), scene.fetchers(BUILT)), (Readiness::Waiting, "n2".into()));
    scene.obey("n2");
    assert_eq!((scene.readiness(), scene.fetchers(BUILT)), (Readiness::Ready, String::new()));

    scene.deploy(web("newer", 1));
    scene.enter(Phase::Applying);
    scene.world.kill("n1");
    assert_eq!(scene.fetchers(BUILT), "n3", "an older revision names it");
    scene.fail("n3");
    assert_eq!(scene.fetchers(BUILT), "n3 n4");
    scene.obey("n4");
    assert_eq!(scene.fetchers(BUILT), "");
}

#[test]
fn large_files_need_a_second_copy_only_if_the_swarm_has_a_second_node() {
    let mut scene = Scene::new(1);
    let mut spec = web("nginx", 1);
    let archive = Archive::Image(FILES.into());
    spec.task.container.shipped.push(Shipped { archive, target: "/site".into(), is_seed: false, rules: None });
    scene.deploy(spec);
    scene.obey("n1");
    assert_eq!(scene.readiness(), Readiness::Ready);
    assert_eq!(kept_images(scene.world.view()), ["nginx", FILES].into());
    scene.world.join("n2");
    assert_eq!(scene.readiness(), Readiness::Waiting);
    scene.fail("n2");
    assert!(scene.reason().starts_with("shop_web needs its files on two nodes"), "{}", scene.reason());
}

#[test]
fn a_swarm_without_stacks_has_no_orders_and_stores_no_report() {
    let mut scene = Scene::new(1);
    scene.world.create("web", |spec| spec.task.container.image = BUILT.into());
    scene.world.settle();
    assert!(scene.orders("n1").is_empty());
    assert_eq!(record_report(scene.world.view(), &node_id("n1"), HostImages::default()), None);
}

#[test]
fn a_node_is_told_of_an_order_that_another_nodes_report_causes() {
    use std::time::Duration;

    use crate::dispatch::{LivenessTimeouts, Opening, Sessions, Tell};

    let mut scene = Scene::new(2);
    scene.deploy(web(BUILT, 1));
    let mut sessions = Sessions::new(LivenessTimeouts::default(), Duration::from_secs(1), Duration::ZERO);
    let node = scene.world.view().node(&node_id("n2")).unwrap().clone();
    let opening = Opening { description: &node.description, address: None, role: node.spec.role };
    sessions.opened(scene.world.view(), &node.id, 1, opening, (Duration::ZERO, Timestamp::ZERO));
    sessions.tell(scene.world.view(), Duration::ZERO);

    let report = HostImages { images: [(BUILT.to_owned(), ImageState::Unpublished)].into() };
    let change = record_report(scene.world.view(), &node_id("n1"), report).unwrap();
    let batch = skep_store::Batch::new(Timestamp::ZERO, vec![change]);
    sessions.note(&scene.world.store.apply(1000, 1, &batch).unwrap());
    assert!(sessions.has_news());
    let told = sessions.tell(scene.world.view(), Duration::ZERO);
    assert!(matches!(&told[..], [(_, Tell::Incremental { change, .. })] if change.put.images.contains_key(BUILT)));
}
