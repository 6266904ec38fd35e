//! `skep bench-network`: benchmarks skep's container networking without the container engine or a swarm, for
//! `cargo xtask bench network`. Prints each result as a line `name value`.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, bail};
use ipnet::Ipv4Net;
use nix::sched::{CloneFlags, unshare};
use skep_model::services::service::Protocol;
use skep_model::worker::plan::{Backend, HostPlan, IngressPlan, MeshPort, OverlayPlan};
use skep_model::worker::sandbox::{EndpointRequest, NetworkMode, SandboxRequest};
use skep_model::{ContainerId, NetworkId};
use skep_net::link::Namespace;
use skep_net::{Net, NetConfig};

use crate::args::BenchNetworkCommand;

/// Address of `docker0`, which every host has.
const HOST: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);
const VIP: Ipv4Addr = on_overlay(2);
const PORT: u16 = 8080;
/// A connection that takes longer counts as failed. A lost first packet is sent again after a second.
const PATIENCE: Duration = Duration::from_millis(900);

const fn on_overlay(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 1, last)
}

pub(crate) fn run(command: &BenchNetworkCommand) -> anyhow::Result<ExitCode> {
    if let BenchNetworkCommand::Await { name, count, without } = command {
        return await_name(name, *count, without);
    }
    // Use a separate network namespace. This process has no other threads yet.
    unshare(CloneFlags::CLONE_NEWNET).context("cannot leave the network namespace")?;
    let root = PathBuf::from(format!("/run/skep-bench-{}", std::process::id()));
    crate::daemon::raise_open_files_limit()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = runtime.block_on(async {
        let (data_root, exec_root) = (root.join("data"), root.join("exec"));
        let tag = format!("{:04x}", std::process::id() & 0xffff);
        let net = Net::open(NetConfig::new(&data_root, &exec_root, &tag, skep_agent::dns::answer)).await?;
        let measured = match command {
            BenchNetworkCommand::Services => services(&net).await,
            BenchNetworkCommand::Swaps { count, mesh } => swaps(&net, *count, *mesh).await,
            BenchNetworkCommand::Await { .. } => Ok(()),
        };
        net.retain_sandboxes(&[]).await?;
        net.apply(&Arc::default()).await;
        net.close().await;
        measured
    });
    let _ = std::fs::remove_dir_all(&root);
    result.map(|()| ExitCode::SUCCESS)
}

fn container(last: u8) -> ContainerId {
    ContainerId::from_bits([u128::from(last) << 120, 0])
}

fn network() -> NetworkId {
    NetworkId::from_bits(7)
}

/// A plan with one overlay, and this host's endpoint of the mesh on it.
fn plan() -> HostPlan {
    let overlay = OverlayPlan {
        name: "net".into(),
        vni: 4097,
        subnet: Some(Ipv4Net::new_assert(on_overlay(0), 24)),
        gateway: Some(on_overlay(1)),
        mtu: 1450,
        local: (3..240).map(on_overlay).collect(),
        ..OverlayPlan::default()
    };
    let ingress = IngressPlan {
        network_id: Some(network()),
        address: Some(Ipv4Net::new_assert(on_overlay(240), 24)),
        ..IngressPlan::default()
    };
    HostPlan {
        vtep: Some(HOST),
        vxlan_port: 4789,
        members: Vec::new(),
        overlays: [(network(), overlay)].into(),
        ingress: Some(ingress),
        ..HostPlan::default()
    }
}

/// A published port whose backends are port 80 of these tasks.
fn published(addresses: impl Iterator<Item = Ipv4Addr>) -> MeshPort {
    let backends: Vec<Backend> = addresses.map(|address| Backend { address, port: 80 }).collect();
    MeshPort { ring: backends.into(), ..MeshPort::default() }
}

async fn apply(net: &Net, plan: &HostPlan) -> anyhow::Result<Duration> {
    let plan = Arc::new(plan.clone());
    let begun = Instant::now();
    let report = net.apply(&plan).await;
    let took = begun.elapsed();
    match report.failures.first() {
        None => Ok(took),
        Some(failure) => bail!("{failure}"),
    }
}

