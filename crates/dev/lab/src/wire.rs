//! The virtual network switch of a test cluster: a namespace with two bridges. `br0` connects the hosts and this
//! machine. Hosts that a partition cuts off move to `br1`, where they reach only each other.
//!
//! A host behind NAT has a router in a namespace of its own, which takes the host's place and address on the switch.
//!
//! Every netlink socket is opened on a thread of its own that has entered the socket's namespace.

use std::fs::File;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::{Path, PathBuf};

use futures_util::TryStreamExt;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use rtnetlink::{Handle, LinkBridge, LinkUnspec, LinkVeth, RouteMessageBuilder};

use skep_net::nft::expr::Compare;
use skep_net::nft::{
    Chain, ChainType, Family, Hook, HookPoint, NftError, NftSocket, Ownership, Rule, Table, Verdict, removal,
};

use crate::state::{HostFile, LabFile, Loss};
use crate::{LabError, Result, file};

const NETNS_FOLDER: &str = "/run/netns";
/// Every host asks for every other, and this machine hands each request to all: 200 hosts cause 8 million packets.
const MAX_HOSTS_WITH_ARP: usize = 50;

/// `/run/netns/skep-<lab>-<node>`, where `ip netns exec` finds the host.
pub(crate) fn netns_path(lab: &str, node: &str) -> PathBuf {
    Path::new(NETNS_FOLDER).join(format!("skep-{lab}-{node}"))
}

fn switch_path(lab: &str) -> PathBuf {
    netns_path(lab, "switch")
}

fn router_path(lab: &str, node: &str) -> PathBuf {
    netns_path(lab, &format!("{node}-nat"))
}

pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> LabError {
    let what = what.into();
    move |source| LabError::Io { what, source }
}

fn netlink(what: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> LabError {
    let what = what.into();
    move |source| LabError::Netlink { what, source }
}

/// Creates an empty namespace and keeps it with a bind mount.
pub(crate) fn make_netns(path: &Path) -> Result<()> {
    let folder = Path::new(NETNS_FOLDER);
    std::fs::create_dir_all(folder).map_err(file("cannot create", folder))?;
    share(folder).map_err(|e| file("cannot share", folder)(e.into()))?;
    File::create(path).map_err(file("cannot create", path))?;
    let target = path.to_owned();
    let made = std::thread::spawn(move || -> nix::Result<()> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        mount(Some("/proc/thread-self/ns/net"), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)
    })
    .join();
    match made {
        Ok(Ok(())) => Ok(()),
        Ok(Err(e)) => Err(file("cannot create the namespace", path)(e.into())),
        Err(_) => Err(file("cannot create the namespace", path)(std::io::Error::other("thread panicked"))),
    }
}

