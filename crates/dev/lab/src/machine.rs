//! The operations behind `skep lab`, which runs a test cluster on one machine. They create, list and remove hosts, run
//! commands on them, and inject faults such as kills, partitions and packet loss.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::Serialize;
use serde_json::{Value, json};
use skep_client::BlockingClient;

use crate::host::{HostSpec, WAKE};
use crate::state::{self, DiskType, HostFile, HostPaths, LabFile, Loss, Role, RouterFile, RouterKind};
use crate::{LabError, Result, cgroup, disk, file, router, uplink, wire, within};

/// Time limit for a daemon to answer on its socket.
const DAEMON_DEADLINE: Duration = Duration::from_secs(20);
/// The same for a daemon whose process is still starting, as on a slow machine.
const STARTING_DEADLINE: Duration = Duration::from_secs(120);
/// Time limit for a daemon to end after SIGTERM.
const STOP_DEADLINE: Duration = Duration::from_secs(60);
/// Longer than a join waits for busy managers.
const API_TIMEOUT: Duration = Duration::from_mins(5);
const CLUSTER_PORT: u16 = 2377;
/// The hosts share this machine's processors equally. Beside hundreds that join, the manager would hardly run.
const JOINS_AT_ONCE: usize = 10;
/// Last octets that no host has.
const SPARE_OCTETS: std::ops::RangeInclusive<u8> = 201..=253;

/// A home router, with the names of the workers behind it.
#[derive(Clone, Debug)]
pub struct RouterOptions {
    pub kind: RouterKind,
    pub hosts: Vec<String>,
}

#[derive(Clone, Debug)]
pub struct UpOptions {
    pub managers: u8,
    pub workers: u8,
    /// Size of a disk for each host's data root. `None` uses a folder on this machine's disk.
    pub disk_bytes: Option<u64>,
    pub disk_type: DiskType,
    /// Names of the hosts that are behind one-to-one NAT.
    pub behind_nat: Vec<String>,
    pub routers: Vec<RouterOptions>,
    /// Do not join the daemons to a swarm.
    pub no_swarm: bool,
    /// Give the hosts no connection to the outside.
    pub isolated: bool,
    /// Program and first arguments of the daemon: `skep daemon`, or `dockerd` for comparisons.
    pub daemon: Vec<String>,
    /// Further arguments for every daemon.
    pub daemon_args: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HostState {
    Running,
    Partitioned,
    /// A signal has stopped the daemon.
    Paused,
    Killed,
}

#[derive(Clone, Debug, Serialize)]
pub struct HostInfo {
    pub name: String,
    pub role: Role,
    pub address: Ipv4Addr,
    /// Address on the host's own interface, if it is behind NAT.
    pub private_address: Option<Ipv4Addr>,
    pub docker_host: String,
    pub state: HostState,
    #[serde(flatten)]
    pub loss: Loss,
    /// Size of the host's own disk, if it has one.
    pub disk_bytes: Option<u64>,
}

pub struct Lab {
    root: PathBuf,
    file: LabFile,
}

impl Lab {
    /// Opens a lab by name. Fails with [`LabError::NoLab`] if there is none.
    pub fn open(root: &Path, name: &str) -> Result<Self> {
        Ok(Self { root: root.to_owned(), file: LabFile::load(root, name)? })
    }

    /// All labs on this machine.
    pub fn all(root: &Path) -> Vec<Self> {
        LabFile::all(root).into_iter().map(|file| Self { root: root.to_owned(), file }).collect()
    }

    pub fn name(&self) -> &str {
        &self.file.name
    }

