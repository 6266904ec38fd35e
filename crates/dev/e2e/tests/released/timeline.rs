//! Tests that a swarm's event log (`skep timeline`) keeps a crashed task's last log lines through an upgrade of skep.

use skep_e2e::shell::Shell;

use super::hosts::{SECOND, Upgrade, new_program};
use crate::deploy::project::{Project, has};
use crate::visitors::timeline::LEAKING;

#[test]
fn a_crash_on_a_released_worker_keeps_its_last_lines_through_the_upgrade() {
    let Some((upgrade, lab)) = Upgrade::with_size(SECOND, 1, 1) else { return };
    lab.give_busybox();
    upgrade.install(&lab, 1, &new_program());
    let shell = Shell::of(lab).expect("hosts of skep");
    shell.soon("docker node ls | grep -c Ready", "2");
    let shop = Project::new(&shell, "shop", &LEAKING.replace("100ms", "1s"));
    shop.deploy(0);
    shop.inside("app", "touch /leak");
    shell.soon("skep stack logs shop --search LOCK", "stale lock 7");
    shop.edit("compose.yaml", "exit 3", "true");
    shop.deploy(0);
    for node in [2, 1] {
        upgrade.install(&shell.lab, node, &new_program());
    }
    shell.soon("skep timeline", "runs revision 2");
    has(&shell.sh("skep timeline shop").ok(), &["lack of memory", "| cache has 42 entries"]);
}
