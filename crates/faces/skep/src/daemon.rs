//! `skep daemon`: turns options into configurations, connects the crates, and shuts them down in order after a signal.

pub(crate) mod companions;
pub(crate) mod freeze_guard;
mod logging;
mod reload;
mod replicated;
mod service_manager;
pub(crate) mod teardown;
pub(crate) mod upgrade;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, bail};
use nix::fcntl::{FcntlArg, fcntl};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use skep_builder::Builder;
use skep_consensus::Beats;
use skep_engine::{Engine, EngineConfig};
use skep_installer::{Installer, Setup};
use skep_model::nodes::kernel::DisabledFeatures;
use skep_net::{Net, NetConfig};
use skep_node::{Hostname, NetSandboxes, Node, NodeConfig, Runtimes};
use skep_os::companion::Launcher;
use skep_server::{About, Listener, PassedSockets, Server, ServerState};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::logging::SetLogLevel;
use self::reload::Reload;
use self::service_manager::{Notice, notify};
use crate::args::DaemonFlags;
use crate::options::Options;

/// Engine version in `docker version`.
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Image that every node has without a registry.
pub(crate) const BUILTIN_IMAGE: &str = "skep/whoami:latest";
/// Work is short and mostly waits, so more threads would only cost memory.
const WORKER_THREADS: usize = 2;
/// Size to which the table of open files grows at startup (64 KiB): enough for a thousand containers or ports.
const OPEN_FILES: u64 = 8192;

/// Raises the soft limit of open files to the hard limit, and returns the former soft limit. That limit protects
/// programs that use `select`, so containers get it unchanged, as from dockerd.
///
/// The kernel's table of open files starts small. In a process with threads, opening the file that makes it grow waits
/// for an RCU grace period, tens of milliseconds. So this makes it grow before there are threads.
pub(crate) fn raise_open_files_limit() -> anyhow::Result<u64> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    let last = hard.clamp(1, OPEN_FILES) - 1;
    nix::unistd::close(fcntl(std::io::stdin(), FcntlArg::F_DUPFD_CLOEXEC(i32::try_from(last)?))?)?;
    Ok(soft)
}

/// Sets the score by which the kernel chooses a process to kill when the host's memory runs out. The daemon has that of
/// dockerd's unit, which is low, or the configured one. Containers have their own.
fn set_oom_score(asked: Option<i32>) {
    const FILE: &str = "/proc/self/oom_score_adj";
    const SCORE: i32 = -500;
    let given = std::fs::read_to_string(FILE).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let score = asked.unwrap_or(SCORE.min(given));
    if score != given
        && let Err(error) = std::fs::write(FILE, score.to_string())
    {
        // Only the host's root may do this, not root in a container.
        tracing::info!(%error, score, "cannot set the daemon's OOM score");
    }
}