/// Makes a container's namespace on the overlay, with no process in it.
async fn sandbox(net: &Net, last: u8) -> anyhow::Result<Namespace> {
    let request = SandboxRequest {
        container_id: container(last),
        container_name: format!("bench-{last}"),
        hostname: String::new(),
        domainname: String::new(),
        mode: NetworkMode::Private,
        is_task: true,
        is_pod: false,
        is_sealed: false,
        endpoints: vec![EndpointRequest {
            network: network().to_string(),
            address: Some(on_overlay(last)),
            ..EndpointRequest::default()
        }],
        publish: Vec::new(),
        dns: Vec::new(),
        dns_search: Vec::new(),
        dns_options: Vec::new(),
        extra_hosts: Vec::new(),
    };
    let made = net.setup_sandbox(&request).await?;
    Ok(Namespace::open(&made.netns.context("a sandbox has a namespace")?)?)
}

/// Applies a thousand services, each with a published port, a VIP and three tasks on another host: first all at once,
/// then with a change to one of them.
async fn services(net: &Net) -> anyhow::Result<()> {
    let mut plan = plan();
    apply(net, &plan).await?;
    sandbox(net, 11).await?;
    time_sandboxes(net, "network_sandbox_0_services_ms").await?;
    let address = |third: u8, n: u16| Ipv4Addr::from(u32::from(Ipv4Addr::new(10, third, 0, 1)) + u32::from(n));
    let elsewhere = Ipv4Addr::new(172, 17, 0, 77);
    let overlay = plan.overlays.get_mut(&network()).context("the overlay")?;
    let tasks = |n: u16| (0..3).map(move |k| address(9, n * 3 + k));
    overlay.remote = (0..1000).flat_map(tasks).map(|task| (task, elsewhere)).collect();
    overlay.balancers = (0..1000).map(|n| (address(8, n), tasks(n).collect::<Vec<_>>().into())).collect();
    let ingress = plan.ingress.as_mut().context("the mesh")?;
    let ports = |n| published(tasks(n));
    ingress.ports = (0..1000).map(|n| ((Protocol::Tcp, 20_000 + n), ports(n))).collect();
    let print = |name: &str, took: Duration| println!("{name} {:.3}", took.as_secs_f64() * 1e3);
    print("network_1000_services_applied_ms", apply(net, &plan).await?);
    for n in 0..50 {
        // The agent puts a service's backends into the containers and into the mesh.
        let overlay = plan.overlays.get_mut(&network()).context("the overlay")?;
        overlay.balancers.get_mut(&address(8, n)).context("a service")?.backends.pop();
        let ingress = plan.ingress.as_mut().context("the mesh")?;
        ingress.ports.get_mut(&(Protocol::Tcp, 20_000 + n)).context("a port")?.ring.backends.pop();
        print("network_one_backend_of_1000_changed_ms", apply(net, &plan).await?);
    }
    time_sandboxes(net, "network_sandbox_1000_services_ms").await
}

/// Measures the network's part of a container's start. Only the container 11 stays.
async fn time_sandboxes(net: &Net, figure: &str) -> anyhow::Result<()> {
    for last in 20..30 {
        let begun = Instant::now();
        sandbox(net, last).await?;
        println!("{figure} {:.3}", begun.elapsed().as_secs_f64() * 1e3);
    }
    net.retain_sandboxes(&[container(11)]).await?;
    Ok(())
}

/// Answers every connection with a line.
fn serve(namespace: &Namespace) -> anyhow::Result<()> {
    let listener = namespace.run(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 80)))??;
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = std::io::Write::write_all(&mut stream, b"here\n");
        }
    });
    Ok(())
}

#[derive(Default)]
struct Tally {
    made: AtomicUsize,
    failed: AtomicUsize,
    over: AtomicBool,
}

fn connect_until_over(address: SocketAddr, tally: &Tally) {
    while !tally.over.load(Ordering::Relaxed) {
        let connected = TcpStream::connect_timeout(&address, PATIENCE).and_then(|mut stream| {
            stream.set_read_timeout(Some(PATIENCE))?;
            // Read to the end, so that the server's side closes first and no server's queue of connections overflows.
            stream.read_to_string(&mut String::new())
        });
        tally.made.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = connected {
            tally.failed.fetch_add(1, Ordering::Relaxed);
            eprintln!("connection to {address}: {error}");
        }
    }
}

