//! Tests of volumes whose files are on a DRBD device, which is replicated to another node. A tmpfs stands in for the
//! device.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use futures_util::FutureExt as _;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use skep_image::no_events;
use skep_model::data::volume::{HostVolumes, Marker};
use skep_model::{ErrorKind, Labels, VolumeId};

use super::{filters, named, store};
use crate::volume::{Access, Result, VolumeStore, put_back};

const KEY: &str = "copy-1";

fn marker(epoch: u64) -> Marker {
    Marker { id: VolumeId::from_bits(7), epoch }
}

/// A mounted device with one file, for the volume `db`.
struct Scene {
    root: tempfile::TempDir,
    store: VolumeStore,
    device: PathBuf,
    data: PathBuf,
}

impl Scene {
    async fn new() -> Self {
        let (root, store) = store().await;
        let device = store.device_mount_point(KEY).unwrap();
        mount(c"tmpfs", &device, c"tmpfs", MountFlags::empty(), c"size=1m").unwrap();
        fs::create_dir(device.join("data")).unwrap();
        fs::write(device.join("data/file"), "rows").unwrap();
        Self { data: store.data_dir("db"), root, store, device }
    }

    async fn offered() -> Self {
        let scene = Self::new().await;
        scene.offer(2).unwrap();
        scene
    }

    fn offer(&self, epoch: u64) -> Result<()> {
        self.store.offer_device("db", KEY, &self.device.join("data"), &marker(epoch), Labels::new())
    }

    async fn start(&self, user: &str) -> Result<PathBuf> {
        self.store.mount("db", user, Access::Write, None).await
    }

    fn survey(&self) -> HostVolumes {
        self.store.survey(&BTreeSet::new()).unwrap()
    }
}

impl Drop for Scene {
    fn drop(&mut self) {
        crate::rootfs::unmount(&self.data);
        crate::rootfs::unmount(&self.device);
    }
}

#[tokio::test]
async fn an_offer_replaces_an_unused_folder_and_gives_way_to_it_again() {
    let scene = Scene::new().await;
    let store = &scene.store;
    store.create_referenced(named("db"), "stopped").await.unwrap();
    store.mark("db", &marker(1)).unwrap();
    fs::write(scene.start("task").await.unwrap().join("file"), "old").unwrap();
    assert_eq!(scene.offer(2).unwrap_err().kind(), ErrorKind::Conflict);
    store.unmount("db", "task").await.unwrap();
    scene.offer(2).unwrap();
    assert_eq!(fs::read_to_string(scene.start("task").await.unwrap().join("file")).unwrap(), "rows");
    scene.offer(3).unwrap();
    let found = scene.survey().volumes.remove("db").unwrap();
    assert_eq!((found.is_replicated, found.is_empty, found.marker), (true, false, Some(marker(3))));
    assert!(store.measure("db").unwrap() > 0);
    assert_eq!(store.withdraw_device("db", KEY).unwrap_err().kind(), ErrorKind::Conflict);
    store.unmount("db", "task").await.unwrap();

    store.check_can_be_swapped("db").unwrap();
    let bring_back = || store.bring_back("db", &marker(1).key(), &marker(4));
    let other_offer = store.offer_device("db", "other", &scene.device, &marker(4), Labels::new());
    for refused in [bring_back(), store.set_aside("db"), store.withdraw_device("db", "other"), other_offer] {
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::Conflict);
    }
    store.withdraw_device("db", KEY).unwrap();
    assert!(store.device_offers().is_empty() && scene.survey().removed.is_empty());
    bring_back().unwrap();
    assert_eq!(fs::read_to_string(scene.data.join("file")).unwrap(), "old");
    assert_eq!(store.referenced_by("stopped").len(), 1);
}

#[tokio::test]
async fn an_offer_outlasts_the_daemon_and_is_closed_after_a_boot() {
    let mut scene = Scene::offered().await;
    scene.store = VolumeStore::open(scene.root.path(), no_events()).await.unwrap();
    assert_eq!(scene.store.device_offer("db", KEY).unwrap().marker, Some(marker(2)));
    unmount(&scene.data, UnmountFlags::empty()).unwrap();
    assert_eq!(scene.store.device_offer("db", KEY).unwrap().marker, None);
    let found = scene.survey().volumes.remove("db").unwrap();
    assert_eq!((found.is_replicated, found.is_empty, found.marker), (true, true, None));
    assert!(scene.start("plain").await.unwrap_err().to_string().contains("is closed on this node"));
    assert!(scene.store.mark("db", &marker(2)).is_err());
    scene.offer(2).unwrap();
    assert!(scene.start("plain").await.unwrap().join("file").exists());
}

#[tokio::test]
async fn files_in_the_bare_mount_point_are_set_aside() {
    let scene = Scene::offered().await;
    scene.store.unmount_device(KEY).unwrap();
    assert!(!scene.device.exists());
    assert!(crate::volume::is_device_folder(scene.data.parent().unwrap()));
    fs::write(scene.data.join("stray"), "stray").unwrap();
    scene.store.withdraw_device("db", KEY).unwrap();
    let (key, _) = scene.survey().set_aside.pop_first().unwrap();
    assert_eq!(scene.store.measure_set_aside(&key).unwrap(), 5);
}

#[tokio::test]
async fn a_removal_is_recorded_and_deletes_no_data() {
    let scene = Scene::offered().await;
    assert!(scene.store.prune(&filters(&[("all", "true")])).await.unwrap().deleted.is_empty());
    scene.store.remove("db", true).await.unwrap();
    assert!(scene.store.was_removed(&marker(2)) && scene.survey().volumes.is_empty());
    assert!(scene.device.join("data/file").exists());
    assert!(scene.offer(2).is_err(), "a late offer must not undo the removal");
}

#[tokio::test]
async fn a_withdrawal_tells_readers_to_end() {
    let scene = Scene::offered().await;
    let file = fs::File::open(scene.data.join("file")).unwrap();
    let mut told = Box::pin(scene.store.until_unreadable("db"));
    assert!((&mut told).now_or_never().is_none());
    assert_eq!(scene.store.withdraw_device("db", KEY).unwrap_err().kind(), ErrorKind::Conflict);
    assert!(told.now_or_never().is_some());
    assert_eq!(scene.store.marker("db"), None);
    drop(file);
}

#[tokio::test]
async fn a_new_user_waits_for_the_thaw() {
    let scene = Scene::offered().await;
    scene.store.set_stalled("db", true);
    let mut starting = Box::pin(scene.start("task"));
    assert!((&mut starting).now_or_never().is_none());
    scene.store.set_stalled("db", false);
    starting.await.unwrap();
    assert!(!scene.store.time_stalled("db").is_zero());
}

#[tokio::test]
async fn one_restored_path_crosses_to_the_device() {
    let scene = Scene::offered().await;
    let restored = tempfile::tempdir().unwrap();
    fs::write(restored.path().join("file"), "restored").unwrap();
    put_back(restored.path(), &scene.data, "file", "before").unwrap();
    assert_eq!(
        ["file", ".file.before"].map(|name| fs::read_to_string(scene.data.join(name)).unwrap()),
        ["restored", "rows"]
    );
    assert_eq!(fs::read_dir(&scene.data).unwrap().count(), 2);
}
