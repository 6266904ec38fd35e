//! Tests of containers on a volume that is replicated between two nodes. A tmpfs stands in for the volume's DRBD
//! device.

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use skep_engine::container::ExecConfig;
use skep_model::data::volume::Marker;
use skep_model::{Labels, VolumeId};

use crate::host::{Host, until};

const KEY: &str = "copy-1";
const SOURCE: &str = "test-of-a-lost-copy";

async fn sleeper(host: &Host, bind: String) -> String {
    host.start(&["sleep", "1000"], |_, host| host.binds.push(bind)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_has_lost_is_freed_of_its_users_and_of_other_mount_namespaces() {
    let host = Host::new().await;
    let (engine, store) = (&host.engine, host.engine.volumes());
    let device = store.device_mount_point(KEY).unwrap();
    mount(SOURCE, &device, c"tmpfs", MountFlags::empty(), c"size=1m").unwrap();
    store.offer_device("db", KEY, &device, &Marker { id: VolumeId::from_bits(7), epoch: 1 }, Labels::new()).unwrap();
    let data = store.inspect("db").unwrap().mountpoint;
    let with_exec = sleeper(&host, "db:/data".to_owned()).await;
    let paused = sleeper(&host, "db:/data".to_owned()).await;
    let by_path = sleeper(&host, format!("{}:/data", data.display())).await;
    let monitor =
        sleeper(&host, format!("{}:/host:rprivate", engine.config().data_root.join("volumes").display())).await;
    let config = ExecConfig { cmd: vec!["sleep".to_owned(), "1000".to_owned()], ..ExecConfig::default() };
    engine.exec_start_detached(&engine.exec_create(&with_exec, config).await.unwrap()).await.unwrap();
    engine.pause(&paused).await.unwrap();

    engine.kill_users_of_device("db", KEY).await.unwrap();
    for id in [&with_exec, &paused, &by_path] {
        until("the end of a user", || engine.inspect(id).unwrap().state.exit_code == 137).await;
        assert!(engine.start(id).await.unwrap_err().to_string().contains("is closed on this node"));
    }

    let table = format!("/proc/{}/mountinfo", engine.inspect(&monitor).unwrap().state.pid);
    let monitors_mounts = || std::fs::read_to_string(&table).unwrap().matches(SOURCE).count();
    assert_eq!(monitors_mounts(), 2);
    store.withdraw_device("db", KEY).unwrap();
    unmount(&device, UnmountFlags::empty()).unwrap();
    store.remove_device_mount_point(KEY).unwrap();
    assert_eq!(monitors_mounts(), 0);
}
