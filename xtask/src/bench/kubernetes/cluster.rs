//! Starts a one-node Kubernetes API for a benchmark, served by skep or by Kubernetes itself, and runs `kubectl` on that
//! node.

use std::fs::File;
use std::io::{BufRead, BufReader, Seek, SeekFrom};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::bench::lab::Lab;
use crate::bench::programs;
use crate::bench::services::{IMAGE, ImageTar, SKEP_PROCESSES, memory_mib};

const LAB: &str = "kube";
const PEER_SCRIPT: &str = include_str!("../../../../scripts/kubernetes/node.sh");
const PEER_PROGRAMS: &str = "etcd kube-apiserver kube-controller-manager kube-scheduler kubelet containerd ctr runc";
const PEER_PROCESSES: &str = "^(etcd|kube-|kubelet|containerd|[^ ]*/containerd-shim)";
/// One watch stays open, because the start of a `kubectl wait` would be much of a pod's time.
const WATCH: &str = ": >watch.json; setsid kubectl get </dev/null >>watch.json 2>&1 \
                     --raw '/apis/apps/v1/deployments?watch=true&resourceVersion=0&timeoutSeconds=3600' &";
/// Kubernetes creates 20 pods a second, so thousands take minutes.
const TIMEOUT: Duration = Duration::from_secs(900);

pub(super) struct Cluster<'a> {
    // Dropped first, because the peer's files are in the folder.
    lab: Lab<'a>,
    folder: TempDir,
    search_path: String,
    /// The pattern of the command lines that count for memory.
    processes: &'static str,
}

/// `PATH`, behind the folders into which `./test` installs Kubernetes' programs.
fn search_path() -> anyhow::Result<String> {
    let target = cargo_metadata::MetadataCommand::new().no_deps().exec()?.target_directory;
    Ok(format!("{target}/kubernetes/bin:{target}/kube-peer/bin:{}", std::env::var("PATH")?))
}

pub(super) fn missing_peer_programs() -> anyhow::Result<Vec<&'static str>> {
    let path = search_path()?;
    Ok(PEER_PROGRAMS.split(' ').filter(|program| !programs::is_in(&path, program)).collect())
}

impl<'a> Cluster<'a> {
    pub(super) fn of_skep(skep: &'a Path, tar: &ImageTar) -> anyhow::Result<Self> {
        let cluster = Self::on(Lab::up(skep, LAB, None, 1, 0)?, tar, SKEP_PROCESSES)?;
        cluster.run("skep settings set kubernetes.enabled=true; skep kubeconfig --name bench >kubeconfig")?;
        cluster.run("timeout 60 sh -c 'until kubectl get --raw /readyz; do sleep 0.2; done'")?;
        cluster.run(WATCH)?;
        Ok(cluster)
    }

    /// The host's own daemon only converts the image, and is idle afterwards.
    pub(super) fn of_peer(skep: &'a Path, tar: &ImageTar) -> anyhow::Result<Self> {
        let lab = Lab::with_flags(skep, LAB, &["--managers", "1", "--workers", "0", "--no-swarm"])?;
        let cluster = Self::on(lab, tar, PEER_PROCESSES)?;
        std::fs::write(cluster.folder.path().join("peer.sh"), PEER_SCRIPT)?;
        cluster.run(&format!("IMAGE={IMAGE} CGROUP=/skep-lab/{LAB}/node1 unshare --mount sh -e peer.sh"))?;
        cluster.run(WATCH)?;
        Ok(cluster)
    }

    fn on(lab: Lab<'a>, tar: &ImageTar, processes: &'static str) -> anyhow::Result<Self> {
        let cluster = Self { lab, folder: tempfile::tempdir_in("/var/tmp")?, search_path: search_path()?, processes };
        std::os::unix::fs::symlink(std::path::absolute(cluster.lab.skep)?, cluster.folder.path().join("skep"))?;
        cluster.run("command -v kubectl").context("kubectl is not installed: ./test installs it")?;
        // With this command the image also serves as the peer's pause container.
        cluster.run(&format!(r#"docker import -c 'CMD ["/bin/sleep", "100000"]' '{}' {IMAGE}"#, tar.0.display()))?;
        Ok(cluster)
    }

    pub(super) fn run(&self, script: &str) -> anyhow::Result<()> {
        let environment = r#"HOME="$PWD" KUBECONFIG="$PWD/kubeconfig" NO_PROXY='*'"#;
        self.lab
            .shell(self.folder.path(), &format!("export {environment} PATH=\"$PWD:{}\"\n{script}", self.search_path))
    }

    pub(super) fn seconds(&self, script: &str) -> anyhow::Result<f64> {
        let begun = Instant::now();
        self.run(script)?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Applies a new Deployment, and returns the seconds until a field of its status has this count.
    pub(super) fn apply_until(&self, deployment: Value, field: &str, count: u64) -> anyhow::Result<f64> {
        let name = deployment["metadata"]["name"].clone();
        self.write_manifest(&[deployment])?;
        let mut watch = BufReader::new(File::open(self.folder.path().join("watch.json"))?);
        watch.seek(SeekFrom::End(0))?;
        let begun = Instant::now();
        self.run("kubectl apply -f manifest.json")?;
        loop {
            let mut line = String::new();
            while !line.ends_with('\n') {
                ensure!(begun.elapsed() < TIMEOUT, "status.{field} of the Deployment {name} did not reach {count}");
                if watch.read_line(&mut line)? == 0 {
                    std::thread::sleep(Duration::from_millis(5));
                }
            }
            let event: Value = serde_json::from_str(&line).with_context(|| format!("the watch failed: {line}"))?;
            ensure!(event["type"] != "ERROR", "the watch failed: {line}");
            if event["object"]["metadata"]["name"] == name && event["object"]["status"][field] == count {
                return Ok(begun.elapsed().as_secs_f64());
            }
        }
    }

    /// Writes the file `manifest.json` for the next script.
    pub(super) fn write_manifest(&self, objects: &[Value]) -> anyhow::Result<()> {
        let text = String::from_iter(objects.iter().map(|object| format!("{object}\n")));
        Ok(std::fs::write(self.folder.path().join("manifest.json"), text)?)
    }

    pub(super) fn memory_mib(&self) -> anyhow::Result<f64> {
        memory_mib(&self.lab, self.processes)
    }
}
