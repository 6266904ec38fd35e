//! Tests of the image store on a small disk: layers from other hosts must not fill the disk, and only replaceable
//! images may be evicted to free space.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use skep_boxed::boxed;
use skep_model::nodes::disk::Mark;

use super::*;

const MIB: usize = 1 << 20;

/// A store on a disk of 32 MiB.
struct SmallDisk {
    dir: tempfile::TempDir,
    store: ImageStore,
}

impl SmallDisk {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        mount("tmpfs", dir.path(), "tmpfs", MountFlags::empty(), c"size=32m").unwrap();
        let store = ImageStore::open(ImageStoreConfig::new(dir.path(), no_events())).await.unwrap();
        Self { dir, store }
    }

    /// Takes this many MiB, and returns the file.
    fn fill(&self, mebibytes: usize) -> PathBuf {
        let path = self.dir.path().join("ballast");
        std::fs::write(&path, vec![1; mebibytes * MIB]).unwrap();
        path
    }

    /// Offers `data` as the layer with this tar. Returns the result, and the least free space during the transfer.
    async fn receive(&self, tar: &[u8], data: &[u8], is_shunned: bool) -> (Result<Lease>, u64) {
        let least_free = Arc::new(AtomicU64::new(u64::MAX));
        let data = Bytes::copy_from_slice(data);
        let sender = Sender { data, is_shunned, receiver: self.store.clone(), least_free: least_free.clone() };
        let received = self.store.receive_layer(&Digest::of(tar), None, &sender).await;
        (received, least_free.load(Ordering::Relaxed))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = unmount(self.dir.path(), UnmountFlags::DETACH);
    }
}

/// A host that sends the same data for every layer, and measures the receiver's disk after each piece.
struct Sender {
    data: Bytes,
    is_shunned: bool,
    receiver: ImageStore,
    least_free: Arc<AtomicU64>,
}

#[boxed]
impl LayerSource for Sender {
    async fn layer(&self, _: &DiffId) -> io::Result<ByteStream> {
        let (receiver, least_free) = (self.receiver.clone(), self.least_free.clone());
        let pieces: Vec<_> = self.data.chunks(16 * 1024).map(|piece| self.data.slice_ref(piece)).collect();
        Ok(Box::pin(futures_util::stream::iter(pieces.into_iter().map(move |piece| {
            least_free.fetch_min(receiver.space().free, Ordering::Relaxed);
            Ok(piece)
        }))))
    }

    fn is_shunned(&self) -> bool {
        self.is_shunned
    }
}

#[derive(Debug)]
struct RemovesFile(PathBuf);