pub(crate) fn run(flags: DaemonFlags) -> anyhow::Result<ExitCode> {
    let validate = flags.options.is_on("validate");
    let options = Options::read(flags.options)?;
    if validate {
        options.config.check_engine()?;
        options.warnings.iter().for_each(|warning| eprintln!("{warning}"));
        eprintln!("configuration OK");
        return Ok(ExitCode::SUCCESS);
    }
    let set_log_level = logging::start(&options.config);
    // This comes first: files that this process opens must not get the sockets' numbers, nor programs that it starts
    // the sockets.
    let sockets = PassedSockets::take().context("cannot take over the sockets that the service manager passed")?;
    for warning in &options.warnings {
        tracing::warn!("{warning}");
    }
    let program = upgrade::installed_program()?;
    let settings = Settings { options, kernel_without: flags.kernel_without, set_log_level };
    let _pid_file = PidFile::create(&settings.options.config.pidfile)?;
    skep_os::crashes::watch(&settings.options.config.exec_root, "daemon");
    set_oom_score(settings.options.config.oom_score_adjust);
    let open_files = raise_open_files_limit().context("cannot raise the limit of open files")?;
    skep_os::memory::stay_small().context("cannot start a thread")?;
    upgrade::reap_inherited_children();
    let installer = Arc::new(settings.installer(&program, open_files));
    let main = runtime("skep", WORKER_THREADS)?;
    let beats = Beats::of_runtime(Instant::now());
    let cluster = runtime("skep-cluster", 1)?;
    let sessions = sessions_runtime()?;
    let runtimes = Runtimes {
        main: main.handle().clone(),
        cluster: cluster.handle().clone(),
        sessions: sessions.handle().clone(),
    };
    let end = main.block_on(serve(settings, sockets, open_files, installer, (runtimes, beats)))?;
    // Tasks of the main runtime use the other ones' timers.
    drop(main);
    drop(sessions);
    if end == End::Upgrade {
        drop(cluster);
        upgrade::execute(&program, open_files)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The step that follows the daemon's shutdown.
#[derive(PartialEq)]
enum End {
    Exit,
    /// Execute the installed program.
    Upgrade,
}

fn runtime(name: &str, threads: usize) -> anyhow::Result<Runtime> {
    // Only the pages in use take memory. Unoptimised, the plan of the longest chain of a Dockerfile's stages needs more
    // than the usual 2 MiB.
    const STACK_BYTES: usize = 8 << 20;
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.thread_stack_size(STACK_BYTES);
    builder.thread_name(name).worker_threads(threads).enable_all().build().context("cannot start the runtime")
}

/// Its thread pauses before it waits for input. Otherwise each of a large swarm's heartbeats would wake it.
fn sessions_runtime() -> anyhow::Result<Runtime> {
    const PAUSE: std::time::Duration = std::time::Duration::from_millis(5);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.on_thread_park(|| std::thread::sleep(PAUSE));
    builder.thread_name("skep-sessions").worker_threads(1).enable_all().build().context("cannot start the runtime")
}

struct Settings {
    options: Options,
    kernel_without: DisabledFeatures,
    set_log_level: SetLogLevel,
}

impl Settings {
    fn net_config(&self) -> anyhow::Result<NetConfig> {
        let config = &self.options.config;
        let tag = tag(&config.exec_root);
        let mut net = NetConfig::new(&config.data_root, &config.exec_root, tag, skep_agent::dns::answer);
        config.set_up_network(&mut net)?;
        net.kernel_without = self.kernel_without.clone();
        net.companions = Some(self.launcher()?);
        Ok(net)
    }

    fn installer(&self, program: &Path, open_files: u64) -> Installer {
        let config = &self.options.config;
        Installer::open(Setup {
            program: program.to_owned(),
            data_root: config.data_root.clone(),
            pid_file: config.pidfile.clone(),
            open_files,
        })
    }

    fn launcher(&self) -> anyhow::Result<Launcher> {
        let config = &self.options.config;
        Ok(Launcher {
            exec_root: config.exec_root.clone(),
            arguments: vec![logging::level(config).to_owned(), config.log_format.clone()],
            place: skep_engine::supervisor::leave_daemon_cgroup,
            cgroup_parent: self.engine_config()?.cgroup_parent,
        })
    }

    fn engine_config(&self) -> anyhow::Result<EngineConfig> {
        let config = &self.options.config;
        let mut engine = EngineConfig::new(&config.data_root, &config.exec_root, tag(&config.exec_root));
        config.set_up_engine(&mut engine)?;
        engine.kernel_without = self.kernel_without.clone();
        Ok(engine)
    }
}

/// Keeps the kernel names of several daemons on one machine apart: four hex digits of a hash of the exec root.
fn tag(exec_root: &Path) -> String {
    // FNV-1a, because the standard hasher may change between builds.
    let hash =
        exec_root.to_string_lossy().bytes().fold(0x811c_9dc5_u32, |h, b| (h ^ u32::from(b)).wrapping_mul(0x0100_0193));
    format!("{:04x}", (hash ^ (hash >> 16)) & 0xffff)
}

/// The daemon's pid file, removed at the end. As dockerd does, the daemon refuses to start beside another one with the
/// same file.
struct PidFile(PathBuf);

impl PidFile {
    fn create(path: &Path) -> anyhow::Result<Self> {
        if let Some(pid) = running_daemon(path) {
            bail!("process with PID {pid} is still running: if it is not a skep daemon, delete {}", path.display());
        }
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
        }
        std::fs::write(path, std::process::id().to_string())
            .with_context(|| format!("cannot write {}", path.display()))?;
        Ok(Self(path.to_owned()))
    }
}

/// Returns the pid in this PID file if another daemon with it still runs.
fn running_daemon(pid_file: &Path) -> Option<i32> {
    let pid = std::fs::read_to_string(pid_file).ok()?.trim().parse::<i32>().ok()?;
    (pid != std::process::id().cast_signed() && is_daemon(pid)).then_some(pid)
}

/// Whether the pid is a daemon's. After a crash another program may have got it.
fn is_daemon(pid: i32) -> bool {
    let is_command = |word: &[u8]| word == b"daemon" || word == b"teardown" || word.ends_with(b"dockerd");
    std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.split(|byte| *byte == 0).any(is_command))
}

