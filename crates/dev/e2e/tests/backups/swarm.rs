//! The fixture of the backup tests: a test cluster with a place to store backups, and helpers that query the backups.

use std::ops::{Deref, DerefMut};

use serde_json::Value;
use skep_e2e::shell::Shell;
use skep_e2e::{LATER, Lab, eventually};

pub(crate) struct Swarm(Shell);

impl Deref for Swarm {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.0
    }
}

impl DerefMut for Swarm {
    fn deref_mut(&mut self) -> &mut Shell {
        &mut self.0
    }
}

impl Swarm {
    /// Gives the hosts busybox, and makes the empty folder `$PWD/target`, which all hosts see. `None` on dockerd.
    pub(crate) fn of(lab: Lab) -> Option<Self> {
        let swarm = Self(Shell::of(lab)?);
        swarm.lab.give_busybox();
        swarm.sh("mkdir target").ok();
        Some(swarm)
    }

    /// Sets the target, and writes its new recovery key to the file `key`. It has a schedule only if `arguments` name
    /// one, so that no backup comes by the time of day. Nor does a first backup come by itself, since the target is
    /// set twice, and only a new one gets that.
    #[track_caller]
    pub(crate) fn set_target(&self, arguments: &str) {
        let set = "skep backup-target set";
        let script = match arguments.split_once(" --schedule") {
            None => format!("{set} {arguments} --schedule off >key"),
            Some((place, _)) => format!(
                "{set} {place} --schedule off >key; skep backup target rm --yes; {set} {arguments} --recovery-key-file key"
            ),
        };
        self.sh(&script).ok();
    }

    /// Makes the empty `$PWD/target` a place whose backups count as protection.
    #[track_caller]
    pub(crate) fn put_target_on_other_disk(&self) {
        self.sh("rmdir target; mkdir $OTHER_DISK/target; ln -s $OTHER_DISK/target target").ok();
    }

    /// Creates a service with `volume` at `/data`, and waits until it runs. `rest` has further flags, the image and the
    /// command.
    #[track_caller]
    pub(crate) fn create(&self, name: &str, volume: &str, rest: &str) {
        let flags = format!("--name {name} --stop-grace-period 100ms --mount src={volume},dst=/data");
        self.sh(&format!("docker service create --detach --no-resolve-image {flags} {rest}")).ok();
        self.lab.await_running(name, 1);
    }

    /// Id of the running container of a service on a host.
    #[track_caller]
    pub(crate) fn container(&self, host: usize, service: &str) -> String {
        let line = format!("ps --quiet --no-trunc --filter label=com.docker.swarm.service.name={service}");
        self.lab.docker(host, &line).ok()
    }

    /// Ids of a volume's snapshots, oldest first.
    #[track_caller]
    pub(crate) fn snapshots(&self, volume: &str) -> Vec<String> {
        self.sh(&format!("skep volume snapshots --quiet {volume}")).ok().lines().map(str::to_owned).collect()
    }

    #[track_caller]
    pub(crate) fn inspect(&self, volume: &str) -> Value {
        let row = self.sh(&format!("skep volume inspect --format '{{{{json .}}}}' {volume}")).ok();
        serde_json::from_str(&row).expect("JSON")
    }

    /// Waits until every run has ended, also the upkeep that follows a backup of the swarm's state.
    #[track_caller]
    pub(crate) fn await_idle(&self) {
        eventually(LATER, "all runs have ended", || {
            let (_, runs) = self.lab.api("GET", "/skep/backup-runs", &Value::Null);
            runs.as_array().is_some_and(|runs| runs.iter().all(|run| run["EndedAt"] != ""))
        });
    }

    /// Waits until the record of a volume's backups is as wanted, and nothing works on the target.
    #[track_caller]
    pub(crate) fn await_record(&self, volume: &str, what: &str, is_wanted: impl Fn(&Value) -> bool) {
        let mut last = Value::Null;
        eventually(LATER, what, || {
            let row = self.inspect(volume);
            if row["Backup"] != last {
                last = row["Backup"].clone();
                eprintln!("waiting for {what}: {last}");
            }
            is_wanted(&last)
        });
        self.await_idle();
    }

    #[track_caller]
    pub(crate) fn await_upkeep(&self, volume: &str) {
        self.await_record(volume, "a test restore", |record| {
            record["TriedAt"].as_str().is_some_and(|at| !at.is_empty())
        });
    }

    /// Waits until `skep backup status` has a row with this name, protection and schedule.
    #[track_caller]
    pub(crate) fn await_status(&self, row: &str) {
        self.soon("skep backup status --format '[{{.Name}} {{.Protection}} {{.Schedule}}]'", &format!("[{row}]"));
    }

    /// Runs restic on a volume's repository, with nothing of skep but the password. `target` ends with its URL.
    #[track_caller]
    pub(crate) fn restic(&self, target: &str, volume: &str, arguments: &str) -> String {
        let password = format!("RESTIC_PASSWORD=$(skep backup-target password {volume} --recovery-key-file key)");
        self.sh(&format!("{password} no_proxy='*' restic --no-cache {target}/{volume} {arguments}")).ok()
    }
}
