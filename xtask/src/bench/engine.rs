//! Benchmarks the container engine of one host: times commands of the stock docker CLI from start to end.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, bail, ensure};

use super::lab::Lab;
use super::{Figures, ImageTar, Size};

/// Twenty files of 50 MB, of which zstd and gzip save about a quarter; all in one file; and 50,000 small ones.
/// `$0` is the percentage of that size.
const FILES: &str = "mkdir parts small
    for i in $(seq 20); do head -c $((375000 * $0)) /dev/urandom | base64 -w0 >parts/$i; done
    cat parts/* >large; tar -cf parts.tar parts
    head -c $((50000 * $0)) large | split -b 100 -a 4 - small/";

const LAYERED_IMAGE: &str = "docker rm -f box; docker rmi flat; test ! -e image.tar || exit 0
    docker tag busybox localhost:5000/layers
    for i in $(seq 20); do
        docker create --name step localhost:5000/layers true; docker cp parts/$i step:/
        docker commit step localhost:5000/layers; docker rm step
    done
    docker save -o image.tar localhost:5000/layers; docker rmi localhost:5000/layers; docker image prune -f";

/// The registry ends with the lab's host.
const REGISTRY: &str = r#"
    echo "{version: 0.1, http: {addr: 'localhost:5000'}, storage: {filesystem: {rootdirectory: $PWD/blobs}}}" >registry
    setsid docker-registry serve registry >/dev/null 2>&1 &
    curl -s --noproxy '*' --retry 9 --retry-connrefused localhost:5000/v2/
    test -e blobs || docker push localhost:5000/layers
    docker rmi localhost:5000/layers"#;

/// Name of the figure, a script that prepares it, and the script that is timed.
const STEPS: [(&str, &str, &str); 12] = [
    (
        "20_runs_in_turn",
        "docker import busybox.tar busybox; docker run -d --name box busybox sleep 9999",
        "for i in $(seq 20); do docker run --rm busybox true; done",
    ),
    ("20_runs_at_once", "", "seq 20 | xargs -P20 -I. docker run --rm busybox true"),
    ("20_execs", "", "for i in $(seq 20); do docker exec box true; done"),
    (
        "log_1gb_written",
        "",
        // By default skep would keep only the last 100 MB, and so have less to read than the peer.
        "docker run -d --name log --log-opt max-size=10g busybox sh -c 'yes $(seq 70) | head -c $0' $(stat -c %s large)
        docker wait log",
    ),
    ("log_1gb_read", "", "docker logs log"),
    ("cp_1gb_in", "docker rm log", "docker cp large box:/"),
    ("cp_1gb_out", "", "docker cp box:/large -"),
    ("cp_50000_files_in", "", "docker cp small box:/"),
    ("cp_50000_files_out", "", "docker cp box:/small -"),
    ("import_1gb", "", "docker import parts.tar flat"),
    ("load_1gb_20_layers", LAYERED_IMAGE, "docker load -i image.tar"),
    ("pull_1gb_20_layers", REGISTRY, "docker pull localhost:5000/layers"),
];

pub(super) fn files(busybox: &ImageTar, size: Size) -> anyhow::Result<tempfile::TempDir> {
    let folder = tempfile::tempdir_in("/var/tmp")?;
    std::fs::copy(&busybox.0, folder.path().join("busybox.tar"))?;
    let percent = size.of(100).to_string();
    let made = Command::new("sh").args(["-ec", FILES, &percent]).current_dir(&folder).status()?;
    ensure!(made.success(), "cannot make the files");
    Ok(folder)
}

pub(super) fn measure(skep: &Path, daemon: Option<&str>, files: &Path, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "engine", daemon, 1, 0)?;
    lab.time(files, "cli", &STEPS, out)
}

/// Containers inside the engine, without API or swarm: `skep bench-engine` prints milliseconds.
pub(super) fn inside(skep: &Path, tar: &ImageTar, figures: &mut Figures) -> anyhow::Result<()> {
    let output = Command::new(skep)
        .args(["bench-engine", "--rounds", "50", "--image-tar"])
        .arg(&tar.0)
        .output()
        .context("skep bench-engine")?;
    if !output.status.success() {
        bail!("skep bench-engine: {}", String::from_utf8_lossy(&output.stderr));
    }
    for line in String::from_utf8(output.stdout)?.lines() {
        if let Some((name, value)) = line.split_once(' ') {
            figures.entry(name.to_owned()).or_default().push(value.trim().parse()?);
        }
    }
    Ok(())
}
