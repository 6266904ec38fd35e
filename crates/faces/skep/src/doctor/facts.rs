//! Examines this host for `skep doctor`. It reads files of the kernel and of the distribution, and runs small
//! experiments, such as mounting an overlay file system.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use skep_model::networking::doctor::{Feature, Finding};
use skep_model::nodes::crash::Crash;

use super::configuration::{self, Configuration};
use super::parse;

#[derive(Clone, Debug, Default)]
pub(super) struct Facts {
    pub(super) configuration: Configuration,
    pub(super) kernel: String,
    pub(super) apparmor: skep_engine::apparmor::Support,
    /// `None` if it could not be tested.
    pub(super) lacks: Option<BTreeSet<Feature>>,
    pub(super) data_root: PathBuf,
    pub(super) filesystem: String,
    /// Result of mounting an overlay on the data root; `None` if it was not tried.
    pub(super) overlay: Option<Result<(), String>>,
    /// Version of cgroups, 1 or 2.
    pub(super) cgroup: u8,
    pub(super) controllers: BTreeSet<String>,
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
    pub(super) free_inodes: u64,
    pub(super) total_inodes: u64,
    /// The software for replicated volumes that this host lacks, as the rest of a sentence.
    pub(super) lack_of_drbd: Option<String>,
    pub(super) has_block_copies: bool,
    /// A skep daemon runs on this host.
    pub(super) daemon: bool,
    pub(super) dockerd: Option<u32>,
    pub(super) forwarding: bool,
    pub(super) forwarding_reset_by: Option<String>,
    /// Rules that drop packets of containers; `None` if they could not be read.
    pub(super) firewall: Option<Vec<Finding>>,
    pub(super) has_free_subnet: bool,
    /// Interface of the default route, and its MTU.
    pub(super) uplink: Option<(String, u32)>,
    pub(super) bridge_mtu: u32,
    /// Programs that use the ports of a swarm.
    pub(super) ports: Vec<Port>,
    /// The address that this manager advertises, if the host no longer has it.
    pub(super) lost_address: Option<Ipv4Addr>,
    pub(super) year: i32,
    pub(super) clock_synchronized: bool,
    pub(super) name_servers: Vec<String>,
    pub(super) name_servers_are_local: bool,
    pub(super) authorities: Option<PathBuf>,
    /// The crashes of skep's processes since the boot, with their ages. The newest is the last.
    pub(super) crashes: Vec<(Crash, Duration)>,
    /// Seconds until this node's certificate begins and until it expires; `None` outside a swarm.
    pub(super) node_certificate_seconds: Option<[i64; 2]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Port {
    pub(super) number: u16,
    pub(super) protocol: &'static str,
    pub(super) holder: String,
    pub(super) is_ours: bool,
}

const TCP_PORTS: [u16; 2] = [2377, 7946];
const UDP_PORTS: [u16; 3] = [7946, 4789, 4790];
/// Files in which distributions keep the trusted certificate authorities.
const AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
const DOCKER0_MTU: u32 = 1500;

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

impl Facts {
    /// Examines this host. Test mounts are in a mount namespace of this process, which ends with it.
    pub(super) fn gather(data_root: Option<&Path>) -> Self {
        let (configuration, config) = configuration::read();
        let data_root = data_root.unwrap_or(&config.data_root);
        let is_root = nix::unistd::geteuid().is_root() && own_mounts().is_ok();
        let place = data_root.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("/"));
        let space = nix::sys::statvfs::statvfs(place).ok();
        let space = |value: fn(&nix::sys::statvfs::Statvfs) -> u64| space.as_ref().map_or(0, value);
        let processes = processes();
        let (cgroup, controllers) = controllers();
        let resolv = parse::name_servers(&read("/etc/resolv.conf"), &read("/run/systemd/resolve/resolv.conf"));
        let daemon = processes.values().any(Process::is_skep_daemon);
        let pools = config.address_pools().unwrap_or_default();
        let now = jiff::Timestamp::now();
        Self {
            configuration,
            apparmor: skep_engine::apparmor::support(),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            lacks: is_root.then(skep_net::missing_features),
            data_root: data_root.to_owned(),
            filesystem: skep_engine::file_system(&read("/proc/self/mountinfo"), place).to_owned(),
            overlay: is_root.then(|| try_overlay(place).map_err(|error| error.to_string())),
            cgroup,
            controllers,
            free_bytes: space(|s| s.blocks_available() * s.fragment_size()),
            total_bytes: space(|s| s.blocks() * s.fragment_size()),
            free_inodes: space(|s| s.files_available()),
            total_inodes: space(|s| s.files()),
            lack_of_drbd: skep_drbd::support::lacking_software(),
            has_block_copies: skep_drbd::Replicas::new(data_root, &config.exec_root)
                .data_files()
                .is_ok_and(|files| !files.is_empty()),
            daemon,
            dockerd: processes.iter().find(|(_, process)| process.name == "dockerd").map(|(pid, _)| *pid),
            forwarding: read("/proc/sys/net/ipv4/ip_forward").trim() == "1",
            forwarding_reset_by: parse::last_to_forbid_forwarding(&sysctl_files()),
            // A kernel without nf_tables has no rules. That is a finding of its own.
            firewall: is_root.then(|| skep_net::firewall_obstacles(daemon).unwrap_or_default()),
            has_free_subnet: skep_net::has_free_subnet(&pools).unwrap_or(true),
            uplink: parse::default_link(&read("/proc/net/route")).and_then(|link| Some((link.clone(), mtu(&link)?))),
            bridge_mtu: mtu("docker0").or(u32::try_from(config.mtu).ok()).unwrap_or(DOCKER0_MTU),
            ports: ports(&processes),
            lost_address: lost_address(data_root),
            year: now.to_zoned(jiff::tz::TimeZone::UTC).year().into(),
            clock_synchronized: super::sys::clock_is_synchronized(),
            name_servers_are_local: config.dns.is_empty() && resolv.iter().all(|server| parse::is_loopback(server)),
            name_servers: resolv,
            crashes: skep_os::crashes::list(&config.exec_root).into_iter().map(with_age).collect(),
            authorities: AUTHORITIES.iter().map(PathBuf::from).find(|file| file.exists()),
            node_certificate_seconds: certificate_dates(data_root).map(|dates| dates.map(|it| it - now.as_second())),
        }
    }
}

