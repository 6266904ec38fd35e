//! Measures automation: waking a service that was scaled to zero, scaling up under rising load, rolling a canary back,
//! and running a thousand schedules.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Barrier;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use skep_e2e::load::{Load, get};

use super::idle::Work;
use super::lab::Lab;
use super::services::ImageTar;
use super::{Figures, Size};

const WAKES: usize = 5;
/// Requests that reach a sleeping service at once.
const CROWD: usize = 100;
const CANARIES: usize = 3;
/// Target of requests in flight for each task.
const TARGET: usize = 5;
const SCHEDULES: usize = 1000;
/// The schedules are spread over this many seconds, because one machine cannot start all containers in one.
const SPREAD: u64 = 100;
/// Time in which all schedules are written, before the first is due.
const LEAD: u64 = 30;
/// It includes one of the leader's checks of everything.
const REST: Duration = Duration::from_mins(2);
const SETTLES: Duration = Duration::from_secs(10);

pub(super) fn measure_traffic(skep: &Path, busybox: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    scaling(&Lab::up(skep, "auto", None, 1, 2)?, &mut recorder(out))?;
    canaries(&Lab::up(skep, "auto", None, 3, 1)?, busybox, &mut recorder(out))
}

pub(super) fn measure_schedules(skep: &Path, size: Size, out: &mut Figures) -> anyhow::Result<()> {
    schedules(&Lab::up(skep, "auto", None, 1, 2)?, size.of(SCHEDULES) as u64, &mut recorder(out))
}

fn recorder(out: &mut Figures) -> impl FnMut(&str, f64) {
    move |what, value| out.entry(format!("auto_{what}")).or_default().push(value)
}

fn spec(name: &str, labels: &Value, args: &[&str]) -> Value {
    let container = json!({"Image": "skep/whoami:latest", "Args": args});
    let placement = json!({"Constraints": ["node.role==worker"]});
    json!({"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": container, "Placement": placement}})
}

fn proxies(lab: &Lab<'_>) -> anyhow::Result<Vec<SocketAddr>> {
    let mut api = lab.api(0)?;
    let mut proxy = |name: &str| {
        let node = api.call("GET", &format!("/nodes/{name}"), None)?;
        anyhow::Ok(SocketAddr::new(node["Status"]["Addr"].as_str().context("no address")?.parse()?, 80))
    };
    lab.hosts.iter().map(|host| proxy(&host.name)).collect()
}

/// Returns the times from the common start to each answer, the shortest first. All requests must succeed.
fn ask_at_once(proxies: &[SocketAddr]) -> anyhow::Result<Vec<Duration>> {
    let start = Barrier::new(CROWD + 1);
    let ask = |proxy| {
        start.wait();
        get(proxy).map(|()| Instant::now())
    };
    std::thread::scope(|scope| {
        let clients = Vec::from_iter(proxies.iter().cycle().take(CROWD).map(|proxy| scope.spawn(move || ask(*proxy))));
        let begun = Instant::now();
        start.wait();
        let mut times = Vec::new();
        for client in clients {
            times.push(client.join().ok().context("a client panicked")?? - begun);
        }
        times.sort();
        Ok(times)
    })
}

