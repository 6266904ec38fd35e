//! Tests that a target means backups of every named volume, also of those that have no home.

use skep_model::data::backup::{BackupHistory, Job};
use skep_model::data::volume::PlainVolume;

use super::SECOND;
use super::backups::swarm_with_target;
use crate::tests::World;

impl World {
    /// Does what a plain container does that fills a volume.
    fn fill_plain(&mut self, node: &str, name: &str, backups: Option<&str>) {
        let labels = backups.map(|value| ("skep.backup".to_owned(), value.to_owned())).into_iter().collect();
        self.disk(node).write(name).plain = Some(PlainVolume { project: "wiki".to_owned(), labels });
        self.work();
        self.settle();
    }

    fn scheduled(&self) -> Vec<&str> {
        self.view().all::<BackupHistory>().filter(|history| history.spec.schedule.is_some()).map(|it| it.name).collect()
    }
}

#[test]
fn a_target_of_an_older_release_becomes_daily_unless_its_owner_switches_that_off() {
    let mut world = swarm_with_target(1);
    world.database("db", "data", |_| {});
    assert!(world.scheduled().is_empty());
    world.use_newest_format();
    world.pass(SECOND * 60);
    assert_eq!(world.history("data").schedule, "@daily".parse().ok());
    world.set_target("/backups", None);
    assert!(world.scheduled().is_empty());
}

#[test]
fn volumes_of_plain_containers_and_each_nodes_own_copy_are_backed_up() {
    let mut world = swarm_with_target(2);
    world.use_newest_format();
    world.set_target("/backups", Some("@hourly"));
    world.fill_plain("n1", "pages", None);
    world.fill_plain("n1", "scratch", Some("off"));
    world.fill_plain("n1", "cache", None);
    world.fill_plain("n2", "cache", None);
    assert_eq!(world.scheduled(), ["_swarm", "cache@n1", "cache@n2", "pages"]);

    world.pass_to_next_hour();
    for name in ["cache@n1", "cache@n2", "pages"] {
        let Some((_, Job::Save { is_plain: true, details, .. })) = world.job(name) else {
            panic!("no backup of {name}")
        };
        assert_eq!(details.stack.as_deref(), Some("wiki"));
        world.save(name);
        assert!(world.history(name).last_good.is_some());
    }
    assert!(matches!(world.job("pages"), Some((_, Job::Upkeep { trial: Some(_), .. }))));
}