fn lost_address(data_root: &Path) -> Option<Ipv4Addr> {
    let IpAddr::V4(advertised) = skep_node::manager_address(&data_root.join("swarm"))? else { return None };
    let interfaces = nix::ifaddrs::getifaddrs().ok()?;
    let own = Vec::from_iter(interfaces.filter_map(|interface| Some(interface.address?.as_sockaddr_in()?.ip())));
    skep_provision::network::is_lost(advertised, &own).then_some(advertised)
}

fn with_age(crash: Crash) -> (Crash, Duration) {
    let age = skep_os::clock::now().since(crash.at);
    (crash, age)
}

fn own_mounts() -> nix::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>)
}

/// Mounts an overlay as the engine does, and deletes a file of the lower directory in it. On some file systems the
/// mount works, but the file stays visible.
fn try_overlay(place: &Path) -> std::io::Result<()> {
    let folder = place.join(format!(".skep-doctor-{}", std::process::id()));
    let path = |name: &str| folder.join(name);
    let attempt = || -> std::io::Result<()> {
        for name in ["lower", "upper", "work", "merged"] {
            fs::create_dir_all(path(name))?;
        }
        fs::write(path("lower").join("file"), "")?;
        let options = format!(
            "lowerdir={},upperdir={},workdir={}",
            path("lower").display(),
            path("upper").display(),
            path("work").display()
        );
        let options = if skep_os::machine::is_in_user_namespace() { options + ",userxattr" } else { options };
        mount(Some("overlay"), &path("merged"), Some("overlay"), MsFlags::empty(), Some(options.as_str()))?;
        let removed = fs::remove_file(path("merged").join("file")).and_then(|()| fs::read_dir(path("merged")));
        let left = removed.map(Iterator::count);
        umount2(&path("merged"), MntFlags::MNT_DETACH)?;
        match left? {
            0 => Ok(()),
            _ => Err(std::io::Error::other("deleted files stay visible (the file system does not store file types)")),
        }
    };
    let result = attempt();
    let _ = fs::remove_dir_all(&folder);
    result
}

