//! Times a deploy from a laptop until the new version answers. The link has 20 Mbit/s and 30 ms of latency. One line of
//! a large build context has changed since the previous deploy.

use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::Figures;
use super::far_link;
use super::lab::Lab;
use super::services::{IMAGE, ImageTar, give_image};

const FILES: usize = 5000;
const FILE_BYTES: u64 = 20_000;
const BYTES_PER_SECOND: f64 = 2_500_000.0;
const CHANGES: usize = 3;
const PROJECT: &str = "
name: uplink
services:
  web: {build: ., command: /bin/busybox httpd -f -h /app, stop_signal: SIGKILL, ports: ['8080:80']}";

fn make_project(folder: &Path) -> anyhow::Result<()> {
    std::fs::write(folder.join("compose.yaml"), PROJECT)?;
    std::fs::write(folder.join("Dockerfile"), format!("FROM {IMAGE}\nCOPY . /app\n"))?;
    let mut random = std::fs::File::open("/dev/urandom")?;
    for number in 0..FILES {
        let module = folder.join(format!("module{}", number / 50));
        std::fs::create_dir_all(&module)?;
        std::io::copy(
            &mut random.by_ref().take(FILE_BYTES),
            &mut std::fs::File::create(module.join(format!("file{number}")))?,
        )?;
    }
    Ok(())
}

/// `peer` has dockerd and Compose.
pub(super) fn measure(
    skep: &Path,
    peer: Option<(&str, &Path)>,
    tar: &ImageTar,
    out: &mut Figures,
) -> anyhow::Result<()> {
    let mut flags = Vec::from_iter(peer.into_iter().flat_map(|(daemon, _)| ["--daemon", daemon]));
    flags.extend(["--workers", "0", "--", "--host=tcp://0.0.0.0:2375", "--tls=false"]);
    let lab = Lab::with_flags(skep, "uplink", &flags)?;
    give_image(&lab, tar)?;
    let folder = tempfile::tempdir()?;
    make_project(folder.path())?;

    let address = &lab.hosts[0].address;
    let sent = Arc::new(AtomicUsize::new(0));
    let (counter, free_at) = (sent.clone(), Arc::new(Mutex::new(Instant::now())));
    let link = far_link::to(format!("{address}:2375").parse()?, move |chunk| {
        counter.fetch_add(chunk.len(), Ordering::Relaxed);
        let Ok(mut free_at) = free_at.lock() else { return };
        *free_at = Instant::now().max(*free_at) + Duration::from_secs_f64(chunk.len() as f64 / BYTES_PER_SECOND);
        std::thread::sleep(free_at.saturating_duration_since(Instant::now()));
    })?;
    let (program, line) = peer.map_or((skep, "deploy --monitor 0s"), |(_, compose)| (compose, "up --build --wait"));
    for version in 0..=CHANGES {
        std::fs::write(folder.path().join("index.html"), version.to_string())?;
        lab.run_on(0, "sync")?;
        let mut deploy = Command::new(program);
        deploy
            .args(line.split(' '))
            .current_dir(&folder)
            .env("DOCKER_HOST", format!("tcp://{link}"))
            .env("NO_PROXY", "*");
        let began = Instant::now();
        let output = deploy.stdin(Stdio::null()).output()?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        let page = Command::new("curl")
            .args(["-s", "--noproxy", "*", "--retry", "5", "--retry-all-errors", &format!("{address}:8080")])
            .output()?;
        ensure!(page.stdout == version.to_string().as_bytes(), "after `{line}` the new version does not answer");
        let kind = if version == 0 { "first" } else { "changed" };
        out.entry(format!("uplink_{kind}_s")).or_default().push(began.elapsed().as_secs_f64());
        out.entry(format!("uplink_{kind}_sent_mb")).or_default().push(sent.swap(0, Ordering::Relaxed) as f64 / 1e6);
    }
    Ok(())
}
