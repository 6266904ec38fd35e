//! Tells the user what is left to do after the removal of a dead node: recover its volumes, and update DNS
//! records.

use std::collections::BTreeSet;

use skep_model::monitoring::overview::{VolumeRow, VolumeState};

/// Returns a line for each volume whose data was on the node, with the command that brings it back or gives it up.
pub fn volume_steps(volumes: &[VolumeRow], node_id: &str) -> Vec<String> {
    let lost = volumes.iter().filter(|volume| volume.home_id == node_id && volume.state != VolumeState::Forgotten);
    lost.map(|volume| {
        let name = &volume.name;
        let standby = volume.standby.as_ref().filter(|standby| standby.usable);
        let mut backups = volume.backup.iter().chain(&volume.second_backup);
        let has_backup = backups.any(|backup| backup.last_good.is_some());
        let step = match standby {
            _ if volume.users.is_empty() => format!("no service uses it: `skep volume forget {name}`"),
            Some(standby) => {
                format!("`skep volume promote {name}` takes its standby from {}, without later writes", standby.moment)
            }
            // Such a copy may be newer than the backup.
            None if volume.copies.iter().any(|copy| copy.is_set_aside() && copy.node_id != node_id) => format!(
                "`skep volume history {name}` lists its copies and backups, and `skep volume undo {name} ID` takes \
                 one, without later writes"
            ),
            None if has_backup => format!("`skep backup restore {name}` takes its last backup, without later writes"),
            None => format!(
                "it has NO backup: `skep volume history {name}` lists other copies, and `skep volume forget {name}` \
                 starts it empty"
            ),
        };
        format!("the volume {name} was there; {step}")
    })
    .collect()
}

/// Returns a line about the DNS records of these sites, if there are any.
pub fn dns_step<'a>(urls: impl Iterator<Item = &'a String>, hostname: &str) -> Option<String> {
    let hosts = urls.filter_map(|url| url.split("://").last()?.split(['/', ':']).next());
    let domains = Vec::from_iter(BTreeSet::from_iter(hosts.filter(|host| !host.is_empty()))).join(", ");
    (!domains.is_empty())
        .then(|| format!("take the address of {hostname} out of the DNS records of {domains}, and put a new host's in"))
}

#[cfg(test)]
mod tests {
    use skep_model::monitoring::overview::{BackupRow, CopyRow, CopyState, StandbyRow};

    use super::*;

    #[test]
    fn each_volume_of_the_node_gets_its_best_way_back() {
        let used = VolumeRow { home_id: "dead".into(), users: vec![Default::default()], ..VolumeRow::default() };
        let backup = Some(BackupRow { last_good: Some(Default::default()), ..BackupRow::default() });
        let standby = Some(StandbyRow { usable: true, ..StandbyRow::default() });
        let copies = vec![CopyRow { state: CopyState::SetAside, ..CopyRow::default() }];
        for (volume, command) in [
            (VolumeRow { users: Vec::new(), backup: backup.clone(), ..used.clone() }, "no service uses it"),
            (VolumeRow { standby, backup: backup.clone(), ..used.clone() }, "volume promote"),
            (VolumeRow { copies, backup: backup.clone(), ..used.clone() }, "volume undo"),
            (VolumeRow { backup, ..used.clone() }, "backup restore"),
            (used.clone(), "NO backup"),
        ] {
            assert!(volume_steps(&[volume], "dead").concat().contains(command), "{command}");
        }
        assert_eq!(volume_steps(&[used], "other"), [""; 0]);
    }

    #[test]
    fn each_domain_is_named_once() {
        let urls = ["https://shop.test/api", "http://shop.test:8080", "https://blog.test"].map(String::from);
        assert!(dns_step(urls.iter(), "a").unwrap().contains("records of blog.test, shop.test,"));
        assert_eq!(dns_step([].iter(), "a"), None);
    }
}
