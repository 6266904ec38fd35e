//! Tests of how the volume store keeps the data of a service's volumes safe.
//!
//! They cover the marker file that says which copy of a volume this host has, copies that arrive from another host, old
//! data that is set aside instead of deleted, and volumes that are closed to new writers.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_image::no_events;
use skep_model::data::volume::occupancy::KnownHomes;
use skep_model::data::volume::{HostVolumes, Marker};
use skep_model::{ErrorKind, Labels, Timestamp, VolumeId};

use super::{filters, named, store};
use crate::volume::{Access, VolumeFiles, VolumeSpec, VolumeStore};

fn marker(epoch: u64) -> Marker {
    Marker { id: VolumeId::from_bits(7), epoch }
}

fn survey(store: &VolumeStore) -> HostVolumes {
    store.survey(&BTreeSet::new()).unwrap()
}

/// Creates the volume `data` with the marker of epoch 1 and a file.
async fn marked(store: &VolumeStore, text: &str) {
    let volume = store.create(named("data")).await.unwrap();
    fs::write(volume.mountpoint.join("file"), text).unwrap();
    store.mark("data", &marker(1)).unwrap();
}

fn text(store: &VolumeStore) -> String {
    fs::read_to_string(store.inspect("data").unwrap().mountpoint.join("file")).unwrap()
}

fn arrive(store: &VolumeStore, epoch: u64, text: &str) {
    let labels = Labels::from([("from".to_owned(), "afar".to_owned())]);
    let data = store.stage("data", &marker(epoch), Timestamp(5), labels).unwrap();
    fs::write(data.join("file"), text).unwrap();
    store.install("data", &marker(epoch)).unwrap();
}

async fn reopen(root: &Path) -> VolumeStore {
    VolumeStore::open(root, no_events()).await.unwrap()
}

#[tokio::test]
async fn a_marker_counts_only_while_the_data_is_there() {
    let (dir, store) = store().await;
    marked(&store, "rows").await;
    let (data, away) = (store.data_dir("data"), dir.path().join("away"));
    assert_eq!(fs::read_dir(&data).unwrap().count(), 1, "the marker is not among the data");
    fs::rename(&data, &away).unwrap();
    assert_eq!(store.marker("data"), None);
    assert_eq!(survey(&store), HostVolumes::default());

    let restarted = reopen(dir.path()).await;
    fs::rename(&away, &data).unwrap();
    assert_eq!(restarted.marker("data"), Some(marker(1)));
    assert_eq!(text(&restarted), "rows");

    fs::remove_dir_all(&data).unwrap();
    restarted.create(named("data")).await.unwrap();
    assert_eq!(restarted.marker("data"), None);
    restarted.create_anew("data", Labels::new()).unwrap();
    let anew = &survey(&restarted).volumes["data"];
    assert!(anew.is_empty && anew.marker.is_none(), "{anew:?}");
}

#[tokio::test]
async fn a_marker_does_not_count_while_the_disk_of_its_data_is_not_mounted() {
    let (_dir, store) = store().await;
    let data = store.create(named("data")).await.unwrap().mountpoint;
    rustix::mount::mount("disk", &data, "tmpfs", rustix::mount::MountFlags::empty(), c"").unwrap();
    let while_mounted = store.mark("data", &marker(1)).map(|()| store.marker("data"));
    rustix::mount::unmount(&data, rustix::mount::UnmountFlags::DETACH).unwrap();
    assert_eq!(while_mounted.unwrap(), Some(marker(1)));
    assert_eq!(store.marker("data"), None);
}