    /// Creates the hosts, starts their daemons and forms the swarm. If a step fails, removes everything again.
    pub fn up(root: &Path, name: &str, options: &UpOptions, program: &Path) -> Result<Self> {
        if !nix::unistd::geteuid().is_root() {
            return Err(LabError::NotRoot);
        }
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if !(1..=20).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(LabError::Name(name.into()));
        }
        if !(1..=7).contains(&options.managers) || usize::from(options.managers) + usize::from(options.workers) > 200 {
            return Err(LabError::Size);
        }
        let turn = state::take_turn(root)?;
        if LabFile::load(root, name).is_ok() {
            return Err(LabError::Exists(name.into()));
        }
        let taken: Vec<u8> = LabFile::all(root).iter().map(|lab| lab.subnet_index).collect();
        let mut free = (0..=255).filter(|index| !taken.contains(index));
        let reserved = free.find_map(|index| Some((index, wire::reserve(index)?)));
        let (subnet_index, _reservation) = reserved.ok_or(LabError::NoSubnet)?;
        let role = |i: u8| if i <= options.managers { Role::Manager } else { Role::Worker };
        let host = |number| {
            let name = format!("node{number}");
            HostFile { is_behind_nat: options.behind_nat.contains(&name), name, role: role(number), number }
        };
        let hosts = (1..=options.managers + options.workers).map(host).collect();
        let file = LabFile {
            name: name.into(),
            subnet_index,
            hosts,
            routers: Vec::new(),
            has_uplink: !options.isolated,
            cut_off: vec![],
            loss: BTreeMap::new(),
            disk_bytes: options.disk_bytes,
            daemon: options.daemon.clone(),
            daemon_args: options.daemon_args.clone(),
        };
        let mut lab = Self { root: root.to_owned(), file };
        options.routers.iter().try_for_each(|router| lab.add_router(router))?;
        options.behind_nat.iter().try_for_each(|node| lab.host(node).map(drop))?;
        lab.file.save(root)?;
        drop(turn);
        let made = (|| {
            wire::make_switch(&lab.file)?;
            lab.file.routers.iter().try_for_each(|one| router::make(&lab.file, one))?;
            if lab.file.has_uplink {
                uplink::connect(&lab.file)?;
            } else {
                wire::forbid_forwarding(&lab.file)?;
            }
            for host in &lab.file.hosts {
                if let Some(size) = options.disk_bytes {
                    disk::make(&lab.paths(host), options.disk_type, size)?;
                }
                lab.boot(host, program)?;
            }
            for host in &lab.file.hosts {
                lab.await_daemon(host)?;
            }
            if options.no_swarm { Ok(()) } else { lab.form_swarm() }
        })();
        match made {
            Ok(()) => Ok(lab),
            Err(error) => {
                lab.down();
                Err(error)
            }
        }
    }

    fn add_router(&mut self, options: &RouterOptions) -> Result<()> {
        for name in &options.hosts {
            let host = self.host(name)?;
            if host.role == Role::Manager || host.is_behind_nat || self.file.router_of(host).is_some() {
                return Err(LabError::NotForRouter(name.clone()));
            }
        }
        let number = self.host(options.hosts.first().map_or("", String::as_str))?.number;
        self.file.routers.push(RouterFile {
            kind: options.kind,
            hosts: options.hosts.clone(),
            number,
            outside: number,
        });
        Ok(())
    }

    /// Fails unless the switch has a port with the host's name.
    fn check_port(&self, node: &str) -> Result<()> {
        match self.file.router_of(self.host(node)?).map(RouterFile::port) {
            Some(first) if first != node => Err(LabError::SharedLink { node: node.into(), first }),
            _ => Ok(()),
        }
    }

    fn paths(&self, host: &HostFile) -> HostPaths {
        HostPaths::new(&self.root, &self.file.name, &host.name)
    }

    fn host(&self, name: &str) -> Result<&HostFile> {
        self.file.hosts.iter().find(|h| h.name == name).ok_or_else(|| LabError::NoHost {
            lab: self.file.name.clone(),
            node: name.into(),
            hosts: self.file.hosts.iter().map(|h| h.name.as_str()).collect::<Vec<_>>().join(", "),
        })
    }

    /// Pid of the host's first process in this machine's numbering; `None` if the host is down.
    fn init_pid(&self, host: &HostFile) -> Option<i32> {
        let pid: i32 = std::fs::read_to_string(self.paths(host).pid).ok()?.trim().parse().ok()?;
        // The pid may belong to a new process by now. The host's process is in the host's network namespace.
        let actual = std::fs::metadata(format!("/proc/{pid}/ns/net")).ok()?;
        let expected = std::fs::metadata(wire::netns_path(&self.file.name, &host.name)).ok()?;
        use std::os::unix::fs::MetadataExt;
        (actual.ino() == expected.ino()).then_some(pid)
    }

