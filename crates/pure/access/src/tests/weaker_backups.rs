//! Tests of the rule that only an admin weakens the backups of a volume.

use skep_model::data::backup::Protection;

use super::backups::{back_up, with_target};
use super::volumes::DATA;
use super::*;
use crate::ProtectionRequest;

fn label(swarm: &mut Swarm, role: &str, key: &str, value: &str) -> Result<Admitted, Denied> {
    swarm.update(role, "shop_web", |spec| _ = spec.labels.insert(key.into(), value.into()))
}

fn policy(schedule: &str, retention: &str) -> Intent {
    let (schedule, retention) = (schedule.to_owned(), retention.to_owned());
    let requested = ProtectionRequest { volume: DATA.into(), schedule, retention, standby: String::new() };
    Intent::SetProtection(Box::new(requested))
}

#[test]
fn an_operators_labels_weaken_no_backups() {
    for (key, value, loss) in [
        ("skep.backup", "off", "gets no more backups"),
        ("skep.backup", "@weekly", "gets fewer backups"),
        ("skep.backup", "* * 1 1 *", "gets fewer backups"),
        ("skep.backup.keep", "last=100", "keeps fewer snapshots"),
        ("skep.backup.exclude", "/data/orders", "fewer of its files"),
        ("skep.backup.exclude", "/data", "gets no more backups"),
        ("skep.backup.consistency", "live", "different instants"),
        ("skep.backup.hook", "true", "another command"),
    ] {
        let mut swarm = with_target();
        let reason = forbidden(label(&mut swarm, SHOP, key, value));
        assert!(reason.starts_with("only an admin may weaken backups") && reason.contains(loss), "{reason}");
        label(&mut swarm, ADMIN, key, value).unwrap();
        swarm.update(SHOP, "shop_web", |spec| spec.task.force_update += 1).unwrap();
    }
}

#[test]
fn an_operators_backup_is_marked_so_that_it_pushes_out_no_other() {
    let mut swarm = with_target();
    for (role, is_marked) in [(SHOP, true), (ADMIN, false)] {
        let run = swarm.ask(role, &back_up(&[DATA])).unwrap().reply.id;
        assert_eq!(swarm.run_named(&run).is_of_operator, is_marked, "{role}");
    }
}

#[test]
fn an_operator_strengthens_backups_and_moves_their_hour() {
    let mut swarm = with_target();
    label(&mut swarm, SHOP, "skep.backup", "30 3 * * *").unwrap();
    label(&mut swarm, SHOP, "skep.backup", "@hourly").unwrap();
    label(&mut swarm, SHOP, "skep.backup.keep", "last=10,daily=30,weekly=4,monthly=6").unwrap();
}

#[test]
fn a_further_service_of_an_operator_does_not_switch_the_backups_off() {
    let job = web("shop", |spec| {
        spec.name = "shop_job".into();
        spec.labels.insert("skep.backup".into(), "off".into());
        add_mount(spec, DATA);
    });
    assert!(forbidden(with_target().deploy(SHOP, job)).contains("shop_data gets no more backups"));
}

#[test]
fn an_operator_adds_a_service_to_a_volume_whose_hook_an_admin_has_chosen() {
    let mount_with_hook = |spec: &mut ServiceSpec| {
        spec.task.container.mounts.clear();
        add_mount(spec, DATA).volume.get_or_insert_default().labels.insert("skep.backup.hook".into(), "dump".into());
    };
    let mut swarm = with_target();
    swarm.update(ADMIN, "shop_web", mount_with_hook).unwrap();
    swarm.deploy(SHOP, ServiceSpec { name: "shop_worker".into(), ..web("shop", mount_with_hook) }).unwrap();
}

#[test]
fn an_operators_policy_weakens_no_backups_even_while_they_have_no_schedule() {
    let mut swarm = with_target();
    for weaker in [policy("off", ""), policy("@monthly", ""), policy("", "last=1")] {
        assert!(forbidden(swarm.ask(SHOP, &weaker)).starts_with("only an admin may weaken backups"));
    }
    swarm.ask(SHOP, &policy("@hourly", "last=50,daily=7,weekly=4,monthly=6")).unwrap();
    forbidden(swarm.ask(SHOP, &policy("default", "")));
    swarm.ask(ADMIN, &policy("off", "")).unwrap();
    assert!(forbidden(swarm.ask(SHOP, &policy("", "default"))).ends_with("keeps fewer snapshots"));
    swarm.ask(ADMIN, &policy("default", "default")).unwrap();
    assert_eq!(swarm.view().protection(DATA), Some(&Protection::default()));
}