impl Drop for PidFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

async fn serve(
    settings: Settings,
    mut sockets: PassedSockets,
    open_files: u64,
    installer: Arc<Installer>,
    runtimes: (Runtimes, Beats),
) -> anyhow::Result<End> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot wait for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot wait for SIGINT")?;
    let mut upgraded = signal(SignalKind::user_defined2()).context("cannot wait for SIGUSR2")?;
    skep_engine::check_kernel()?;
    let mut hangup = signal(SignalKind::hangup()).context("cannot wait for SIGHUP")?;
    let config = &settings.options.config;
    for folder in [&config.data_root, &config.exec_root] {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
    }
    config.use_proxies();
    skep_telemetry::otlp::start(&skep_node::hostname());
    // Containers that start with the engine may mount it.
    let read_only = Listener::read_only(&config.exec_root)
        .inspect_err(|error| tracing::warn!(%error, "cannot listen on readonly.sock"));
    for crash in skep_os::crashes::list(&config.exec_root) {
        tracing::warn!(at = %crash.at, "{crash}");
    }
    let net = Net::open(settings.net_config()?).await.context("cannot set up the network")?;
    let builder_config = config.builder(net.host_gateways());
    let keeper = net.keeper().clone();
    Listener::release_others(&keeper, &config.hosts);
    let sandboxes = NetSandboxes::new(net.clone());
    let mut engine_config = settings.engine_config()?;
    engine_config.supervisor_args.extend(["--open-files".to_owned(), open_files.to_string()]);
    let engine = Engine::open(engine_config, Arc::new(sandboxes.clone())).await.context("cannot start the engine")?;
    // A parent that the user has named has the user's limits.
    if config.cgroup_parent.is_empty() {
        tokio::spawn(engine.clone().keep_memory_for_host());
    }
    tokio::spawn(freeze_guard::keep(engine.clone(), settings.launcher()?));
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    upgrade_supervisor(&engine, &program).await;
    if let Err(error) = engine.images().ensure_builtin(BUILTIN_IMAGE, &program).await {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot import the built-in image skep/whoami");
    }

    let builder = Builder::open(engine.clone(), builder_config).await;
    let mut node_config = NodeConfig::new(&config.data_root, &config.exec_root, Hostname::OfHost);
    node_config.default_advertise = config.swarm_default_advertise_addr.clone();
    node_config.labels.send_replace(config.labels()?);
    node_config.generic_resources = config.generic_resources()?;
    node_config.keeps_images = config.keep_images;
    (node_config.runtimes, node_config.timing.beats) = runtimes;
    let node =
        Node::start(node_config, engine.clone(), builder.clone(), sandboxes).await.context("cannot start the node")?;

    let mut listeners = Vec::from_iter(read_only);
    let tls = config.tls()?;
    for host in service_manager::hosts(&config.hosts, !sockets.is_empty()) {
        let group = config.group.as_deref();
        let bound = Listener::bind(&host, &mut sockets, &keeper, group, tls.as_ref(), config.is_without_tls());
        listeners.extend(bound.await?);
        tracing::info!(host, "listening for API requests");
    }
    drop(sockets);
    for socket in listeners.iter().filter_map(Listener::path) {
        let engine = engine.clone();
        skep_os::blocking(move || engine.renew_socket_mounts(&socket)).await;
    }
    let about = About {
        id: engine_id(&config.data_root)?,
        version: VERSION.to_owned(),
        started_at: skep_os::clock::now(),
        labels: config.labels.clone(),
        generic_resources: config.generic_resources()?,
        debug: config.debug,
        live_restore: true,
        data_root: config.data_root.clone(),
        exec_root: config.exec_root.clone(),
        insecure_registries: config.insecure_registries.clone(),
        registry_mirrors: config.registry_mirrors.clone(),
        seccomp_profile: config.seccomp_profile.clone(),
        warnings: config.hosts.iter().filter_map(|host| skep_server::exposure(host, tls.as_ref())).collect(),
        proxies: config.shown_proxies(),
        default_network_options: config.default_network_opts.clone(),
        ..About::default()
    };
    let stop = CancellationToken::new();
    let state = ServerState::new(node.clone(), builder, installer.clone(), about);
    if !config.metrics_addr.is_empty() {
        // In Go, `:9323` means every address.
        let address =
            config.metrics_addr.strip_prefix(':').map_or(config.metrics_addr.clone(), |port| format!("0.0.0.0:{port}"));
        match tokio::net::TcpListener::bind(&address).await {
            Ok(listener) => drop(tokio::spawn(skep_server::serve_metrics(listener, state.clone()))),
            Err(error) => tracing::error!(%error, address, "cannot listen on --metrics-addr; no metrics are served"),
        }
    }
    let server = tokio::spawn(Server::run(listeners, state.clone(), stop.clone()));
    let Settings { options, set_log_level, .. } = settings;
    let mut reload = Reload { options, set_log_level, node: node.clone(), server: state };
    notify(Notice::Ready);
    tracing::info!(version = VERSION, "daemon started");
    tokio::spawn(stop.clone().run_until_cancelled_owned(upgrade::confirm(installer.clone(), node.clone())));

    let end = loop {
        tokio::select! {
            _ = terminate.recv() => break End::Exit,
            _ = interrupt.recv() => break End::Exit,
            _ = upgraded.recv() => if installer.is_unconfirmed() {
                break End::Upgrade;
            },
            _ = hangup.recv() => {
                notify(Notice::Reloading);
                reload.run();
                notify(Notice::Ready);
            }
        }
    };
    // A service manager would kill the new daemon for not stopping.
    notify(if end == End::Upgrade { Notice::Reloading } else { Notice::Stopping });
    let with_host = service_manager::host_is_shutting_down().await;
    if with_host {
        tracing::info!("stopping the daemon and all containers, because the host is shutting down");
    } else {
        tracing::info!("stopping the daemon; containers go on running");
    }
    replicated::await_thaws(engine.volumes()).await;
    if !with_host {
        replicated::limit_stop(engine.volumes());
    }
    stop.cancel();
    let _ = server.await;
    if !with_host {
        node.announce_restart().await;
    }
    node.shutdown().await;
    if with_host {
        engine.stop_with_host(&|time| notify(Notice::NeedsTime(time))).await;
        notify(Notice::NeedsTime(replicated::LONGEST_UNMOUNT));
        replicated::unmount_all(engine.volumes()).await;
        net.end_companions().await;
    }
    engine.close().await;
    tracing::info!("daemon stopped");
    Ok(if with_host { End::Exit } else { end })
}