    fn boot(&self, host: &HostFile, program: &Path) -> Result<()> {
        let paths = self.paths(host);
        disk::attach(&paths)?;
        // /run is empty after a boot.
        let _ = std::fs::remove_dir_all(&paths.run);
        for folder in [&paths.run, &paths.data] {
            std::fs::create_dir_all(folder).map_err(file("cannot create", folder))?;
        }
        let link = paths.run.join(crate::host::PROGRAM_LINK);
        std::os::unix::fs::symlink(paths.folder.join("skep"), &link).map_err(file("cannot create", &link))?;
        let hostname_file = paths.folder.join("hostname");
        let hosts_file = paths.folder.join("hosts");
        let resolv_conf = paths.folder.join("resolv.conf");
        let mut hosts = String::from("127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n");
        for other in &self.file.hosts {
            hosts.push_str(&format!("{}\t{}\n", self.file.address(other), other.name));
        }
        std::fs::write(&hostname_file, format!("{}\n", host.name)).map_err(file("cannot write", &hostname_file))?;
        std::fs::write(&hosts_file, hosts).map_err(file("cannot write", &hosts_file))?;
        std::fs::write(&resolv_conf, uplink::resolv_conf(&self.file)).map_err(file("cannot write", &resolv_conf))?;

        match self.file.router_of(host) {
            Some(own) => router::connect_host(&self.file, own, host)?,
            None => wire::connect_host(&self.file, host)?,
        }
        if !self.file.cut_off.is_empty() {
            wire::apply_partition(&self.file)?;
        }
        if self.file.loss.contains_key(&host.name) {
            wire::apply_loss(&self.file)?;
        }
        let address = self.file.address(host).to_string();
        let data = paths.data.to_string_lossy().into_owned();
        let parent = cgroup::parent(&self.file.name, &host.name);
        let mut daemon = self.file.daemon.clone();
        let flags = [
            "--host=unix:///run/docker.sock",
            "--data-root",
            &data,
            "--exec-root=/run/skep",
            "--pidfile=/run/skep.pid",
            "--cgroup-parent",
            &parent,
            "--swarm-default-advertise-addr",
            &address,
        ];
        daemon.extend(flags.map(String::from));
        daemon.extend(self.file.daemon_args.iter().cloned());
        let spec = HostSpec {
            hostname: host.name.clone(),
            netns: wire::netns_path(&self.file.name, &host.name),
            run: paths.run.clone(),
            hostname_file,
            hosts_file,
            resolv_conf,
            pid_file: paths.pid.clone(),
            log_file: paths.log.clone(),
            restart_request: paths.restart_request.clone(),
            daemon,
        };
        let spec =
            serde_json::to_string(&spec).map_err(|e| LabError::Io { what: "host spec".into(), source: e.into() })?;
        let output = Command::new(program)
            .args(["lab-host", &spec])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            // A file, not a pipe: the host inherits it, and would keep a pipe open for ever.
            .stderr(std::fs::File::create(paths.folder.join("host.log")).map_err(file("cannot write", &paths.folder))?)
            .status()
            .map_err(file("cannot run", program))?;
        if output.success() {
            return Ok(());
        }
        let said = std::fs::read_to_string(paths.folder.join("host.log")).unwrap_or_default();
        Err(LabError::Api { node: host.name.clone(), call: "start".into(), message: said.trim().to_owned() })
    }

