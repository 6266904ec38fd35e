//! Times `docker build` with buildx from start to end, and the distribution of a built image to other nodes.

use std::path::Path;
use std::time::Instant;

use super::lab::Lab;
use super::{Figures, ImageTar, Size};

const ROUNDS: usize = 5;

/// Three contexts: three steps, ten steps, and 5,000 files of 110 MB in all.
const CONTEXTS: &str = r"mkdir small ten many; echo text >small/f
    printf 'FROM busybox\nWORKDIR /w\nCOPY . .\nRUN true\n' | tee many/Dockerfile >small/Dockerfile
    (echo FROM busybox; seq -f 'RUN echo %g >>/file' 10) >ten/Dockerfile
    for i in $(seq $folders); do
        mkdir many/$i; head -c 1650000 /dev/urandom | base64 -w0 | split -b 22000 - many/$i/
    done
    docker buildx build -t small small; docker buildx build -t many many";

const STEPS: [(&str, &str, &str); 6] = [
    ("client_alone", "", "docker buildx inspect"),
    ("unchanged", "", "docker buildx build -t small small"),
    ("10_steps_no_cache", "", "docker buildx build --no-cache -t ten ten"),
    ("5000_files_unchanged", "", "docker buildx build -t many many"),
    ("5000_files_one_changed", "echo more >>many/1/aa", "docker buildx build -t many many"),
    ("5000_files_new_mtimes", "touch many/*/*", "docker buildx build -t many many"),
];

pub(super) fn measure(
    skep: &Path,
    daemon: Option<&str>,
    busybox: &ImageTar,
    size: Size,
    out: &mut Figures,
) -> anyhow::Result<()> {
    let (lab, folder) = (Lab::up(skep, "build", daemon, 1, 0)?, tempfile::tempdir_in("/var/tmp")?);
    let folders = size.of(50);
    lab.shell(folder.path(), &format!("docker import {} busybox; folders={folders}; {CONTEXTS}", busybox.0.display()))?;
    lab.time(folder.path(), "build", &STEPS.repeat(ROUNDS), out)
}

/// Builds images of random bytes on the first node, and starts each on all nodes.
pub(super) fn spread(skep: &Path, busybox: &ImageTar, size: Size, out: &mut Figures) -> anyhow::Result<()> {
    let three = [("10mb", 8, 0), ("500mb", 500, 0), ("500mb_1mib_changed", 500, 1)];
    for (nodes, images) in [(3, &three[..]), (20, &[("50mb", 48, 0)])] {
        let lab = Lab::up(skep, "spread", None, 1, nodes - 1)?;
        let shell = |script: String| lab.shell(Path::new("/"), &script);
        let sent = || -> anyhow::Result<f64> {
            Ok(lab.run("exec", &["node1", "--", "cat", "/sys/class/net/eth0/statistics/tx_bytes"])?.trim().parse()?)
        };
        shell(format!("docker import {} busybox", busybox.0.display()))?;
        for (name, megabytes, more) in images {
            let (bytes, changed) = (size.of(megabytes * 1_000_000), size.of(more << 20));
            let steps = format!("RUN head -c {bytes} /dev/urandom >/a\nRUN head -c {changed} /dev/urandom >/b");
            shell(format!("echo 'FROM busybox\n{steps}' | docker build -t app -; sync"))?;
            let (mut api, before, begun) = (lab.api(0)?, sent()?, Instant::now());
            shell(format!("docker service create -d --name {name} --mode global app sleep 999"))?;
            let id = api.call("GET", &format!("/services/{name}"), None)?["ID"].take();
            api.until(|api| {
                let tasks = api.call("GET", "/tasks", None)?;
                let tasks = tasks.as_array().into_iter().flatten();
                Ok(tasks.filter(|task| task["ServiceID"] == id && task["Status"]["State"] == "running").count()
                    == nodes)
            })?;
            out.insert(format!("spread_{nodes}_nodes_{name}_s"), vec![begun.elapsed().as_secs_f64()]);
            out.insert(format!("spread_{nodes}_nodes_{name}_source_mb"), vec![(sent()? - before) / 1e6]);
        }
    }
    Ok(())
}
