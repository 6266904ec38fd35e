//! Tracks which replicated volumes are *stalled*, meaning that DRBD has suspended their I/O. An operation that starts
//! to use such a volume waits until I/O resumes. No method blocks its thread.

use std::time::Duration;

use super::VolumeStore;
use crate::boxed;
use crate::volume::{Result, VolumeError};

/// Time for which work waits for a frozen device. The managers end a freeze within seconds.
const THAW_AWAITED: Duration = Duration::from_secs(30);

impl VolumeStore {
    /// Notes whether the volume's device is frozen. Meanwhile new users wait, and no check of the others fails.
    pub fn set_stalled(&self, name: &str, is_stalled: bool) {
        let mut volumes = self.volumes();
        let Some(entry) = volumes.get_mut(name).filter(|entry| entry.saved.device.is_some()) else { return };
        match (entry.device.stalls.is_running(), is_stalled) {
            (false, true) => entry.device.stalls.begin(),
            (true, false) => entry.device.stalls.end(),
            (true, true) | (false, false) => return,
        }
        self.note_change();
    }

    pub fn is_stalled(&self, name: &str) -> bool {
        self.volumes().get(name).is_some_and(|entry| entry.device.stalls.is_running())
    }

    /// Returns the time for which the volume's device has been frozen, in all.
    pub(crate) fn time_stalled(&self, name: &str) -> Duration {
        self.volumes().get(name).map_or(Duration::ZERO, |entry| entry.device.stalls.total())
    }

    /// Waits for the end of a short freeze. Fails after a longer one, or if the volume is a closed offer.
    #[boxed]
    pub async fn await_usable(&self, name: &str) -> Result<()> {
        let mut changes = self.changes();
        let deadline = tokio::time::Instant::now() + THAW_AWAITED;
        while self.is_stalled(name) {
            self.check_open(name)?;
            if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
                return Err(VolumeError::Conflict(format!(
                    "the replicated volume {name} is frozen, because this node reaches neither its second copy nor \
                     the managers; try again when either is back"
                )));
            }
        }
        self.check_open(name)
    }

    /// Waits until a long reader must give the volume up: when its offer begins, closes or stays frozen. Its open files
    /// would keep the device from changing its role.
    pub fn until_unreadable(&self, name: &str) -> impl Future<Output = VolumeError> + Send + use<> {
        let (store, name) = (self.clone(), name.to_owned());
        let mut changes = self.changes();
        let first_device = self.device_of(&name);
        async move {
            loop {
                if let Err(error) = store.await_usable(&name).await {
                    return error;
                }
                if store.device_of(&name) != first_device {
                    return VolumeError::Conflict(format!(
                        "the volume {name} was moved or converted meanwhile; try again"
                    ));
                }
                // The store has the sender.
                let _ = changes.changed().await;
            }
        }
    }
}