/// Replaces the backends of a service as fast as possible, while a client makes one connection after the other.
async fn swaps(net: &Net, count: usize, mesh: bool) -> anyhow::Result<()> {
    let with = |backends: &[u8]| {
        let mut plan = plan();
        let addresses = || backends.iter().map(|last| on_overlay(*last));
        for overlay in plan.overlays.values_mut() {
            overlay.balancers = [(VIP, addresses().collect::<Vec<_>>().into())].into();
        }
        if let Some(ingress) = &mut plan.ingress {
            ingress.ports = BTreeMap::from([((Protocol::Tcp, PORT), published(addresses()))]);
        }
        plan
    };
    let layouts = [with(&[11, 12, 13]), with(&[12, 13]), with(&[13, 11, 12, 13]), with(&[11])];
    apply(net, &layouts[0]).await?;
    for last in [11, 12, 13] {
        serve(&sandbox(net, last).await?)?;
    }
    let (client, address) = if mesh {
        (Namespace::current()?, SocketAddr::from((HOST, PORT)))
    } else {
        (sandbox(net, 20).await?, SocketAddr::from((VIP, 80)))
    };
    let tally = std::sync::Arc::new(Tally::default());
    let load = {
        let tally = tally.clone();
        std::thread::spawn(move || client.run(|| connect_until_over(address, &tally)))
    };
    let begun = Instant::now();
    for turn in 1..=count {
        apply(net, &layouts[turn % layouts.len()]).await?;
    }
    let took = begun.elapsed().as_secs_f64();
    tally.over.store(true, Ordering::Relaxed);
    load.join().map_err(|_| anyhow::anyhow!("the client panicked"))??;
    let what = if mesh { "mesh" } else { "vip" };
    println!("network_swaps_{what} {count}");
    println!("network_swaps_{what}_per_s {:.0}", count as f64 / took);
    println!("network_swaps_{what}_connections {}", tally.made.load(Ordering::Relaxed));
    println!("network_swaps_{what}_failed {}", tally.failed.load(Ordering::Relaxed));
    Ok(())
}

/// Queries the resolver of this network namespace again and again. Prints the time (milliseconds since 1970) at which a
/// name has `count` addresses (0: at least one), and none of `without`.
fn await_name(name: &str, count: usize, without: &[Ipv4Addr]) -> anyhow::Result<ExitCode> {
    let mut query = vec![0x5e, 0x9e, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len())?);
        query.extend(label.as_bytes());
    }
    // End of the name, type A, class IN.
    query.extend([0, 0, 1, 0, 1]);
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect((Ipv4Addr::new(127, 0, 0, 11), 53))?;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    let (mut answer, mut last) = ([0; 4096], Vec::new());
    let deadline = Instant::now() + Duration::from_secs(60);
    while Instant::now() < deadline {
        socket.send(&query)?;
        let length = socket.recv(&mut answer).unwrap_or(0);
        let addresses = addresses(answer.get(query.len()..length).unwrap_or_default());
        let enough = if count == 0 { !addresses.is_empty() } else { addresses.len() == count };
        if enough && !without.iter().any(|address| addresses.contains(address)) {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
            println!("{:.3}", now.as_secs_f64() * 1e3);
            return Ok(ExitCode::SUCCESS);
        }
        last = addresses;
        std::thread::sleep(Duration::from_millis(2));
    }
    bail!("{name} is to have {count} addresses without {without:?}, and has {last:?}")
}

/// Returns the addresses in the records after the question. A record is a name (here always a pointer), type, class,
/// TTL, length and an address.
fn addresses(records: &[u8]) -> Vec<Ipv4Addr> {
    let (records, _) = records.as_chunks::<16>();
    let address = |record: &[u8; 16]| Ipv4Addr::new(record[12], record[13], record[14], record[15]);
    records.iter().filter(|record| record[2..4] == [0, 1]).map(address).collect()
}
