//! Tests of the cache in a temporary folder: what it keeps over restarts and reboots, and what a prune removes.

use std::time::Duration;

use skep_image::ImageStoreConfig;
use tempfile::TempDir;

use super::*;

/// Opens the cache as a daemon does during the boot with this id.
async fn open(folder: &TempDir, boot: &str) -> Arc<Cache> {
    let config = ImageStoreConfig { boot: boot.to_owned(), ..ImageStoreConfig::new(folder.path(), Arc::new(|_| {})) };
    Arc::new(Cache::open(folder.path().join("build"), ImageStore::open(config).await.unwrap()))
}

/// Uses a directory of the cache, and gives a new one 64 KiB of data.
fn use_directory(cache: &Cache, id: &str, kind: &str) {
    let slot = cache.slot(id);
    let fill = || Ok(fs::write(slot.data().join("file"), [1; 64 << 10])?);
    cache.keep_directory(&slot, kind, &format!("about {id}"), &fill).unwrap();
}

/// Stores the result of a step under each of the keys.
fn keep_step(cache: &Cache, folder: &TempDir, keys: &[&str]) -> Record {
    let upper = folder.path().join("upper");
    fs::create_dir(&upper).unwrap();
    fs::write(upper.join("file"), keys[0]).unwrap();
    let lease = cache.images.adopt_layer(&upper).unwrap();
    let record =
        Record { key: keys[0].to_owned(), layer: lease.layers()[0].clone(), created: now(), is_private: false };
    for key in keys {
        cache.keep_record(&cache.slot(key), "RUN make", &record).unwrap();
    }
    record
}

fn ids(rows: Vec<Usage>) -> Vec<String> {
    rows.into_iter().map(|row| row.id).collect()
}

#[tokio::test]
async fn a_step_is_found_by_both_keys_after_a_restart_and_listed_once() {
    let folder = TempDir::new().unwrap();
    let record = keep_step(&*open(&folder, "boot").await, &folder, &["content", "quick"]);
    let cache = open(&folder, "boot").await;
    assert_eq!([cache.record("content"), cache.record("quick")], [Some(record.clone()), Some(record)]);
    assert_eq!(cache.record("other"), None);
    assert_eq!(ids(cache.usage()), ["content"]);
}

#[tokio::test]
async fn a_layer_stays_exactly_as_long_as_an_entry_names_it() {
    let folder = TempDir::new().unwrap();
    let cache = open(&folder, "boot").await;
    let record = keep_step(&cache, &folder, &["content", "quick"]);
    cache.clone().prune(Prune { filters: vec!["id==other".to_owned()], ..Prune::default() }).await.unwrap();
    assert!(cache.images.layer_bytes(&record.layer).is_some());
    assert_eq!(ids(cache.clone().prune(Prune::default()).await.unwrap()), ["content"]);
    assert_eq!((cache.record("quick"), cache.images.layer_bytes(&record.layer)), (None, None));
}

#[tokio::test]
async fn a_step_whose_layer_is_lost_is_dropped_and_so_is_an_unreadable_entry() {
    let folder = TempDir::new().unwrap();
    let cache = open(&folder, "boot").await;
    keep_step(&cache, &folder, &["step"]);
    cache.images.unpin_others(&Default::default());
    cache.images.sweep().await.unwrap();
    use_directory(&cache, "broken", CONTEXT);
    fs::write(folder.path().join("build/broken/entry.json"), "{").unwrap();
    assert_eq!(ids(open(&folder, "boot").await.usage()), [""; 0]);
    assert!(!folder.path().join("build/broken").exists());
}

#[tokio::test]
async fn a_reboot_drops_the_directories_that_may_not_have_reached_the_disk() {
    let folder = TempDir::new().unwrap();
    let cache = open(&folder, "first boot").await;
    use_directory(&cache, "synced", MOUNT);
    use_directory(&cache, "used-again", MOUNT);
    cache.clone().sync_mounts().await;
    use_directory(&cache, "used-again", MOUNT);
    use_directory(&cache, "context", CONTEXT);
    assert_eq!(ids(open(&folder, "first boot").await.usage()), ["synced", "used-again", "context"]);
    assert_eq!(ids(open(&folder, "second boot").await.usage()), ["synced"]);
}

#[tokio::test]
async fn a_directory_is_filled_only_at_its_first_use() {
    let folder = TempDir::new().unwrap();
    let cache = open(&folder, "boot").await;
    use_directory(&cache, "mount", MOUNT);
    let file = cache.slot("mount").data().join("file");
    fs::write(&file, "written by a step").unwrap();
    use_directory(&cache, "mount", MOUNT);
    assert_eq!(fs::read_to_string(file).unwrap(), "written by a step");
    assert_eq!(cache.usage()[0].uses, 2);
}

#[tokio::test]
async fn a_prune_to_a_size_removes_the_least_recently_used_entries_that_no_build_holds() {
    let folder = TempDir::new().unwrap();
    let cache = open(&folder, "boot").await;
    for id in ["used-again", "held", "old", "newer", "used-again"] {
        use_directory(&cache, id, CONTEXT);
    }
    let _held = cache.slot("held");
    let entry_bytes = cache.usage()[0].bytes;
    let prune = async |prune| ids(cache.clone().prune(prune).await.unwrap());
    assert_eq!(prune(Prune { max_bytes: 4 * entry_bytes, ..Prune::default() }).await, [""; 0]);
    assert_eq!(prune(Prune { max_bytes: 3 * entry_bytes, ..Prune::default() }).await, ["old"]);
    let impossible_but_for_the_reserve =
        Prune { min_free_bytes: u64::MAX, reserved_bytes: 2 * entry_bytes, ..Prune::default() };
    assert_eq!(prune(impossible_but_for_the_reserve).await, ["newer"]);
    assert_eq!(prune(Prune::default()).await, ["used-again"]);
    assert_eq!(ids(cache.usage()), ["held"]);
}

#[tokio::test]
async fn an_entry_is_selected_if_all_filters_match() {
    let folder = TempDir::new().unwrap();
    let cache = open(&folder, "boot").await;
    use_directory(&cache, "npm", MOUNT);
    let row = cache.usage().remove(0);
    let select = |filters: &str| Prune { filters: filters.split(',').map(str::to_owned).collect(), ..Prune::default() };
    for filters in ["type==exec.cachemount", "description~=\"npm\",id!=apt", "private", "inuse==false"] {
        assert!(select(filters).matches(&row).unwrap(), "{filters}");
    }
    for filters in ["type==regular", "id!=npm", "shared", "id==apt,description~=npm", "description==npm"] {
        assert!(!select(filters).matches(&row).unwrap(), "{filters}");
    }
    assert!(!Prune { unused_for: Duration::from_hours(1), ..Prune::default() }.matches(&row).unwrap());
    assert_eq!(select("size==1").matches(&row).unwrap_err().message, "invalid filter 'size'");
}