fn scaling(lab: &Lab<'_>, put: &mut impl FnMut(&str, f64)) -> anyhow::Result<()> {
    let mut api = lab.api(0)?;
    let proxies = proxies(lab)?;
    let proxy = proxies[1];
    let sleepy = json!({"skep.http": "http://web", "skep.scale": "0..1", "skep.scale.cooldown": "4s"});
    let id = api.create(&spec("web", &sleepy, &[]))?;
    api.await_running(&id, 1, |_| true)?;
    for _ in 0..WAKES {
        api.until(|api| Ok(api.tasks(&id)?.is_empty()))?;
        let begun = Instant::now();
        get(proxy)?;
        put("first_answer_of_a_sleeper_s", begun.elapsed().as_secs_f64());

        api.until(|api| Ok(api.tasks(&id)?.is_empty()))?;
        let times = ask_at_once(&proxies)?;
        ensure!(api.tasks(&id)?.len() == 1, "the requests have started more than one task");
        put("100_requests_on_3_hosts_first_answer_s", times[0].as_secs_f64());
        put("100_requests_on_3_hosts_last_answer_s", times[CROWD - 1].as_secs_f64());
    }

    let busy = json!({"skep.http": "http://web", "skep.scale": "2..20", "skep.scale.requests": TARGET.to_string()});
    api.update(&id, &spec("web", &busy, &[]))?;
    api.await_running(&id, 2, |_| true)?;
    // A request stays in flight while its body is missing.
    let open = |_| {
        let mut stream = TcpStream::connect(proxy)?;
        stream.write_all(b"POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 1000000\r\n\r\n").map(|()| stream)
    };
    let _usual: Vec<TcpStream> = (0..2 * TARGET).map(open).collect::<Result<_, _>>()?;
    sleep(SETTLES);
    let begun = Instant::now();
    let _more: Vec<TcpStream> = (0..8 * TARGET).map(open).collect::<Result<_, _>>()?;
    api.await_running(&id, 10, |_| true)?;
    put("five_times_the_load_2_to_10_tasks_s", begun.elapsed().as_secs_f64());
    Ok(())
}

/// Times canaries with a tenth of 50 requests a second. The leader's power fails when each has had its first error.
fn canaries(lab: &Lab<'_>, busybox: &ImageTar, put: &mut impl FnMut(&str, f64)) -> anyhow::Result<()> {
    const WORKER: usize = 3;
    lab.run("exec", &[&lab.hosts[WORKER].name, "--", "docker", "import", &busybox.0.to_string_lossy(), "busybox"])?;
    let good = spec("web", &json!({"skep.http": "http://web", "skep.http.port": "80", "skep.canary": "10%,10m"}), &[]);
    let mut bad = good.clone();
    bad["TaskTemplate"]["ContainerSpec"] =
        json!({"Image": "busybox", "Args": ["busybox", "httpd", "-f"], "Init": true});
    let id = lab.api(0)?.create(&good)?;
    let proxy = proxies(lab)?[WORKER];
    lab.api(0)?.until(|_| Ok(get(proxy).is_ok()))?;
    let mut witness = 0;
    for _ in 0..CANARIES {
        let leader = lab.leader(witness)?;
        witness = (leader + 1) % WORKER;
        let mut api = lab.api(witness)?;
        let load = Load::start(1, Duration::from_millis(20), &[proxy], sometimes_delete);
        let begun = Instant::now();
        api.update(&id, &bad)?;
        api.await_running(&id, 2, |_| true)?;
        api.until(|_| Ok(!load.so_far().1.is_empty()))?;
        lab.run("kill", &[&lab.hosts[leader].name])?;
        lab.api(WORKER)?
            .until(|api| Ok(api.call("GET", "/containers/json", None)?.as_array().map(Vec::len) == Some(1)))?;
        put("canary_with_5_percent_errors_gone_s", begun.elapsed().as_secs_f64());
        put("canary_failed_requests", load.so_far().1.len() as f64);

        let verdict = api.call("GET", &format!("/skep/services/{id}/automation"), None)?["Decisions"][0].to_string();
        ensure!(verdict.contains("The canary failed: it had"), "the canary has ended for another reason: {verdict}");
        lab.run("start", &[&lab.hosts[leader].name])?;
        sleep(SETTLES);
    }
    Ok(())
}

/// Every twentieth request is a DELETE, which whoami answers with 200 and busybox with 501.
fn sometimes_delete(proxy: SocketAddr) -> std::io::Result<()> {
    static TURN: AtomicU32 = AtomicU32::new(0);
    let method = if TURN.fetch_add(1, Ordering::Relaxed).is_multiple_of(20) { "DELETE" } else { "GET" };
    let mut stream = TcpStream::connect(proxy)?;
    stream.set_read_timeout(Some(SETTLES))?;
    stream
        .write_all(format!("{method} /etc/hostname HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n").as_bytes())?;
    let answer = std::io::read_to_string(stream)?;
    if answer.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(std::io::Error::other(answer)) }
}