#[boxed]
impl Cleaner for RemovesFile {
    async fn make_room(&self, _: u64) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn tar_with(mebibytes: usize) -> Vec<u8> {
    tar_of(&[("file", &"x".repeat(mebibytes * MIB))])
}

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn wrong_data_never_puts_the_disk_under_pressure_and_leaves_nothing() {
    let disk = SmallDisk::new().await;
    let before = disk.store.space();
    let (right, fitting, huge) = (tar_with(0), tar_with(1), tar_with(40));
    for data in [&fitting, &huge, &gzip(&huge), &gzip(&right)[..20]] {
        let (received, least_free) = disk.receive(&right, data, false).await;
        let error = received.unwrap_err();
        assert!(error.is_wrong_content(), "{error}");
        assert!(least_free >= before.bytes_at(Mark::Pressure) - 4096, "{least_free} bytes were left");
        assert_eq!(disk.store.space(), before);
    }
}

#[tokio::test]
async fn a_shunned_host_writes_nothing_unchecked_but_can_deliver() {
    let disk = SmallDisk::new().await;
    let before = disk.store.space();
    let right = tar_with(1);
    let (received, least_free) = disk.receive(&right, &tar_with(8), true).await;
    assert!(received.unwrap_err().is_wrong_content());
    assert_eq!(least_free, before.free);
    disk.receive(&right, &right, true).await.0.unwrap();
}

#[tokio::test]
async fn a_right_layer_that_does_not_fit_is_a_full_disk_until_room_is_made() {
    let disk = SmallDisk::new().await;
    let ballast = disk.fill(28);
    let tar = tar_with(6);
    for data in [&tar, &gzip(&tar)] {
        let error = disk.receive(&tar, data, false).await.0.unwrap_err();
        assert!(error.is_disk_full() && !error.is_wrong_content(), "{error}");
    }
    disk.store.use_cleaner(Arc::new(RemovesFile(ballast)));
    disk.receive(&tar, &tar, false).await.0.unwrap();
}

#[tokio::test]
async fn a_received_layer_is_kept_as_it_was_compressed_unless_it_is_padded() {
    const SKIPPABLE_FRAME: [u8; 4] = [0x50, 0x2a, 0x4d, 0x18];
    let tar = tar_with(1);
    for (padding, is_kept) in [(8_u32, true), (2 << 20, false)] {
        let disk = SmallDisk::new().await;
        let mut data = zstd::encode_all(&tar[..], 1).unwrap();
        data.extend([&SKIPPABLE_FRAME[..], &padding.to_le_bytes(), &vec![0; padding as usize]].concat());
        let _lease = disk.receive(&tar, &data, false).await.0.unwrap();
        let stored = std::fs::read(disk.store.inner.layers.blob_path(&Digest::of(&tar))).unwrap();
        assert_eq!(stored == data, is_kept);
        assert!(zstd::decode_all(&stored[..]).unwrap() == tar);
    }
}

#[tokio::test]
async fn unpacking_stops_at_the_reserve() {
    let disk = SmallDisk::new().await;
    disk.fill(26);
    // Each file takes 1 KiB in the tar, and 4 KiB on the disk: in all a little less than is free.
    let names: Vec<_> = (0..1500).map(|number| number.to_string()).collect();
    let tar = tar_of(&names.iter().map(|name| (name.as_str(), "x")).collect::<Vec<_>>());
    let error = disk.receive(&tar, &gzip(&tar), false).await.0.unwrap_err();
    assert!(error.is_disk_full(), "{error}");
}

#[boxed]
impl LayerSource for ImageStore {
    async fn layer(&self, id: &DiffId) -> io::Result<ByteStream> {
        self.send_layer(id.clone()).await.map_err(io::Error::other)
    }

    fn is_shunned(&self) -> bool {
        false
    }
}

/// Imports an image on `origin`, and fetches it from there.
async fn fetch(origin: &Fixture, to: &Fixture, name: &str) -> ImageId {
    let id = origin.import(name, &[(name, "text")], &[]).await;
    to.store.receive(&id, origin.store.documents(&id).unwrap(), &origin.store).await.unwrap()
}

#[tokio::test]
async fn only_images_that_no_user_made_their_own_can_be_evicted() {
    let (origin, here) = (Fixture::new().await, Fixture::new().await);
    let imported = here.import("imported", &[("a", "1")], &[]).await;
    let fetched = fetch(&origin, &here, "fetched").await;
    let tagged = fetch(&origin, &here, "tagged").await;
    here.store.tag(tagged.as_str(), "mine").await.unwrap();
    let built = fetch(&origin, &here, "built").await;
    here.store.add_built(here.store.raw_config(&built).unwrap(), &[]).await.unwrap();

    let store = here.reopen().await;
    assert_eq!(Vec::from_iter(store.replaceable().keys()), [&fetched]);
    for own in [&imported, &tagged, &built] {
        assert!(!store.evict(own).await.unwrap());
    }
    store.hold("container", &fetched).unwrap();
    assert!(!store.evict(&fetched).await.unwrap());
    store.release("container");
    assert!(store.evict(&fetched).await.unwrap());
    assert_eq!(here.on_disk(), (3, 3, 0));
}

#[tokio::test]
async fn images_that_an_earlier_release_fetched_can_be_evicted() {
    let (origin, here) = (Fixture::new().await, Fixture::new().await);
    let id = fetch(&origin, &here, "app").await;
    forget_times(&here.dir.path().join("images/state.json"), &id);
    let demands = BTreeMap::from([(id.clone(), Demand::Unused)]);
    assert_eq!(here.reopen().await.choose_evictions(1, &demands), [id]);
}

fn forget_times(state: &Path, id: &ImageId) {
    let mut saved: serde_json::Value = serde_json::from_slice(&std::fs::read(state).unwrap()).unwrap();
    saved["images"][id.as_str()] = serde_json::json!({ "received": true });
    std::fs::write(state, saved.to_string()).unwrap();
}
