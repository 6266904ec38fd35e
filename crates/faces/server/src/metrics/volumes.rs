//! The metrics of volumes that have a home. Every manager reports all of them.

use skep_model::overview::VolumeRow;
use skep_store::View;

use super::Page;

/// Returns `None` for a value that is not known.
type Reading = fn(&VolumeRow) -> Option<u64>;

const READINGS: [(&str, Reading); 4] = [
    ("skep_volume_size_bytes", |volume| volume.bytes),
    ("skep_volume_waiting_tasks", |volume| Some(volume.waiting.len() as u64)),
    ("skep_volume_moving", |volume| Some(volume.moving.is_some().into())),
    ("skep_volume_failed_moves", |volume| Some(volume.failure.as_ref().map_or(0, |failure| failure.attempts).into())),
];

impl Page {
    pub(super) fn volumes(&mut self, view: &View) {
        let volumes = skep_monitor::volumes::rows(view);
        self.declare("skep_volume_info", "gauge");
        for volume in &volumes {
            let labels =
                [("volume", &*volume.name), ("stack", &volume.stack), ("home", &volume.home), ("state", &volume.state)];
            self.sample("skep_volume_info", &labels, 1);
        }
        for (name, read) in READINGS {
            self.declare(name, "gauge");
            for (volume, value) in volumes.iter().filter_map(|volume| Some((volume, read(volume)?))) {
                self.sample(name, &[("volume", &volume.name)], value);
            }
        }
    }
}
