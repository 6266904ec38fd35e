//! Prometheus metrics of services' volumes, with their backups and standby copies. Every manager reports all of them.

use skep_model::Timestamp;
use skep_model::data::backup::{SWARM_STATE, TargetSlot};
use skep_model::monitoring::overview::{BackupRow, VolumeRow};
use skep_os::clock::now;
use skep_store::View;

use super::Page;

/// Returns `None` for a value that is not known.
type Reading<Row> = fn(&Row) -> Option<u64>;

const READINGS: [(&str, Reading<VolumeRow>); 10] = [
    ("skep_volume_size_bytes", |volume| volume.bytes),
    ("skep_volume_waiting_tasks", |volume| Some(volume.waiting.len() as u64)),
    ("skep_volume_moving", |volume| Some(volume.moving.is_some().into())),
    ("skep_volume_failed_moves", |volume| Some(volume.failure.as_ref().map_or(0, |failure| failure.attempts).into())),
    ("skep_replication_valid_copies", |volume| Some(volume.replication.as_ref()?.valid_copies.into())),
    ("skep_replication_failing", |volume| Some(volume.replication.as_ref()?.failing.into())),
    ("skep_replication_size_bytes", |volume| volume.replication.as_ref()?.bytes),
    ("skep_replication_used_bytes", |volume| volume.replication.as_ref()?.used_bytes),
    ("skep_standby_timestamp_seconds", |volume| Some(seconds(&volume.standby.as_ref()?.moment))),
    ("skep_standby_failing", |volume| Some(volume.standby.as_ref()?.failing.into())),
];

const BACKUP_READINGS: [(&str, Reading<BackupRow>); 5] = [
    ("skep_backup_timestamp_seconds", |backup| {
        Some(backup.last_good.as_ref().map_or(0, |snapshot| seconds(&snapshot.moment)))
    }),
    ("skep_backup_size_bytes", |backup| Some(backup.last_good.as_ref()?.bytes)),
    ("skep_trial_timestamp_seconds", |backup| Some(seconds(&backup.tried_at))),
    ("skep_backup_overdue", |backup| Some(backup.overdue.into())),
    ("skep_backup_failing", |backup| Some(backup.failing.into())),
];

/// Returns 0 for "never", so that a rule on the age fires then, too.
fn seconds(time: &str) -> u64 {
    Timestamp::parse_rfc3339(time).map_or(0, |time| time.since(Timestamp::ZERO).as_secs())
}

impl Page {
    pub(super) fn volumes(&mut self, view: &View) {
        let volumes = skep_monitor::volumes::rows(view, now());
        self.declare("skep_volume_info", "gauge");
        for volume in &volumes {
            let labels = [
                ("volume", &*volume.name),
                ("stack", &volume.stack),
                ("home", &volume.home),
                ("state", volume.state.as_str()),
            ];
            self.sample("skep_volume_info", &labels, 1);
        }
        self.readings(&READINGS, &Vec::from_iter(volumes.iter().map(|volume| (volume.name.as_str(), volume))));
        let target = skep_monitor::backups::target(view, TargetSlot::First, now());
        let of_volumes = volumes.iter().filter_map(|volume| Some((volume.name.as_str(), volume.backup.as_ref()?)));
        let of_state = target.as_ref().map(|target| (SWARM_STATE, &target.swarm_state));
        self.readings(&BACKUP_READINGS, &Vec::from_iter(of_volumes.chain(of_state)));
        self.declare("skep_data_info", "gauge");
        for row in skep_monitor::protection::status(view, now()).data {
            self.sample(
                "skep_data_info",
                &[("name", &*row.name), ("kind", row.kind.as_str()), ("protection", row.protection.as_str())],
                1,
            );
        }
    }

    /// Each row has the name of its volume.
    fn readings<Row>(&mut self, readings: &[(&str, Reading<Row>)], rows: &[(&str, &Row)]) {
        for (name, read) in readings {
            self.declare(name, "gauge");
            for (volume, value) in rows.iter().filter_map(|(volume, row)| Some((*volume, read(row)?))) {
                self.sample(name, &[("volume", volume)], value);
            }
        }
    }
}
