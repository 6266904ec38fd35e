//! Tests of containers that create their own cgroups, such as systemd and Docker in Docker.

use skep_engine::container::*;
use skep_model::containers::container::HealthConfig;

use crate::host::until;
use crate::v2::V2;

/// How Docker in Docker starts. Once it has enabled controllers for child groups, the container's own group may not
/// contain processes.
const OPENING: &str = "cd /sys/fs/cgroup; mkdir -p init/deep; echo $$ > init/cgroup.procs; \
                       for c in $(cat cgroup.controllers); do echo +$c > cgroup.subtree_control; done; \
                       sleep 1000 & echo $! > init/deep/cgroup.procs; echo ready; wait";

#[test]
fn a_container_with_child_cgroups_can_be_managed() {
    V2::test(async |host| {
        let id = host
            .start(&["sh", "-c", OPENING], |config, host| {
                host.privileged = true;
                config.healthcheck = Some(HealthConfig {
                    test: vec!["CMD".into(), "true".into()],
                    interval: 50_000_000,
                    ..HealthConfig::default()
                });
            })
            .await;
        let record = || host.engine.inspect(&id).unwrap();
        let log = record().log_path.clone();
        until("ready", || std::fs::read_to_string(&log).unwrap_or_default().contains("ready")).await;

        let (code, said) = host.exec(&id, &["cat", "/proc/self/cgroup"], |_| {}).await;
        assert_eq!((code, said.lines().last()), (0, Some("0::/init")), "privileged, but not among the host's groups");
        until("healthy", || record().state.health.clone().is_some_and(|h| h.status == HealthStatus::Healthy)).await;
        let top = host.engine.top(&id, "").await.unwrap();
        assert!(top.processes.iter().any(|process| process[7] == "sleep 1000"), "{top:?}");
        host.engine.pause(&id).await.unwrap();
        host.engine.unpause(&id).await.unwrap();
        host.engine.remove(&id, RemoveOptions { force: true, volumes: false }).await.unwrap();
        let group = format!("/sys/fs/cgroup/{}/{id}", host.cgroup_parent());
        assert!(!std::path::Path::new(&group).exists());
    });
}

/// After a reboot, all containers with a restart policy start at once, and their parent group does not exist.
#[test]
fn concurrent_starts_create_the_parent_cgroup() {
    V2::test(async |host| {
        let parent = format!("/sys/fs/cgroup/{}", host.cgroup_parent());
        let mut ids = Vec::new();
        for _ in 0..6 {
            ids.push(host.create(&["sleep", "1000"], |_, _| {}).await);
        }
        std::fs::remove_dir(&parent).unwrap();
        let started = futures_util::future::join_all(ids.iter().map(|id| host.engine.start(id))).await;
        assert!(started.iter().all(Result::is_ok), "{started:?}");
        assert_eq!(std::fs::read_dir(&parent).unwrap().flatten().filter(|e| e.path().is_dir()).count(), ids.len());
    });
}
