//! Tests of how the swarm pins a service's image tag to a digest, and of when the service gets the tag's newer digest.

use super::*;
use crate::Meaning;

fn id(build: u8) -> String {
    format!("sha256:{build:064}")
}

fn pinned(build: u8) -> String {
    format!("app:latest@{}", id(build))
}

impl Swarm {
    fn build(&mut self, build: u8) {
        for name in ["app", "app:latest"] {
            self.meanings.insert(name.into(), Meaning::Digest(id(build)));
        }
    }

    fn create_with(&mut self, image: &str) {
        self.deploy(ADMIN, web("shop", |spec| spec.task.container.image = image.into())).unwrap();
    }

    /// Returns the image that tasks run after the update.
    fn image_after(&mut self, edit: impl FnOnce(&mut ServiceSpec)) -> String {
        self.update(ADMIN, "shop_web", edit).unwrap();
        self.service("shop_web").spec.task.container.image.clone()
    }
}

fn force(spec: &mut ServiceSpec) {
    spec.task.force_update += 1;
}

#[test]
fn a_tag_without_a_digest_is_pinned_unseen_and_moves_only_when_tasks_are_replaced() {
    let mut swarm = Swarm::new();
    swarm.build(1);
    swarm.create_with("app");
    assert_eq!(swarm.service("shop_web").spec.task_as_sent().container.image, "app");
    swarm.build(2);
    assert_eq!(swarm.image_after(|spec| _ = spec.labels.insert("a".into(), "b".into())), pinned(1));
    assert_eq!(swarm.image_after(|spec| spec.task.container.env.push("A=b".into())), pinned(2));
    swarm.meanings.clear();
    let admitted = swarm.update(ADMIN, "shop_web", force).unwrap();
    assert!(admitted.reply.warnings[0].ends_with(&format!("the service keeps {}", pinned(2))));
    swarm.meanings.insert("app".into(), Meaning::PerNode);
    assert_eq!(swarm.image_after(force), "app");
}

#[test]
fn force_moves_the_pin_that_a_client_got_for_a_tag_but_not_a_users() {
    let mut swarm = Swarm::new();
    swarm.meanings.insert(pinned(1), Meaning::PinOfTag);
    swarm.create_with(&pinned(1));
    swarm.meanings.clear();
    swarm.build(2);
    assert_eq!(swarm.image_after(|spec| spec.task.container.env.push("A=b".into())), pinned(1));
    assert_eq!(swarm.image_after(force), pinned(2));
    swarm.meanings.insert(pinned(2), Meaning::PinOfUser);
    swarm.image_after(|_| ());
    swarm.meanings.insert(pinned(2), Meaning::PinOfTag);
    swarm.build(3);
    assert_eq!(swarm.image_after(force), pinned(2));
}

#[test]
fn nothing_is_pinned_while_a_manager_of_the_first_format_could_lose_the_record() {
    let mut swarm = Swarm::of_format(Format::FIRST);
    swarm.build(1);
    swarm.create_with("app");
    assert_eq!(swarm.image_after(force), "app");
}

#[test]
fn a_mounted_image_is_pinned_and_guarded_like_the_containers_own() {
    let mounting = |image: &str| {
        let mount = Mount { kind: MountKind::Image, source: image.into(), target: "/m".into(), ..Mount::default() };
        web("shop", |spec| spec.task.container.mounts.push(mount))
    };
    let mut swarm = Swarm::new();
    swarm.build(1);
    assert!(forbidden(swarm.deploy(SHOP, mounting("skep.internal/bank/data"))).contains("skep.internal/bank/data"));
    assert!(matches!(swarm.deploy(SHOP, mounting("{{.Service.Name}}")), Err(Denied::Invalid(_))));
    swarm.deploy(SHOP, mounting("app")).unwrap();
    assert_eq!(swarm.service("shop_web").spec.task.container.mounts[0].source, pinned(1));
    swarm.image_after(|spec| spec.task.container.pull_auth = Some(SecretBytes(b"login".to_vec())));
    assert!(forbidden(swarm.deploy(SHOP, mounting("registry.test/private"))).contains("credentials"));
}
