//! Reads the state of this host's copy of a replicated volume from the kernel and the engine, and carries out single
//! steps on it. The error texts are meant for users.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use skep_agent::volumes::replication::{CopyState, Offer, Step};
use skep_drbd::{Replica, Replicas};
use skep_engine::Engine;
use skep_model::data::volume::Marker;
use skep_model::data::volume::replication::CopyNote;
use skep_model::error::sentence;
use skep_os::{blocking, in_background};

/// The folder of the volume's files on the device. The root also has `lost+found`.
const FILES: &str = "data";

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

pub(super) struct LocalCopy {
    engine: Engine,
    replica: Replica,
    mount_point: OnceLock<PathBuf>,
}

pub(super) struct Observation {
    pub(super) state: CopyState,
    pub(super) used_bytes: Option<u64>,
    pub(super) plain_container: Option<String>,
}

impl LocalCopy {
    pub(super) async fn open(engine: Engine, replicas: Replicas, key: String) -> Result<Arc<Self>, String> {
        let replica = blocking(move || replicas.open(&key)).await.map_err(|error| sentence(&error))?;
        Ok(Arc::new(Self { engine, replica, mount_point: OnceLock::new() }))
    }

    pub(super) fn key(&self) -> &str {
        self.replica.key()
    }

    /// Runs work that may hang with a disk.
    async fn on_thread<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Outcome<T> + Send + 'static,
    ) -> Result<T, String> {
        let copy = self.clone();
        let done = in_background("block-copy", move || work(&copy).map_err(|error| sentence(&*error))).await;
        done.ok_or("the thread of the copy has ended; see the daemon's log")?
    }

    pub(super) async fn await_programs(self: &Arc<Self>) -> Result<(), String> {
        self.on_thread(|copy| Ok(copy.replica.await_programs()?)).await
    }

    /// Returns `None` if the host has no such copy.
    pub(super) async fn read_note(self: &Arc<Self>) -> Result<Option<CopyNote>, String> {
        self.on_thread(|copy| Ok(copy.replica.recover()?)).await
    }

    pub(super) async fn store_note(self: &Arc<Self>, note: CopyNote) -> Result<(), String> {
        self.on_thread(move |copy| Ok(copy.replica.store_note(&note)?)).await
    }

    /// Returns the name of the engine's volume that stands for this copy.
    pub(super) async fn offered_as(&self) -> Option<String> {
        let store = self.engine.volumes().clone();
        blocking(move || store.device_offers())
            .await
            .into_iter()
            .find(|(_, key)| key == self.key())
            .map(|(name, _)| name)
    }

    fn mount_point(&self) -> Outcome<&Path> {
        if let Some(known) = self.mount_point.get() {
            return Ok(known);
        }
        let made = self.engine.volumes().device_mount_point(self.key())?;
        Ok(self.mount_point.get_or_init(|| made))
    }

    pub(super) async fn files(self: &Arc<Self>) -> Result<PathBuf, String> {
        self.on_thread(|copy| Ok(copy.mount_point()?.join(FILES))).await
    }

    /// `marker` is the one under which the order has this host keep the volume.
    pub(super) async fn observe(
        self: &Arc<Self>,
        note: CopyNote,
        marker: Option<Marker>,
        is_busy: bool,
    ) -> Result<Observation, String> {
        let copy = self.clone();
        blocking(move || copy.read_state(note, marker, is_busy).map_err(|error| sentence(&*error))).await
    }

    fn read_state(&self, note: CopyNote, marker: Option<Marker>, is_busy: bool) -> Outcome<Observation> {
        let store = self.engine.volumes();
        let device = self.replica.device()?;
        let (mut is_mounted, mut used_bytes) = (false, None);
        // Nothing is mounted on a folder that cannot be made. The step that mounts reports that error.
        if device.is_some()
            && let Ok(at) = self.mount_point()
        {
            let file_system = self.replica.file_system()?;
            (is_mounted, used_bytes) = (file_system.is_mounted(at), file_system.used_bytes(at, note.formatted_bytes));
        }
        let (offer, users) = match store.device_offer(&note.name, self.key()) {
            Some(offered) => (offered.marker.map_or(Offer::Closed, Offer::Open), offered.users),
            None if marker.is_some_and(|marker| store.was_removed(&marker)) => (Offer::Removed, Vec::new()),
            None => (Offer::Absent, Vec::new()),
        };
        let containers = users.iter().filter_map(|id| self.engine.inspect(id).ok());
        let plain_container = containers.filter(|record| record.task.is_none()).map(|record| record.name.clone()).min();
        let state = CopyState { note, device, is_mounted, offer, has_users: !users.is_empty(), is_busy };
        Ok(Observation { state, used_bytes, plain_container })
    }

    /// Takes a step for the volume `name`. The caller stores the notes before and after it.
    pub(super) async fn take(self: Arc<Self>, name: String, step: Step) -> Result<(), String> {
        if matches!(step, Step::Abort | Step::Thaw { kills_users: true }) {
            self.engine.kill_users_of_device(&name, self.key()).await.map_err(|error| sentence(&error))?;
        }
        self.on_thread(move |copy| copy.change(&name, step)).await
    }

    fn change(&self, name: &str, step: Step) -> Outcome<()> {
        let (replica, store, key) = (&self.replica, self.engine.volumes(), self.key());
        // A daemon may have died halfway through an unmount. Other mount namespaces then keep the device open.
        if matches!(step, Step::Demote | Step::Down) {
            store.remove_device_mount_point(key)?;
        }
        match step {
            Step::Create(note) => replica.create(&note)?,
            Step::Note(_) => {}
            Step::Attach => replica.attach()?,
            Step::Connect { link, gives_way } => replica.resource()?.connect(&link, gives_way)?,
            Step::Disconnect => replica.resource()?.disconnect()?,
            Step::Promote { is_forced } => replica.resource()?.promote(is_forced)?,
            Step::Demote => replica.resource()?.demote()?,
            Step::Thaw { .. } => replica.resource()?.thaw()?,
            Step::Abort => replica.resource()?.abort()?,
            Step::Down => replica.resource()?.down()?,
            Step::Reserve(bytes) => replica.reserve(bytes)?,
            Step::Extend(bytes) => replica.extend(bytes)?,
            Step::Resize { is_alone } => replica.resource()?.resize(is_alone)?,
            Step::Format(bytes) => replica.file_system()?.format(bytes)?,
            Step::Mount => replica.file_system()?.mount(&store.device_mount_point(key)?)?,
            Step::GrowFileSystem(_) => replica.file_system()?.grow()?,
            Step::Offer { marker, labels } => {
                store.offer_device(name, key, &self.mount_point()?.join(FILES), &marker, labels)?
            }
            Step::Withdraw => store.withdraw_device(name, key)?,
            Step::Unmount => {
                replica.file_system()?.unmount(self.mount_point()?)?;
                store.remove_device_mount_point(key)?;
            }
            Step::Delete => {
                replica.delete()?;
                store.remove_device_mount_point(key)?;
            }
        }
        Ok(())
    }
}