struct Process {
    name: String,
    arguments: Vec<String>,
}

impl Process {
    fn is_skep_daemon(&self) -> bool {
        self.name == "skep" && self.arguments.get(1).is_some_and(|word| word == "daemon")
    }
}

fn processes() -> BTreeMap<u32, Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let process = |pid: u32| {
        let arguments = read(format!("/proc/{pid}/cmdline")).split('\0').map(str::to_owned).collect();
        (pid, Process { name: read(format!("/proc/{pid}/comm")).trim().to_owned(), arguments })
    };
    pids.map(process).collect()
}

fn controllers() -> (u8, BTreeSet<String>) {
    let root = Path::new("/sys/fs/cgroup");
    match fs::read_to_string(root.join("cgroup.controllers")) {
        Ok(text) => (2, parse::words(&text)),
        // cgroup v1 has one folder per hierarchy. Some are named like `cpu,cpuacct`.
        Err(_) => {
            let folders = fs::read_dir(root).into_iter().flatten().flatten();
            let names = folders.map(|folder| folder.file_name().to_string_lossy().into_owned());
            (1, names.flat_map(|name| parse::words(&name)).collect())
        }
    }
}

/// Settings files, in the order in which systemd and sysctl(8) load them.
fn sysctl_files() -> Vec<(String, String)> {
    let mut files = BTreeMap::new();
    for folder in ["/usr/lib/sysctl.d", "/run/sysctl.d", "/etc/sysctl.d"] {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            files.insert(entry.file_name(), entry.path());
        }
    }
    let last = PathBuf::from("/etc/sysctl.conf");
    files.into_values().chain([last]).map(|path| (path.display().to_string(), read(&path))).collect()
}

fn mtu(link: &str) -> Option<u32> {
    read(format!("/sys/class/net/{link}/mtu")).trim().parse().ok()
}

fn ports(processes: &BTreeMap<u32, Process>) -> Vec<Port> {
    let of = |protocol: &'static str, wanted: &'static [u16]| {
        let files = [read(format!("/proc/net/{protocol}")), read(format!("/proc/net/{protocol}6"))];
        let taken: BTreeMap<u16, u64> = files.iter().flat_map(|text| parse::listeners(text, wanted)).collect();
        taken.into_iter().map(move |(number, inode)| (number, protocol, inode))
    };
    let taken: Vec<_> = of("tcp", &TCP_PORTS).chain(of("udp", &UDP_PORTS)).collect();
    let port = |(number, protocol, inode): (u16, &'static str, u64)| {
        // A socket without an inode is the kernel's: a VXLAN link. These share the port.
        let holder = (inode != 0).then(|| processes.iter().find(|(pid, _)| holds(**pid, inode)));
        let (holder, is_ours) = match holder {
            None => ("the kernel's VXLAN".to_owned(), true),
            // Newer kernels give such a socket an inode. Root would find any process that has it.
            Some(None) if protocol == "udp" && nix::unistd::geteuid().is_root() => {
                ("the kernel's VXLAN".to_owned(), true)
            }
            Some(None) => ("another program".to_owned(), false),
            Some(Some((pid, process))) => {
                (format!("{}, process {pid}", process.name), ["skep", "skep-tunnel"].contains(&&*process.name))
            }
        };
        Port { number, protocol, holder, is_ours }
    };
    taken.into_iter().map(port).collect()
}

fn holds(pid: u32, inode: u64) -> bool {
    let wanted = format!("socket:[{inode}]");
    let files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    files.filter_map(|file| fs::read_link(file.path()).ok()).any(|target| target.as_os_str() == wanted.as_str())
}

/// Start and end of this node's certificate, in seconds since 1970.
fn certificate_dates(data_root: &Path) -> Option<[i64; 2]> {
    let file = data_root.join("swarm/certificates/swarm-node.crt");
    let certificate = CertificateDer::from_pem_file(file).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&certificate).ok()?;
    Some([certificate.validity().not_before, certificate.validity().not_after].map(|time| time.timestamp()))
}