#[tokio::test]
async fn only_an_explicit_removal_takes_a_marked_volume_and_it_is_recorded() {
    let (dir, store) = store().await;
    marked(&store, "rows").await;
    assert_eq!(store.prune(&filters(&[("all", "true")])).await.unwrap().deleted, [""; 0]);
    assert_eq!(store.remove_unmarked("data").await.unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(text(&store), "rows");

    store.remove("data", false).await.unwrap();
    let restarted = reopen(dir.path()).await;
    assert_eq!(survey(&restarted), HostVolumes { removed: [marker(1)].into(), ..HostVolumes::default() });
    restarted.forget_removal(&marker(1)).unwrap();
    assert_eq!(survey(&restarted), HostVolumes::default());
}

#[tokio::test]
async fn a_volume_in_use_is_set_aside_and_comes_back_with_its_references() {
    let (dir, store) = store().await;
    marked(&store, "rows").await;
    let before = store.inspect("data").unwrap();
    store.reference("data", "c1").unwrap();
    store.mount("data", "c1", Access::Write, None).await.unwrap();
    store.set_aside("data").unwrap();
    assert_eq!(store.mount("data", "c2", Access::Read, None).await.unwrap_err().kind(), ErrorKind::NotFound);
    let key = marker(1).key();
    let report = survey(&reopen(dir.path()).await);
    assert!(report.volumes.is_empty() && report.removed.is_empty(), "{report:?}");
    assert_eq!((report.set_aside[&key].name.as_str(), &report.set_aside[&key].marker), ("data", &Some(marker(1))));
    assert_eq!(store.measure_set_aside(&key).unwrap(), 4);

    assert_eq!(store.bring_back("other", &key, &marker(2)).unwrap_err().kind(), ErrorKind::NotFound);
    store.bring_back("data", &key, &marker(2)).unwrap();
    assert_eq!((store.marker("data"), text(&store).as_str()), (Some(marker(2)), "rows"));
    assert_eq!(store.inspect("data").unwrap(), before);
    assert_eq!(store.remove("data", false).await.unwrap_err().to_string(), "remove data: volume is in use - [c1]");
}

#[tokio::test]
async fn an_arriving_copy_replaces_an_empty_volume_and_sets_aside_one_with_data() {
    let (dir, store) = store().await;
    store.create_referenced(named("data"), "c1").await.unwrap();
    arrive(&store, 1, "first");
    assert!(survey(&store).set_aside.is_empty());
    arrive(&store, 2, "second");

    let restarted = reopen(dir.path()).await;
    let volume = restarted.inspect("data").unwrap();
    assert_eq!((volume.created_at, volume.labels["from"].as_str()), (Timestamp(5), "afar"));
    assert_eq!((restarted.marker("data"), text(&restarted).as_str()), (Some(marker(2)), "second"));
    assert_eq!(Vec::from_iter(survey(&restarted).set_aside.into_keys()), [marker(1).key()]);
    assert_eq!(restarted.staged().unwrap(), [""; 0]);

    restarted.discard(&marker(1).key()).unwrap();
    assert!(survey(&restarted).set_aside.is_empty());
    let deadline = Instant::now() + Duration::from_secs(10);
    while fs::read_dir(dir.path().join("volumes/.tmp")).unwrap().next().is_some() {
        assert!(Instant::now() < deadline, "the files are still there");
        std::thread::yield_now();
    }
}

#[tokio::test]
async fn a_volume_without_a_home_is_never_replaced() {
    let (_dir, store) = store().await;
    let labels = Labels::from([("skep.volume.scope".to_owned(), "node".to_owned())]);
    store.stage("data", &marker(1), Timestamp(5), Labels::new()).unwrap();
    store.create(VolumeSpec { labels, ..named("data") }).await.unwrap();
    assert_eq!(store.install("data", &marker(1)).unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(store.set_aside("data").unwrap_err().kind(), ErrorKind::Conflict);
    assert!(survey(&store).volumes["data"].is_homeless);
}

#[tokio::test]
async fn names_and_keys_of_other_hosts_are_no_paths() {
    let (_dir, store) = store().await;
    marked(&store, "rows").await;
    for path in ["../data", "..", ".", "", "/"] {
        for outcome in [store.discard(path), store.discard_staged(path), store.set_aside(path)] {
            assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Invalid, "{path}");
        }
    }
    assert_eq!(text(&store), "rows");
}

#[tokio::test]
async fn a_sealed_volume_keeps_its_writers_and_gets_only_new_readers() {
    let (_dir, store) = store().await;
    marked(&store, "rows").await;
    store.mount("data", "old", Access::Write, None).await.unwrap();
    store.use_seals(Arc::new(|name| name == "data"));
    let refused = store.mount("data", "new", Access::Write, None).await.unwrap_err().to_string();
    assert!(refused.starts_with("the volume data is being moved to another node"), "{refused}");
    let files = VolumeFiles::open(&store, "data").await.unwrap();
    assert_eq!(files.write(Path::new("/file"), &mut &b"other"[..], None).unwrap_err().to_string(), refused);
    assert_eq!(store.writers("data"), ["old"]);

    let changes = store.changes();
    store.unmount("data", "old").await.unwrap();
    assert!(changes.has_changed().unwrap());
    assert_eq!(store.writers("data"), [""; 0]);
    assert_eq!(text(&store), "rows");
}

#[tokio::test]
async fn a_restored_copy_replaces_the_data_once_no_container_runs_on_it() {
    let (dir, store) = store().await;
    marked(&store, "new rows").await;
    store.reference("data", "c1").unwrap();
    store.mount("data", "c1", Access::Write, None).await.unwrap();
    let labels = Labels::from([("from".to_owned(), "backup".to_owned())]);
    let scratch = store.scratch_folder().unwrap();
    let keep = || store.keep_aside(scratch.path(), "data", &marker(2), labels.clone(), Timestamp(5));
    assert!(keep().is_err(), "a restore that has not ended is no empty copy");
    fs::create_dir(scratch.data()).unwrap();
    fs::write(scratch.data().join("file"), "old rows").unwrap();
    assert!(store.staged().unwrap().is_empty() && survey(&store).set_aside.is_empty());
    keep().unwrap();
    drop(scratch);
    let copy = survey(&store).set_aside[&marker(2).key()].clone();
    assert_eq!((copy.name.as_str(), copy.marker, copy.since), ("data", Some(marker(2)), Timestamp(5)));

    assert_eq!(store.set_aside_unused("data").unwrap_err().kind(), ErrorKind::Conflict);
    store.unmount("data", "c1").await.unwrap();
    store.set_aside_unused("data").unwrap();
    store.bring_back("data", &marker(2).key(), &marker(3)).unwrap();
    assert_eq!(store.referenced_by("c1")[0].labels, labels);
    assert_eq!(Vec::from_iter(survey(&store).set_aside.into_keys()), [marker(1).key()]);

    let abandoned = store.scratch_folder().unwrap();
    let restarted = reopen(dir.path()).await;
    assert_eq!((restarted.marker("data"), text(&restarted).as_str()), (Some(marker(3)), "old rows"));
    assert!(!abandoned.path().exists());
}

#[tokio::test]
async fn nothing_is_deleted_or_replaced_across_a_bind_mount_of_the_same_file_system() {
    let (dir, store) = store().await;
    marked(&store, "rows").await;
    let (disk, point) = (dir.path().join("disk"), store.data_dir("data").join("old photos"));
    [&disk, &point].into_iter().for_each(|folder| fs::create_dir(folder).unwrap());
    fs::write(disk.join("photo"), "bee").unwrap();
    rustix::mount::mount_bind(&disk, &point).unwrap();
    let removed = store.remove("data", true).await;
    let replaced = store.set_aside_unused("data");
    store.set_aside("data").unwrap();
    let discarded = store.discard(&marker(1).key());
    let scratch = store.scratch();
    fs::rename(dir.path().join("volumes/.aside").join(marker(1).key()), &scratch).unwrap();
    reopen(dir.path()).await;
    rustix::mount::unmount(scratch.join("_data/old photos"), rustix::mount::UnmountFlags::DETACH).unwrap();
    for outcome in [removed, replaced, discarded] {
        assert!(outcome.unwrap_err().to_string().contains("_data/old photos"));
    }
    assert!(disk.join("photo").exists());
}

#[tokio::test]
async fn a_swarms_volume_is_not_dangling_and_its_removal_sets_it_aside_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    rustix::mount::mount("disk", dir.path(), "tmpfs", rustix::mount::MountFlags::empty(), c"size=64k").unwrap();
    let store = reopen(dir.path()).await;
    marked(&store, "rows").await;
    fs::write(store.data_dir("data").join("ballast"), vec![1; 1 << 20]).unwrap_err();
    store.follow_homes(KnownHomes { ordered: ["data".to_owned()].into(), ..KnownHomes::default() });
    let dangling = store.list(&filters(&[("dangling", "true")]));
    let disk = store.remove("data", false).await.map(|()| survey(&store));
    rustix::mount::unmount(dir.path(), rustix::mount::UnmountFlags::DETACH).unwrap();
    let disk = disk.unwrap();
    assert!(dangling.unwrap().is_empty() && disk.volumes.is_empty() && disk.removed.contains(&marker(1)));
    assert_eq!(disk.set_aside[&marker(1).key()].name, "data");
}