fn schedules(lab: &Lab<'_>, count: u64, put: &mut impl FnMut(&str, f64)) -> anyhow::Result<()> {
    let mut api = lab.api(0)?;
    at_rest(lab, "no", REST / 2, put)?;
    let job = |number: u64, due: u64| {
        let labels = json!({"skep.cron": format!("{} {} * * * *", due % 60, due / 60 % 60)});
        spec(&format!("job{number}"), &labels, &["--help"])
    };

    let first = seconds()? + LEAD;
    let ids: Vec<String> =
        (0..count).map(|number| api.create(&job(number, first + number % SPREAD))).collect::<Result<_, _>>()?;
    sleep_until(first, Duration::from_secs(SPREAD) + SETTLES)?;
    put("1000_schedules_in_100_s_latest_end_s", latest_end(lab, &ids)?);
    at_rest(lab, "1000", REST, put)?;

    let together = seconds()? + LEAD;
    (0..).zip(&ids).try_for_each(|(number, id)| api.update(id, &job(number, together)))?;
    sleep_until(together, Duration::ZERO)?;
    put("1000_schedules_at_once_all_tasks_listed_s", second_runs_listed(lab, &ids, together)?);
    while latest_end(lab, &ids).is_err() && seconds()? < together + 300 {
        sleep(Duration::from_secs(2));
    }
    put("1000_schedules_at_once_latest_end_s", latest_end(lab, &ids)?);
    Ok(())
}

/// Returns the time from `due` until a client has received a list with the second task of every service.
fn second_runs_listed(lab: &Lab<'_>, services: &[String], due: u64) -> anyhow::Result<f64> {
    let mut api = lab.api(0)?;
    // Polling the whole list would slow the leader, so the service that it reconciles last is awaited first.
    let last = services.iter().max().context("no services")?;
    let of_last = format!("/tasks?filters=%7B%22service%22:%5B%22{last}%22%5D%7D");
    api.until(|api| Ok(api.call("GET", &of_last, None)?.as_array().map(Vec::len) == Some(2)))?;
    let mut received_at = Duration::ZERO;
    api.until(|api| {
        let list = api.text("/tasks")?;
        received_at = SystemTime::UNIX_EPOCH.elapsed()?;
        Ok(list.matches(r#""ServiceID""#).count() == 2 * services.len())
    })?;
    Ok(received_at.as_secs_f64() - due as f64)
}

fn at_rest(lab: &Lab<'_>, schedules: &str, time: Duration, put: &mut impl FnMut(&str, f64)) -> anyhow::Result<()> {
    sleep(SETTLES);
    let before = Work::of(&lab.hosts[0])?;
    sleep(time);
    let after = Work::of(&lab.hosts[0])?;
    put(&format!("leader_with_{schedules}_schedules_core_percent"), (after.ms - before.ms) / time.as_secs_f64() / 10.0);
    put(
        &format!("leader_with_{schedules}_schedules_wakeups_per_s"),
        after.switches_since(&before) / time.as_secs_f64(),
    );
    Ok(())
}

fn seconds() -> anyhow::Result<u64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())
}

fn sleep_until(due: u64, more: Duration) -> anyhow::Result<()> {
    let left = due.checked_sub(seconds()? + 1).context("the schedules were not written before their time")?;
    sleep(Duration::from_secs(left) + more);
    Ok(())
}

/// Returns the longest time from the due time of a service's last run to its end.
fn latest_end(lab: &Lab<'_>, services: &[String]) -> anyhow::Result<f64> {
    let second_of_hour = |time: &Value| {
        let mut parts = time.as_str()?.strip_suffix('Z')?.rsplit(':').map(|part| part.parse::<f64>().ok());
        Some(parts.next()?? + 60.0 * parts.next()??)
    };
    let mut api = lab.api(0)?;
    services.iter().try_fold(0.0, |longest, id| {
        let run = &api.call("GET", &format!("/skep/services/{id}/automation"), None)?["Runs"][0];
        let times = second_of_hour(&run["Due"]).zip(second_of_hour(&run["Ended"])).filter(|_| run["Reason"] == "");
        let (due, time) = times.with_context(|| format!("a run has failed or not ended: {run}"))?;
        Ok((time - due).rem_euclid(3600.0).max(longest))
    })
}
