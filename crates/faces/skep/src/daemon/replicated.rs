//! The extra steps of the daemon's shutdown on a host with replicated volumes (ADR 0054). DRBD may have suspended the
//! I/O of such a volume, and only a running daemon can resume that I/O.

use std::time::Duration;

use skep_drbd::Replicas;
use skep_engine::Engine;
use skep_engine::volume::VolumeStore;
use skep_model::error::sentence;
use tokio::task::JoinSet;

/// With the waits for a thaw and for the guard, this is less than the 90 s after which systemd kills the daemon.
const LONGEST_STOP: Duration = Duration::from_secs(40);
pub(super) const LONGEST_UNMOUNT: Duration = Duration::from_secs(30);

/// Lets the node end the freezes that are under way, if it can.
pub(super) async fn await_thaws(store: &VolumeStore) {
    let mut waits = JoinSet::new();
    for (name, _) in store.device_offers() {
        let store = store.clone();
        waits.spawn(async move { store.await_usable(&name).await });
    }
    waits.join_all().await;
}

/// Makes way for the next daemon if this one's stop hangs, as it does when a thread waits for a frozen device.
pub(super) fn limit_stop(store: &VolumeStore) {
    if store.devices().unwrap_or_default().is_empty() {
        return;
    }
    let give_up = || {
        std::thread::sleep(LONGEST_STOP);
        tracing::error!("the daemon did not stop in time, probably because a replicated volume is frozen; exiting");
        std::process::exit(1);
    };
    if let Err(error) = std::thread::Builder::new().name("limit-stop".to_owned()).spawn(give_up) {
        tracing::warn!(%error, "cannot limit the time of the daemon's stop");
    }
}

/// Unmounts the devices while the host still has its network. Later their last writes would freeze.
pub(super) async fn unmount_all(store: &VolumeStore) {
    let mut unmounts = JoinSet::new();
    for key in store.devices().unwrap_or_default() {
        let store = store.clone();
        unmounts.spawn(skep_os::in_background("unmount-device", move || {
            if let Err(error) = store.unmount_device(&key) {
                tracing::warn!(error = sentence(&error), "cannot unmount a replicated volume");
            }
        }));
    }
    if tokio::time::timeout(LONGEST_UNMOUNT, unmounts.join_all()).await.is_err() {
        tracing::warn!("a replicated volume was not unmounted in time, probably because it is frozen");
    }
}

/// Takes all devices out of the kernel, after the containers were stopped. The copies' files stay.
pub(super) async fn tear_down(engine: &Engine) -> anyhow::Result<()> {
    let store = engine.volumes().clone();
    // A container that could not stop must not see its frozen writes complete.
    for (name, key) in store.device_offers() {
        engine.kill_users_of_device(&name, &key).await?;
    }
    let replicas = Replicas::new(&engine.config().data_root, &engine.config().exec_root);
    let runtime = tokio::runtime::Handle::current();
    Ok(skep_os::blocking(move || replicas.tear_down(|| runtime.block_on(unmount_all(&store)))).await?)
}

/// Tells whoever removes skep where the data of replicated volumes is, since their usual folders are empty.
pub(super) fn print_places(replicas: &Replicas) {
    for (note, file) in replicas.data_files().unwrap_or_default() {
        let role = if note.was_home { "data" } else { "second copy, which may lack writes," };
        println!(
            "The replicated volume {} has its {role} in {}. Read it with `mount -o loop,ro,noload`.",
            note.name,
            file.display()
        );
    }
}