/// Replaces a supervisor that an earlier version's daemon started with this program. Its containers go on running.
async fn upgrade_supervisor(engine: &Engine, program: &Path) {
    use std::os::unix::fs::MetadataExt;
    let file = |path: &Path| std::fs::metadata(path).map(|m| (m.dev(), m.ino())).ok();
    let Some(pid) = engine.supervisor_pid() else { return };
    let running = file(Path::new(&format!("/proc/{pid}/exe")));
    if running.is_none() || running == file(program) {
        return;
    }
    match engine.upgrade_supervisor(program).await {
        Ok(()) => tracing::info!(pid, "upgraded the supervisor to this version"),
        // The old supervisor goes on serving. Its protocol is checked at every connection.
        Err(error) => tracing::warn!(pid, %error, "cannot upgrade the supervisor; the old one goes on running"),
    }
}

/// Returns this engine's id, which is made once and survives restarts. If the disk is full, it lasts until the next
/// start.
fn engine_id(data_root: &Path) -> anyhow::Result<String> {
    let path = data_root.join("engine-id");
    if let Ok(id) = std::fs::read_to_string(&path)
        && !id.trim().is_empty()
    {
        return Ok(id.trim().to_owned());
    }
    let id = std::fs::read_to_string("/proc/sys/kernel/random/uuid").context("cannot make an engine id")?;
    if let Err(error) = std::fs::write(&path, &id) {
        let _ = std::fs::remove_file(&path);
        tracing::warn!(%error, path = %path.display(), "cannot store the engine's id: it changes at a restart");
    }
    Ok(id.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_exec_roots_have_different_tags() {
        assert_eq!(tag(Path::new("/run/skep")).len(), 4);
        assert_ne!(tag(Path::new("/run/skep")), tag(Path::new("/run/skep2")));
    }
}
