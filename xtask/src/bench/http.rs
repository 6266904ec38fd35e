//! Benchmarks the built-in proxy against Traefik, Caddy, nginx and haproxy.
//!
//! All proxies run on one host, and forward to the same nginx task through the same network interface. The result is
//! requests per CPU-second. Only the CPU time of the proxy's processes counts, including their time in the kernel.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::{Value, json};
use skep_e2e::kept;
use skep_e2e::load::{Load, get};

use super::lab::Lab;
use super::{Figures, ImageTar, Size, median};

/// Name, and the pattern of its command line. Their ports follow each other from 80 and from 443.
const PROXIES: [(&str, &str); 5] = [
    ("skep", "^[^ ]+ (daemon --|companion proxy )"),
    ("traefik", "^traefik "),
    ("caddy", "^caddy "),
    ("nginx", "^nginx: "),
    ("haproxy", "^haproxy "),
];

/// Turns of each proxy in a round. They are short, so that the machine's speed changes little between two proxies.
const TURNS: usize = 7;
/// Positions of nginx and haproxy in [`PROXIES`].
const FASTEST: [usize; 2] = [3, 4];

/// Name, number of requests, and client.
const LOADS: [(&str, u32, &str); 5] = [
    ("small", 10_000, "h2load -n $N -c 32 --h1 http://localhost:$HTTP/"),
    ("100 KB", 3_000, "h2load -n $N -c 32 --h1 http://localhost:$HTTP/large"),
    ("TLS, kept", 8_000, "h2load -n $N -c 32 --h1 https://localhost:$HTTPS/"),
    ("TLS, handshakes", 300, "OPENSSL_CONF=/run/client.cnf ab -n $N -c 8 https://localhost:$HTTPS/"),
    ("HTTP/2", 8_000, "h2load -n $N -c 4 -m 8 https://localhost:$HTTPS/"),
];

pub(super) fn measure(
    skep: &Path,
    busybox: &ImageTar,
    rounds: usize,
    size: Size,
    out: &mut Figures,
) -> anyhow::Result<()> {
    let (folder, lab) = (tempfile::tempdir_in("/var/tmp")?, Lab::up(skep, "http", None, 1, 0)?);
    lab.shell(
        folder.path(),
        &format!("docker import {} busybox\n{}", busybox.0.display(), include_str!("http/setup.sh")),
    )?;
    let mut rates: BTreeMap<_, Vec<f64>> = BTreeMap::new();
    for (turn, load) in (0..rounds * TURNS).flat_map(|turn| LOADS.map(|load| (turn, load))) {
        // The others take three times as long, and one turn shows that.
        for proxy in (0..PROXIES.len()).filter(|proxy| turn % TURNS == 1 || *proxy == 0 || FASTEST.contains(proxy)) {
            rates.entry((load.0, proxy)).or_default().push(rate(&lab, proxy, load)?);
        }
    }
    println!("\nrequests per CPU-second{}", PROXIES.map(|(name, _)| format!("{name:>10}")).concat());
    for (name, ..) in LOADS {
        let [of_nginx, of_haproxy] = FASTEST.map(|peer| {
            let turns = rates[&(name, 0)].iter().zip(&rates[&(name, peer)]);
            median(&Vec::from_iter(turns.map(|(ours, theirs)| ours / theirs)))
        });
        out.entry(format!("http {name} to the best peer")).or_default().push(of_nginx.min(of_haproxy));
        out.entry(format!("http {name} per CPU-second")).or_default().push(median(&rates[&(name, 0)]));
        println!(
            "{name:<23}{}",
            Vec::from_iter((0..PROXIES.len()).map(|proxy| format!("{:>10.0}", median(&rates[&(name, proxy)]))))
                .concat()
        );
    }
    many_routes(&lab, rounds, size.of(100), out)?;
    drop(lab);
    changes(skep, out)
}

/// Runs awk on one file of each of a proxy's processes, and returns its variable `sum`.
fn sum(lab: &Lab<'_>, proxy: usize, file: &str, program: &str) -> anyhow::Result<f64> {
    let files = format!("$(pgrep --ns $$ --nslist net -f '{}' | sed 's|.*|/proc/&/{file}|')", PROXIES[proxy].1);
    let script = format!("awk '{program} END {{ print sum }}' {files} </dev/null");
    Ok(lab.run("exec", &["node1", "--", "sh", "-c", &script])?.trim().parse()?)
}

