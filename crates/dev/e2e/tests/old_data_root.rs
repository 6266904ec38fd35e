//! Tests that the current code can open a data root that an earlier release of skep has written.

use std::path::Path;
use std::process::Command;

use skep_e2e::compare::await_unchanged;
use skep_e2e::{LATER, Lab, eventually};

/// Path of the data root when `released/make` made it.
const MADE_AT: &str = "/var/lib/skep-lab/released/node1/data";

/// Starts a host after a power failure with this build.
#[test]
fn a_data_root_of_each_released_build_opens_whole() {
    let lab = Lab::hosts(1);
    if lab.is_dockerd() {
        return;
    }
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("released");
    for release in ["a661f51"] {
        lab.lab(&["kill", "node1"]).ok();
        let data = lab.data_root(1);
        std::fs::remove_dir_all(&data).expect("the old data root goes");
        std::fs::create_dir(&data).expect("a folder");
        let archive = folder.join(format!("{release}.tar.xz"));
        let unpacked = Command::new("tar").arg("-C").arg(&data).arg("-xJf").arg(archive).status().expect("tar runs");
        assert!(unpacked.success());
        let here = data.to_str().expect("a plain path");
        for container in std::fs::read_dir(data.join("containers")).expect("containers") {
            let config = container.expect("a folder").path().join("config.json");
            let text = std::fs::read_to_string(&config).expect("a container's record");
            std::fs::write(&config, text.replace(MADE_AT, here)).expect("the same with its new place");
        }
        lab.lab(&["start", "node1"]).ok();

        let said = std::fs::read_to_string(folder.join(format!("{release}.json"))).expect("what it said");
        let said = serde_json::from_str(&said.replace(MADE_AT, here)).expect("JSON");
        // Ignore properties of the host, which are not stored.
        await_unchanged(
            lab.socket(1),
            &said,
            &["Addr", "Resources", "EngineVersion", "IPAddress", "Version", "UpdatedAt"],
        );

        assert_eq!(std::fs::read_to_string(data.join("volumes/data/_data/file")).expect("a file"), "kept\n");
        assert_eq!(lab.docker(1, "logs writer").ok(), "said");
        // The stored state lists the dead tasks as running until the host has reported.
        let containers = || lab.docker(1, "ps -q --filter label=com.docker.swarm.service.name=web").ok();
        eventually(LATER, "two new containers", || containers().lines().count() == 2);
        lab.await_running("web", 2);
        let task = containers().lines().next().expect("two tasks").to_owned();
        let read = |file: &str| lab.docker(1, &format!("exec {task} /busybox cat {file}")).ok();
        assert_eq!((read("/etc/pass"), read("/etc/settings")), ("hidden".into(), "listen node1".into()));
    }
}