/// Makes the folder a shared mount. The first `ip netns add` on a machine does so, too: if a lab is up by then, that
/// mount would cover the lab's, which could not be removed any more.
fn share(folder: &Path) -> nix::Result<()> {
    let shared = || mount(None::<&str>, folder, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>);
    match shared() {
        // The folder is not a mount yet.
        Err(nix::errno::Errno::EINVAL) => {
            mount(Some(folder), folder, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
            shared()
        }
        done => done,
    }
}

/// Removes the mount of a namespace, if there is one. The namespace ends with its last process.
pub(crate) fn drop_netns(path: &Path) {
    let _ = umount2(path, MntFlags::MNT_DETACH);
    let _ = std::fs::remove_file(path);
}

/// Runs `job` with a netlink handle for the namespace at `netns`, or for this one.
fn with_netlink<T: Send, F>(netns: Option<&Path>, job: F) -> Result<T>
where
    F: AsyncFnOnce(Handle) -> Result<T> + Send,
{
    std::thread::scope(|scope| {
        scope
            .spawn(move || {
                if let Some(path) = netns {
                    let ns = File::open(path).map_err(file("cannot open", path))?;
                    setns(&ns, CloneFlags::CLONE_NEWNET).map_err(|e| file("cannot enter", path)(e.into()))?;
                }
                let runtime =
                    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(io("no runtime"))?;
                runtime.block_on(async {
                    let (connection, handle, _) =
                        rtnetlink::new_connection().map_err(io("cannot open a netlink socket"))?;
                    let driver = tokio::spawn(connection);
                    let result = job(handle).await;
                    driver.abort();
                    result
                })
            })
            .join()
            .unwrap_or_else(|_| Err(io("a netlink thread")(std::io::Error::other("panicked"))))
    })
}

async fn index_of(handle: &Handle, name: &str) -> Result<u32> {
    let mut links = handle.link().get().match_name(name.to_owned()).execute();
    match links.try_next().await {
        Ok(Some(link)) => Ok(link.header.index),
        Ok(None) => Err(io(format!("link {name}"))(std::io::Error::from(std::io::ErrorKind::NotFound))),
        Err(e) => Err(netlink(format!("cannot look up link {name}"))(e)),
    }
}

async fn bring_up(handle: &Handle, index: u32) -> Result<()> {
    handle
        .link()
        .set(LinkUnspec::new_with_index(index).up().build())
        .execute()
        .await
        .map_err(netlink("cannot bring up a link"))
}

async fn add_address(handle: &Handle, index: u32, address: Ipv4Addr) -> Result<()> {
    handle
        .address()
        .add(index, IpAddr::V4(address), 24)
        .execute()
        .await
        .map_err(netlink(format!("cannot add address {address} to a link")))
}

/// Connects a namespace to the switch: creates a veth pair whose one end stays on `br0`, and moves the other to the
/// namespace of `target` as `name`.
pub(crate) fn connect(
    lab: &str,
    port: &str,
    target: &Path,
    name: &str,
    address: Ipv4Addr,
    gateway: Option<Ipv4Addr>,
) -> Result<()> {
    let target_file = File::open(target).map_err(file("cannot open", target))?;
    let far_end = format!("{port}p");
    with_netlink(Some(&switch_path(lab)), async |handle: Handle| {
        let bridge = index_of(&handle, "br0").await?;
        handle
            .link()
            .add(LinkVeth::new(port, &far_end).build())
            .execute()
            .await
            .map_err(netlink(format!("cannot create link {port}")))?;
        let switch_end = index_of(&handle, port).await?;
        let host_end = index_of(&handle, &far_end).await?;
        let attach = LinkUnspec::new_with_index(switch_end).controller(bridge).up().build();
        handle.link().set(attach).execute().await.map_err(netlink("cannot attach a link to the switch"))?;
        let mac = mac_of(address).to_vec();
        let send =
            LinkUnspec::new_with_index(host_end).name(name).address(mac).setns_by_fd(target_file.as_raw_fd()).build();
        handle.link().set(send).execute().await.map_err(netlink("cannot move a link to its host"))
    })?;
    configure(target, name, address, gateway)
}

/// The MAC follows from the address, so that the ARP tables of other hosts stay right when a host starts again.
fn mac_of(address: Ipv4Addr) -> [u8; 6] {
    let [.., subnet, number] = address.octets();
    [2, 0x5b, 0, 0, subnet, number]
}

/// Gives a host permanent ARP entries for all others.
fn add_neighbours(lab: &LabFile, host: &HostFile) -> Result<()> {
    with_netlink(Some(&netns_path(&lab.name, &host.name)), async |handle: Handle| {
        let index = index_of(&handle, "eth0").await?;
        for address in lab.hosts.iter().filter(|other| other.name != host.name).map(|other| lab.address(other)) {
            let entry = handle.neighbours().add(index, address.into()).link_layer_address(&mac_of(address));
            entry.replace().execute().await.map_err(netlink(format!("cannot add an ARP entry for {address}")))?;
        }
        Ok(())
    })
}

/// Brings a link up with an address, and with a default route through `gateway`.
pub(crate) fn configure(netns: &Path, name: &str, address: Ipv4Addr, gateway: Option<Ipv4Addr>) -> Result<()> {
    with_netlink(Some(netns), async |handle: Handle| {
        if let Ok(lo) = index_of(&handle, "lo").await {
            bring_up(&handle, lo).await?;
        }
        let index = index_of(&handle, name).await?;
        add_address(&handle, index, address).await?;
        bring_up(&handle, index).await?;
        if let Some(gateway) = gateway {
            let route = RouteMessageBuilder::<Ipv4Addr>::new().gateway(gateway).build();
            handle.route().add(route).execute().await.map_err(netlink("cannot add the default route"))?;
        }
        Ok(())
    })
}

/// This machine's interface in the lab's network.
pub(crate) fn machine_link(lab: &LabFile) -> String {
    format!("skeplab{}", lab.subnet_index)
}

/// Creates the switch, and connects this machine.
pub(crate) fn make_switch(lab: &LabFile) -> Result<()> {
    make_netns(&switch_path(&lab.name))?;
    with_netlink(Some(&switch_path(&lab.name)), async |handle: Handle| {
        for bridge in ["br0", "br1"] {
            handle
                .link()
                .add(LinkBridge::new(bridge).build())
                .execute()
                .await
                .map_err(netlink(format!("cannot create bridge {bridge}")))?;
            let index = index_of(&handle, bridge).await?;
            bring_up(&handle, index).await?;
        }
        Ok(())
    })?;
    connect(&lab.name, "machine", Path::new("/proc/self/ns/net"), &machine_link(lab), lab.machine_address(), None)
}

/// Keeps this machine from routing the lab's packets on. It does so by default if it runs Docker, or is a router.
pub(crate) fn forbid_forwarding(lab: &LabFile) -> Result<()> {
    let setting = Path::new("/proc/sys/net/ipv4/conf").join(machine_link(lab)).join("forwarding");
    std::fs::write(&setting, "0").map_err(file("cannot write", &setting))
}

/// Drops packets to private addresses of other hosts before they leave a namespace for the switch. Hosts try such
/// addresses, and this machine would route the packets to its own network.
pub(crate) fn confine(netns: &Path) -> Result<()> {
    let private = ipnet::Ipv4Net::new_assert(Ipv4Addr::new(10, 92, 0, 0), 16);
    let rules = vec![Rule::new().output("eth0").destination_subnet(Compare::Equal, private).verdict(Verdict::Drop)];
    let mut table = Table::new(Family::Ip, "confine", Ownership::Shared);
    table.chain("leaving", Chain::base(Hook::new(ChainType::Filter, HookPoint::Postrouting, 0), rules));
    let namespace = File::open(netns).map_err(file("cannot open", netns))?;
    let applied = NftSocket::open(namespace).and_then(|mut socket| socket.apply(None, &table));
    applied.map(drop).map_err(|source| LabError::Nft { what: "cannot confine private addresses".into(), source })
}

/// Creates a host's namespace, and connects it.
pub(crate) fn connect_host(lab: &LabFile, host: &HostFile) -> Result<()> {
    let path = netns_path(&lab.name, &host.name);
    drop_netns(&path);
    make_netns(&path)?;
    let Some(private) = host.private_address() else {
        if !lab.routers.is_empty() || lab.hosts.iter().any(|other| other.is_behind_nat) {
            confine(&path)?;
        }
        connect(&lab.name, &host.name, &path, "eth0", lab.address(host), Some(lab.machine_address()))?;
        return if lab.hosts.len() > MAX_HOSTS_WITH_ARP { add_neighbours(lab, host) } else { Ok(()) };
    };
    let router = router_path(&lab.name, &host.name);
    drop_netns(&router);
    make_netns(&router)?;
    confine(&router)?;
    translate(&router, lab.address(host), private)?;
    let host_file = File::open(&path).map_err(file("cannot open", &path))?;
    with_netlink(Some(&router), async |handle: Handle| {
        let pair = LinkVeth::new("inside", "host").build();
        handle.link().add(pair).execute().await.map_err(netlink("cannot create the link to a NAT router"))?;
        let host_end = index_of(&handle, "host").await?;
        let send = LinkUnspec::new_with_index(host_end).name("eth0").setns_by_fd(host_file.as_raw_fd()).build();
        handle.link().set(send).execute().await.map_err(netlink("cannot move a link to its host"))
    })?;
    configure(&router, "inside", host.router_address(), None)?;
    configure(&path, "eth0", private, Some(host.router_address()))?;
    connect(&lab.name, &host.name, &router, "eth0", lab.address(host), Some(lab.machine_address()))
}

/// Makes a namespace a router that translates between two addresses and keeps the ports. As in the strictest clouds,
/// it drops packets from another source address, and the host does not reach its own public address.
fn translate(router: &Path, public: Ipv4Addr, private: Ipv4Addr) -> Result<()> {
    let mut table = Table::new(Family::Ip, "nat", Ownership::Shared);
    let inward = vec![Rule::new().input("eth0").destination(public).dnat(private)];
    table.chain("inward", Chain::base(Hook::new(ChainType::Nat, HookPoint::Prerouting, -100), inward));
    let outward = vec![Rule::new().output("eth0").source(private).snat(public)];
    table.chain("outward", Chain::base(Hook::new(ChainType::Nat, HookPoint::Postrouting, 100), outward));
    let only_own = vec![
        Rule::new().input("inside").source_outside(private.into()).verdict(Verdict::Drop),
        Rule::new().input("inside").destination(public).verdict(Verdict::Drop),
    ];
    table.chain("check", Chain::base(Hook::new(ChainType::Filter, HookPoint::Prerouting, -300), only_own));
    let namespace = File::open(router).map_err(file("cannot open", router))?;
    let applied = NftSocket::open(namespace).and_then(|mut socket| socket.apply(None, &table));
    applied.map_err(|source| LabError::Nft { what: "cannot set up a NAT router".into(), source })?;
    // The file belongs to the namespace of the thread that opens it.
    with_netlink(Some(router), async |_| {
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").map_err(io("cannot turn on forwarding in a NAT router"))
    })
}

/// Disconnects a host. Its end of the link goes with its namespace; the switch's end is deleted, so that other hosts
/// hear nothing more.
pub(crate) fn disconnect_host(lab: &LabFile, host: &HostFile) {
    let _ = with_netlink(Some(&switch_path(&lab.name)), async |handle: Handle| {
        let index = index_of(&handle, &host.name).await?;
        handle.link().del(index).execute().await.map_err(netlink("cannot delete a link"))
    });
    drop_netns(&netns_path(&lab.name, &host.name));
    drop_netns(&router_path(&lab.name, &host.name));
}

/// Moves the hosts in `cut_off` to the second bridge, and all others to the first.
pub(crate) fn apply_partition(lab: &LabFile) -> Result<()> {
    with_netlink(Some(&switch_path(&lab.name)), async |handle: Handle| {
        let (main, aside) = (index_of(&handle, "br0").await?, index_of(&handle, "br1").await?);
        for host in &lab.hosts {
            // A killed host has no link. It gets one when it starts.
            let Ok(index) = index_of(&handle, &host.name).await else { continue };
            let bridge = if lab.cut_off.contains(&host.name) { aside } else { main };
            let message = LinkUnspec::new_with_index(index).controller(bridge).build();
            handle.link().set(message).execute().await.map_err(netlink("cannot move a link between the bridges"))?;
        }
        Ok(())
    })
}

/// Applies the packet loss of all connected hosts.
pub(crate) fn apply_loss(lab: &LabFile) -> Result<()> {
    let switch = switch_path(&lab.name);
    let namespace = File::open(&switch).map_err(file("cannot open", &switch))?;
    let nft = |what: String| move |e: NftError| LabError::Nft { what, source: e };
    let mut socket = NftSocket::open(namespace).map_err(nft("cannot open a netfilter socket".into()))?;
    let present = socket.tables(Family::Netdev, "loss-").map_err(nft("cannot list packet loss rules".into()))?;
    for host in &lab.hosts {
        let name = format!("loss-{}", host.name);
        if present.contains(&name) {
            socket
                .send(&removal(Family::Netdev, &name))
                .map_err(nft(format!("cannot remove the packet loss of {}", host.name)))?;
        }
        let loss = lab.loss.get(&host.name).copied().unwrap_or_default();
        // A killed host has no link. Its loss is applied when it starts.
        if loss == Loss::default() || !has_link(&switch, &host.name) {
            continue;
        }
        let drop = |percent| vec![Rule::new().percent(percent).verdict(Verdict::Drop)];
        let mut table = Table::new(Family::Netdev, name, Ownership::Shared);
        if loss.from_host_percent > 0 {
            table.chain("from", Chain::base(Hook::ingress(&host.name), drop(loss.from_host_percent)));
        }
        if loss.to_host_percent > 0 {
            table.chain("to", Chain::base(Hook::egress(&host.name), drop(loss.to_host_percent)));
        }
        socket.apply(None, &table).map_err(nft(format!("cannot set the packet loss of {}", host.name)))?;
    }
    Ok(())
}

fn has_link(netns: &Path, name: &str) -> bool {
    with_netlink(Some(netns), async |handle: Handle| index_of(&handle, name).await).is_ok()
}

/// Removes the switch with all links that it still has.
pub(crate) fn drop_switch(lab: &LabFile) {
    let _ = with_netlink(None, async |handle: Handle| {
        let index = index_of(&handle, &machine_link(lab)).await?;
        handle.link().del(index).execute().await.map_err(netlink("cannot delete this machine's link"))
    });
    drop_netns(&switch_path(&lab.name));
}

/// Reserves 10.91.x.0/24 while the socket is open, unless this machine uses it. An abstract socket is seen in the whole
/// network namespace, also from a chroot that has labs of its own.
pub(crate) fn reserve(subnet_index: u8) -> Option<UnixListener> {
    let link = format!("skeplab{subnet_index}");
    let reservation = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&link).ok()?).ok()?;
    (!Path::new("/sys/class/net").join(link).exists()).then_some(reservation)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_subnet_is_reserved_once() {
        let first = super::reserve(255);
        assert!(first.is_some() && super::reserve(255).is_none());
    }
}