fn rate(lab: &Lab<'_>, proxy: usize, (_, requests, client): (&str, u32, &str)) -> anyhow::Result<f64> {
    let seconds = || sum(lab, proxy, "task/*/schedstat", "{ sum += $1 / 1e9 }");
    let (before, variables) = (seconds()?, format!("N={requests} HTTP={} HTTPS={}", 80 + proxy, 443 + proxy));
    let all_answered = r#"grep -E "codes: $N 2xx|HTML transferred: +$((N * 2)) ""#;
    lab.shell(Path::new("/"), &format!("{variables}; {client} | {all_answered}"))?;
    Ok(f64::from(requests) / (seconds()? - before))
}

/// skep's rate of small answers as a share of nginx's, which takes out changes of the machine's speed.
fn speed_beside_nginx(lab: &Lab<'_>) -> anyhow::Result<f64> {
    let ratios = (0..TURNS).map(|_| Ok(rate(lab, 0, LOADS[0])? / rate(lab, FASTEST[0], LOADS[0])?));
    Ok(median(&ratios.collect::<anyhow::Result<Vec<f64>>>()?))
}

fn service(name: &str, replicas: u32, labels: Value) -> Value {
    json!({
        "Name": name,
        "Labels": labels,
        "TaskTemplate": { "ContainerSpec": { "Image": "skep/whoami:latest" } },
        "Mode": { "Replicated": { "Replicas": replicas } },
    })
}

/// Host names on 100 services. The memory is that of a manager.
fn many_routes(lab: &Lab<'_>, rounds: usize, names_per_service: usize, out: &mut Figures) -> anyhow::Result<()> {
    let (mut api, memory) = (lab.api(0)?, || sum(lab, 0, "status", "/^RssAnon/ { sum += $2 / 1024 }"));
    let memory_before = memory()?;
    for _ in 0..rounds {
        let few = speed_beside_nginx(lab)?;
        for group in 0..100 {
            let routers = (0..names_per_service)
                .map(|n| (format!("traefik.http.routers.r{group}-{n}.rule"), format!("Host(`{n}.{group}.test`)")));
            let server = (format!("traefik.http.services.s{group}.loadbalancer.server.url"), "http://web".to_owned());
            api.create(&service(&format!("many{group}"), 0, routers.chain([server]).collect()))?;
        }
        api.until(|_| Ok(lab.shell(Path::new("/"), "curl -f -H 'Host: 0.99.test' localhost").is_ok()))?;
        let many = speed_beside_nginx(lab)?;
        out.entry("http_10000_routes_speed_ratio".into()).or_default().push(many / few);
        out.entry("http_10000_routes_more_mib".into()).or_insert(vec![memory()? - memory_before]);
        lab.shell(Path::new("/"), "docker service rm $(seq -f many%g 0 99)")?;
        rate(lab, 0, LOADS[0])?;
    }
    Ok(())
}

/// Three managers: the time until a label is in force on all, and requests while the leader's host dies.
fn changes(skep: &Path, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "http", None, 3, 0)?;
    let address = |host| -> anyhow::Result<SocketAddr> {
        let info = lab.api(host)?.call("GET", "/info", None)?;
        Ok(format!("{}:80", info["Swarm"]["NodeAddr"].as_str().context("no address")?).parse()?)
    };
    let (hosts, mut api) = ([address(0)?, address(1)?, address(2)?], lab.api(0)?);
    let named = |host: &str| service("web", 3, json!({ "skep.http": format!("http://{host}") }));
    let id = api.create(&named("web"))?;
    api.await_running(&id, 3, |_| true)?;
    for name in ["other", "web"].repeat(10) {
        let begun = Instant::now();
        api.update(&id, &named(name))?;
        api.until(|_| Ok(hosts.iter().all(|host| get(*host).is_ok() == (name == "web"))))?;
        out.entry("http_label_in_force_ms".into()).or_default().push(begun.elapsed().as_secs_f64() * 1000.0);
    }
    let load = Load::start(16, Duration::from_millis(16), &hosts[1..], kept::get);
    api.until(|_| Ok(load.so_far().0 > 1000))?;
    lab.run("kill", &["node1"])?;
    lab.api(1)?.until(|_| Ok(load.so_far().0 > 10_000))?;
    out.insert("http_dead_leader_lost".into(), vec![load.so_far().1.len() as f64]);
    let slowest = load.take().into_iter().flatten().max().unwrap_or_default();
    out.insert("http_dead_leader_slowest_s".into(), vec![slowest.as_secs_f64()]);
    Ok(())
}