    fn await_daemon(&self, host: &HostFile) -> Result<()> {
        let paths = self.paths(host);
        let began = Instant::now();
        let mut client = client(&paths.socket)?;
        loop {
            if client.call("GET", "/_ping", None).is_ok() {
                return Ok(());
            }
            let is_starting = || self.init_pid(host).and_then(|init| self.daemon_pid(host, init)).is_some();
            let waited = began.elapsed();
            if waited > STARTING_DEADLINE || (waited > DAEMON_DEADLINE && !is_starting()) {
                let log = std::fs::read_to_string(&paths.log).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                return Err(LabError::NoDaemon {
                    node: host.name.clone(),
                    seconds: waited.as_secs(),
                    log: paths.log,
                    tail: lines[lines.len().saturating_sub(15)..].join("\n"),
                });
            }
            // Interval for polling: nothing announces that the socket is ready.
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn call(&self, host: &HostFile, method: &str, path: &str, body: Option<&Value>) -> Result<Value> {
        client(&self.paths(host).socket)?.call(method, path, body).map_err(|error| LabError::Api {
            node: host.name.clone(),
            call: format!("{method} {path}"),
            message: error.to_string(),
        })
    }

    /// Runs `swarm init` on the first host, and `swarm join` with its tokens on the others. Managers join one after
    /// another, since each changes the membership; then all workers join at once.
    fn form_swarm(&self) -> Result<()> {
        let first = &self.file.hosts[0];
        let leader = format!("{}:{CLUSTER_PORT}", self.file.address(first));
        let listen = format!("0.0.0.0:{CLUSTER_PORT}");
        self.call(first, "POST", "/swarm/init", Some(&json!({ "ListenAddr": listen, "AdvertiseAddr": leader })))?;
        let tokens = self.call(first, "GET", "/swarm", None)?["JoinTokens"].clone();
        let join = |host: &HostFile| {
            let token = if host.role == Role::Manager { &tokens["Manager"] } else { &tokens["Worker"] };
            let advertise = match self.file.router_of(host) {
                Some(_) => String::new(),
                None => format!("{}:{CLUSTER_PORT}", self.file.address(host)),
            };
            let body = json!({ "ListenAddr": listen, "AdvertiseAddr": advertise, "RemoteAddrs": [leader], "JoinToken": token });
            self.call(host, "POST", "/swarm/join", Some(&body)).map(|_| ())
        };
        let (managers, workers): (Vec<_>, Vec<_>) = self.file.hosts[1..].iter().partition(|h| h.role == Role::Manager);
        managers.into_iter().try_for_each(&join)?;
        std::thread::scope(|scope| {
            let queues = workers.chunks(workers.len().div_ceil(JOINS_AT_ONCE).max(1));
            let joins: Vec<_> = queues.map(|hosts| scope.spawn(|| hosts.iter().copied().try_for_each(&join))).collect();
            joins.into_iter().try_for_each(|j| j.join().unwrap_or(Err(LabError::Size)))
        })
    }

    /// All hosts with their state, in order.
    pub fn hosts(&self) -> Vec<HostInfo> {
        self.file
            .hosts
            .iter()
            .map(|host| HostInfo {
                name: host.name.clone(),
                role: host.role,
                address: self.file.address(host),
                private_address: self
                    .file
                    .router_of(host)
                    .map(|own| own.private_address(host))
                    .or(host.private_address()),
                docker_host: format!("unix://{}", self.paths(host).socket.display()),
                loss: self.file.loss.get(&host.name).copied().unwrap_or_default(),
                disk_bytes: self.file.disk_bytes,
                state: match self.init_pid(host) {
                    None => HostState::Killed,
                    Some(pid) if self.daemon_pid(host, pid).is_some_and(is_stopped) => HostState::Paused,
                    Some(_) if self.file.cut_off.contains(&host.name) => HostState::Partitioned,
                    Some(_) => HostState::Running,
                },
            })
            .collect()
    }

    /// Runs a command on a host; returns its exit code.
    pub fn exec(&self, node: &str, command: &[String]) -> Result<i32> {
        let host = self.host(node)?;
        let pid = self.init_pid(host).ok_or_else(|| LabError::NotRunning(node.into()))?;
        crate::host::exec(pid, command)
    }

    /// Fails if the disk's power could not be cut. The host is off in any case.
    fn power_off(&self, host: &HostFile) -> Result<()> {
        let (pid, paths) = (self.init_pid(host), self.paths(host));
        // The link goes first: other hosts must not notice how the processes end.
        match self.file.router_of(host) {
            Some(own) => router::disconnect_host(&self.file, own, host),
            None => wire::disconnect_host(&self.file, host),
        }
        // Nor must clients on the daemon's socket notice how the disk ends.
        if let Some(daemon) = pid.and_then(|init| self.daemon_pid(host, init)).filter(|_| paths.disk_image.exists()) {
            let _ = kill(Pid::from_raw(daemon), Signal::SIGSTOP);
            within(Duration::from_secs(1), || is_stopped(daemon));
        }
        // Before the processes end: with them go their overlay mounts, and that syncs the disk.
        let cut = disk::cut_power(&paths);
        if let Some(pid) = pid {
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            // The kernel ends every process in the PID namespace before pid 1 ends.
            within(Duration::from_secs(10), || {
                cgroup::thaw(&self.file.name, &host.name);
                has_ended(pid)
            });
        }
        let _ = std::fs::remove_file(paths.pid);
        cgroup::remove(&self.file.name, Some(&host.name));
        cut
    }

    /// Ends a host as in a power failure. Its data root then shows what the host will find at its next start.
    pub fn kill(&self, node: &str) -> Result<()> {
        let host = self.host(node)?;
        if self.init_pid(host).is_none() {
            return Err(LabError::NotRunning(node.into()));
        }
        self.power_off(host)?;
        let paths = self.paths(host);
        if paths.disk_image.exists() {
            disk::detach(&paths);
        }
        disk::attach(&paths)
    }

    /// Starts a killed host with its old disk, and waits for its daemon.
    pub fn start(&self, node: &str, program: &Path) -> Result<()> {
        let host = self.host(node)?;
        if self.init_pid(host).is_some() {
            return Err(LabError::Running(node.into()));
        }
        self.boot(host, program)?;
        self.await_daemon(host)
    }

    /// Stops a host's daemon with SIGTERM, starts it again, and waits for it. Containers keep running. If the daemon is
    /// gone already, it is only started.
    pub fn restart(&self, node: &str) -> Result<()> {
        let host = self.host(node)?;
        let init = self.init_pid(host).ok_or_else(|| LabError::NotRunning(node.into()))?;
        let paths = self.paths(host);
        std::fs::write(&paths.restart_request, "").map_err(file("cannot write", &paths.restart_request))?;
        kill(Pid::from_raw(init), WAKE)
            .map_err(|e| LabError::Io { what: format!("cannot signal host {node}"), source: e.into() })?;
        if !within(STOP_DEADLINE, || !paths.restart_request.exists()) {
            return Err(LabError::NotStopped { node: node.into(), seconds: STOP_DEADLINE.as_secs(), log: paths.log });
        }
        self.await_daemon(host)
    }

    /// Cuts the named hosts off from all others and from this machine. They can still reach each other.
    pub fn partition(&mut self, nodes: &[String]) -> Result<()> {
        nodes.iter().try_for_each(|node| self.check_port(node))?;
        self.file.cut_off = nodes.to_vec();
        self.file.save(&self.root)?;
        wire::apply_partition(&self.file)
    }

    /// Makes a host lose packets; a loss of 0 ends it. A loss of 100% in one direction is a one-way partition.
    pub fn lose(&mut self, node: &str, loss: Loss) -> Result<()> {
        self.check_port(node)?;
        if let Some(percent) = [loss.to_host_percent, loss.from_host_percent].into_iter().find(|p| *p > 100) {
            return Err(LabError::Percent(percent));
        }
        if loss == Loss::default() {
            self.file.loss.remove(node);
        } else {
            self.file.loss.insert(node.to_owned(), loss);
        }
        self.file.save(&self.root)?;
        wire::apply_loss(&self.file)
    }

    /// Gives a host's router another address, as a provider does. Returns the new one.
    pub fn readdress(&mut self, node: &str) -> Result<Ipv4Addr> {
        let own = self.file.router_of(self.host(node)?).cloned().ok_or_else(|| LabError::NoRouter(node.into()))?;
        let is_free = |octet: &u8| self.file.routers.iter().all(|router| router.outside != *octet);
        // An address is used again as late as possible, because other hosts remember its MAC.
        let highest = self.file.routers.iter().map(|router| router.outside).max().unwrap_or_default();
        let mut octets = SPARE_OCTETS.filter(|octet| *octet > highest).chain(SPARE_OCTETS);
        let octet = octets.find(is_free).ok_or(LabError::NoAddress)?;
        router::readdress(&self.file, &own, self.file.on_switch(octet))?;
        for router in self.file.routers.iter_mut().filter(|router| router.number == own.number) {
            router.outside = octet;
        }
        self.file.save(&self.root)?;
        Ok(self.file.on_switch(octet))
    }

    /// Ends the partition and all packet loss.
    pub fn heal(&mut self) -> Result<()> {
        self.file.loss.clear();
        self.partition(&[])?;
        wire::apply_loss(&self.file)
    }

    /// Stops a host's daemon with SIGSTOP, or continues it. Other hosts see a daemon that is late, not dead. Containers
    /// and other processes on the host keep running.
    pub fn pause(&self, node: &str, paused: bool) -> Result<()> {
        let host = self.host(node)?;
        let init = self.init_pid(host).ok_or_else(|| LabError::NotRunning(node.into()))?;
        let daemon = self.daemon_pid(host, init).ok_or_else(|| LabError::NoDaemonProcess(node.into()))?;
        let signal = if paused { Signal::SIGSTOP } else { Signal::SIGCONT };
        kill(Pid::from_raw(daemon), signal)
            .map_err(|e| LabError::Io { what: format!("cannot signal the daemon of {node}"), source: e.into() })?;
        // The kernel stops the process a moment after the signal.
        if !within(Duration::from_secs(5), || is_stopped(daemon) == paused) {
            let what = format!("the daemon of {node} did not react to the signal");
            return Err(LabError::Io { what, source: std::io::ErrorKind::TimedOut.into() });
        }
        Ok(())
    }

    /// Pid of the daemon in this machine's numbering: the child of the host's pid 1 that wrote the pid file.
    fn daemon_pid(&self, host: &HostFile, init: i32) -> Option<i32> {
        let on_host = std::fs::read_to_string(self.paths(host).run.join("skep.pid")).ok()?;
        let children = std::fs::read_to_string(format!("/proc/{init}/task/{init}/children")).ok()?;
        children.split_whitespace().filter_map(|pid| pid.parse().ok()).find(|pid| {
            status_line(*pid, "NSpid:").is_some_and(|pids| pids.split_whitespace().last() == Some(on_host.trim()))
        })
    }

    /// Removes the lab: processes, namespaces, links, mounts, cgroups and files.
    pub fn down(&self) {
        // The kernel takes some time to end a namespace, so all hosts go at once.
        std::thread::scope(|scope| {
            for host in &self.file.hosts {
                scope.spawn(|| self.power_off(host).ok());
            }
        });
        for host in &self.file.hosts {
            disk::detach(&self.paths(host));
        }
        if self.file.has_uplink {
            uplink::disconnect(&self.file);
        }
        self.file.routers.iter().for_each(|one| router::remove(&self.file, one));
        wire::drop_switch(&self.file);
        cgroup::remove(&self.file.name, None);
        let _ = std::fs::remove_dir_all(self.root.join(&self.file.name));
        // The folders that all labs share go with the last one, but not while another one is coming up.
        let _turn = state::take_turn(&self.root);
        if std::fs::remove_dir(&self.root).is_ok() {
            cgroup::remove_shared_parent();
        }
    }
}

fn client(socket: &Path) -> Result<BlockingClient> {
    BlockingClient::new(format!("unix://{}", socket.display()), API_TIMEOUT).map_err(file("cannot connect to", socket))
}

/// Rest of the line in `/proc/<pid>/status` that starts with `key`.
fn status_line(pid: i32, key: &str) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix(key)).map(|rest| rest.trim().to_owned())
}

/// A zombie counts, because the init of a container or a VM may take a second to reap it.
fn has_ended(pid: i32) -> bool {
    let is_last_thread = || status_line(pid, "Threads:").is_none_or(|threads| threads == "1");
    status_line(pid, "State:").is_none_or(|state| state.starts_with('Z') && is_last_thread())
}

fn is_stopped(pid: i32) -> bool {
    status_line(pid, "State:").is_some_and(|state| state.starts_with('T'))
}
