//! `skep teardown`: stops this host's containers, and removes skep's networks, firewall rules and mounts. It runs when
//! the skep package is uninstalled. Data stays on disk.
//!
//! The command runs the daemon's networking code until all containers have stopped. So the containers keep their
//! network and DNS while they stop, just as during a shutdown of the host.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use nix::mount::{MntFlags, umount2};
use skep_engine::Engine;
use skep_engine::container::ListOptions;
use skep_net::Net;
use skep_node::NetSandboxes;

use super::{PidFile, Settings, logging, replicated, running_daemon};
use crate::args::DaemonFlags;
use crate::options::Options;

pub(crate) fn run(flags: DaemonFlags) -> anyhow::Result<ExitCode> {
    let mut options = Options::read(flags.options)?;
    options.config.log_level = "warn".to_owned();
    let set_log_level = logging::start(&options.config);
    let settings = Settings { options, kernel_without: flags.kernel_without, set_log_level };
    let config = &settings.options.config;
    if let Some(pid) = running_daemon(&config.pidfile) {
        bail!(
            "the daemon runs (PID {pid}) and would make everything anew: stop it first, with \
             `systemctl stop skep.socket skep.service` or `kill {pid}`"
        );
    }
    replicated::print_places(&skep_drbd::Replicas::new(&config.data_root, &config.exec_root));
    // No daemon has run since the host started. A bridge with the name of one of skep's belongs to another engine then.
    if !config.exec_root.exists() {
        return Ok(ExitCode::SUCCESS);
    }
    let _pid_file = PidFile::create(&config.pidfile)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(stop_containers(&settings))?;
    drop(runtime);
    skep_net::remove_from_host(&settings.net_config()?).context("cannot remove skep's networks")?;
    remove_exec_root(&config.exec_root)?;
    Ok(ExitCode::SUCCESS)
}

async fn stop_containers(settings: &Settings) -> anyhow::Result<()> {
    let net = Net::open(settings.net_config()?).await.context("cannot take over the networks of containers")?;
    let sandboxes = Arc::new(NetSandboxes::new(net.clone()));
    let engine =
        Engine::open_to_stop(settings.engine_config()?, sandboxes).await.context("cannot take over the containers")?;
    engine.stop_with_host(&|_| ()).await;
    let devices_removed = replicated::tear_down(&engine).await;
    let left = engine.list(ListOptions::default());

    net.end_companions().await;
    engine.close().await;
    net.close().await;
    if !left.is_empty() {
        let names: Vec<&str> = left.iter().map(|record| record.name.as_str()).collect();
        bail!(
            "containers that do not end: {}. Nothing else was removed; see their processes with `ps`",
            names.join(", ")
        );
    }
    devices_removed.context("cannot take the replicated volumes out of the kernel; run `skep teardown` again")
}

/// Deletes the exec root. Its files are useless after a reboot, but a mount below it may contain data, such as a
/// volume's.
fn remove_exec_root(exec_root: &Path) -> anyhow::Result<()> {
    let mounted = || -> anyhow::Result<Vec<PathBuf>> {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").context("cannot read the list of mounts")?;
        Ok(mount_points_below(&mounts, exec_root))
    };
    // Innermost mounts first.
    for point in mounted()?.iter().rev() {
        umount2(point, MntFlags::MNT_DETACH).with_context(|| format!("cannot unmount {}", point.display()))?;
    }
    if let Some(point) = mounted()?.first() {
        bail!("{} is still mounted: unmount it, then remove {}", point.display(), exec_root.display());
    }
    match std::fs::remove_dir_all(exec_root) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", exec_root.display()))
        }
        _ => Ok(()),
    }
}

fn mount_points_below(mountinfo: &str, folder: &Path) -> Vec<PathBuf> {
    let points = mountinfo.lines().filter_map(|line| line.split(' ').nth(4)).map(PathBuf::from);
    points.filter(|point| point.starts_with(folder) && point != folder).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_inside_the_folder_are_unmounted() {
        let mounts = "1 0 8:1 / / rw - ext4 a rw\n2 1 0:5 / /run/skep rw - tmpfs b rw\n\
                      3 2 0:4 net:[4026532] /run/skep/netns/a rw - nsfs nsfs rw\n4 1 0:8 / /run/skeptic rw - tmpfs d rw\n";
        assert_eq!(mount_points_below(mounts, Path::new("/run/skep")), [Path::new("/run/skep/netns/a")]);
    }
}
