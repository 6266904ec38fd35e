//! Tests of layers that a power failure has damaged, including layers that an older version of skep wrote.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::*;

const CONTENT: &str = "the content of the file";

/// A store with the image `app`, and the directory of its only layer.
async fn with_image() -> (Fixture, PathBuf) {
    let fixture = Fixture::new().await;
    let id = fixture.import("app", &[("twice", "replaced"), ("file", CONTENT), ("twice", "last")], &[]).await;
    let layer = fixture.store.rootfs_layers(&id).unwrap()[0].parent().unwrap().to_owned();
    (fixture, layer)
}

async fn after_reboot(fixture: &Fixture) -> ImageStore {
    let config = ImageStoreConfig::new(fixture.dir.path(), no_events());
    ImageStore::open(ImageStoreConfig { boot: "next".to_owned(), ..config }).await.unwrap()
}

fn as_of_earlier_release(layer: &Path) {
    let path = layer.join("layer.json");
    let mut description: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    description.as_object_mut().unwrap().remove("boot").unwrap();
    fs::write(path, description.to_string()).unwrap();
}

fn cut_in_half(path: &Path) {
    let bytes = fs::read(path).unwrap();
    fs::write(path, &bytes[..bytes.len() / 2]).unwrap();
}

fn content(layer: &Path) -> String {
    fs::read_to_string(layer.join("diff/file")).unwrap_or_default()
}

async fn until(what: &str, done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !done() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn files_that_a_power_failure_damaged_are_unpacked_again_before_anything_uses_them() {
    let damages: [fn(&Path); 4] = [
        |file| fs::write(file, "").unwrap(),
        |file| fs::write(file, vec![0; CONTENT.len()]).unwrap(),
        |file| fs::remove_file(file).unwrap(),
        |file| fs::remove_dir_all(file.parent().unwrap()).unwrap(),
    ];
    for damage in damages {
        let (fixture, layer) = with_image().await;
        damage(&layer.join("diff/file"));
        after_reboot(&fixture).await.resolve("app").unwrap();
        assert_eq!(content(&layer), CONTENT);
        assert_eq!(fixture.on_disk(), (1, 1, 0));
    }
}

#[tokio::test]
async fn a_whole_layer_keeps_its_files_and_a_marked_one_is_not_read_at_a_start() {
    let (fixture, layer) = with_image().await;
    fs::write(layer.join("diff/witness"), "").unwrap();
    let store = after_reboot(&fixture).await;
    assert!(layer.join("diff/witness").exists());
    store.inner.layers.mark_synced().unwrap();
    cut_in_half(&layer.join("blob"));
    after_reboot(&fixture).await.resolve("app").unwrap();
}

#[tokio::test]
async fn an_image_whose_blob_is_cut_short_is_absent_after_a_reboot() {
    let (fixture, layer) = with_image().await;
    cut_in_half(&layer.join("blob"));
    assert!(matches!(after_reboot(&fixture).await.resolve("app"), Err(ImageError::NoSuchImage(_))));
    assert_eq!(fixture.on_disk(), (0, 0, 0));
}

#[tokio::test]
async fn layers_of_an_earlier_release_are_mended_or_dropped_in_the_background() {
    let (fixture, layer) = with_image().await;
    as_of_earlier_release(&layer);
    cut_in_half(&layer.join("diff/file"));
    let store = fixture.reopen().await;
    until("the file is whole again", || content(&layer) == CONTENT).await;
    store.resolve("app").unwrap();

    cut_in_half(&layer.join("blob"));
    let store = fixture.reopen().await;
    until("the image is dropped", || store.resolve("app").is_err()).await;
    assert!(!layer.exists());
}

#[tokio::test]
async fn a_container_keeps_the_files_of_a_dropped_image_until_the_next_boot() {
    let (fixture, lower) = with_image().await;
    let upper_dir = fixture.dir.path().join("upper");
    fs::create_dir(&upper_dir).unwrap();
    fs::write(upper_dir.join("top"), "top").unwrap();
    let options = CommitOptions { parent: fixture.store.resolve("app").ok(), upper_dir, ..CommitOptions::default() };
    let id = fixture.store.commit(options).await.unwrap();
    let top = fixture.store.rootfs_layers(&id).unwrap().remove(0);
    as_of_earlier_release(&lower);
    fs::write(lower.join("blob"), "").unwrap();
    for _ in 0..2 {
        let store = fixture.reopen().await;
        assert!(store.resolve("app").is_err() && store.resolve(id.as_str()).is_err());
        assert!(store.hold("running", &id).unwrap_err().to_string().contains("pull, load or build its image again"));
        store.sweep().await.unwrap();
        assert!(top.join("top").exists());
        assert_eq!(content(&fixture.dir.path().join("layers/damaged/1")), CONTENT);
    }
    after_reboot(&fixture).await.sweep().await.unwrap();
    assert_eq!(fixture.on_disk(), (0, 0, 0));
}

#[tokio::test]
async fn loading_an_image_again_mends_it_and_keeps_its_other_names() {
    let (fixture, layer) = with_image().await;
    let archive = collect(fixture.store.save(&["app".to_owned()]).await.unwrap()).await;
    fixture.store.tag("app", "other").await.unwrap();
    for emptied in [&["diff/file"][..], &["diff/file", "blob"]] {
        fixture.store.inner.layers.mark_synced().unwrap();
        emptied.iter().for_each(|name| fs::write(layer.join(name), "").unwrap());
        fixture.store.load(body(archive.clone()), Vec::new(), ProgressSender::silent()).await.unwrap();
        assert_eq!(content(&layer), CONTENT);
        assert!(!layer.join("synced").exists(), "the new files are not on disk yet");
        fixture.store.resolve("other").unwrap();
    }
}
