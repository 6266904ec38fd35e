//! Measures automation: waking a service, following a rise of load, and a thousand schedules.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context;
use serde_json::{Value, json};
use skep_e2e::load::get;

use super::Figures;
use super::idle::Work;
use super::lab::Lab;

const WAKES: usize = 5;
/// Target of requests in flight for each task.
const TARGET: usize = 5;
const SCHEDULES: u64 = 1000;
/// The schedules are spread over this many seconds, because one machine cannot start all containers in one.
const SPREAD: u64 = 100;
/// Time in which all schedules are written, before the first is due.
const LEAD: u64 = 30;
/// It includes one of the leader's checks of everything.
const REST: Duration = Duration::from_mins(2);
const SETTLES: Duration = Duration::from_secs(10);

pub(super) fn measure(skep: &Path, out: &mut Figures) -> anyhow::Result<()> {
    let mut put = |what: &str, value: f64| out.entry(format!("auto_{what}")).or_default().push(value);
    scaling(&Lab::up(skep, "auto", None, 1, 2)?, &mut put)?;
    schedules(&Lab::up(skep, "auto", None, 1, 2)?, &mut put)
}

fn spec(name: &str, labels: &Value, args: &[&str]) -> Value {
    let container = json!({"Image": "skep/whoami:latest", "Args": args});
    let placement = json!({"Constraints": ["node.role==worker"]});
    json!({"Name": name, "Labels": labels, "TaskTemplate": {"ContainerSpec": container, "Placement": placement}})
}

fn scaling(lab: &Lab<'_>, put: &mut impl FnMut(&str, f64)) -> anyhow::Result<()> {
    let mut api = lab.api(0)?;
    let node = api.call("GET", "/nodes/node2", None)?;
    let proxy: SocketAddr = format!("{}:80", node["Status"]["Addr"].as_str().context("no address")?).parse()?;
    let sleepy = json!({"skep.http": "http://web", "skep.scale": "0..1", "skep.scale.cooldown": "4s"});
    let id = api.create(&spec("web", &sleepy, &[]))?;
    api.await_running(&id, 1, |_| true)?;
    for _ in 0..WAKES {
        api.until(|api| Ok(api.tasks(&id)?.is_empty()))?;
        let begun = Instant::now();
        get(proxy)?;
        put("first_answer_of_a_sleeper_s", begun.elapsed().as_secs_f64());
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

fn schedules(lab: &Lab<'_>, put: &mut impl FnMut(&str, f64)) -> anyhow::Result<()> {
    let mut api = lab.api(0)?;
    at_rest(lab, "no", REST / 2, put)?;
    let job = |number: u64, due: u64| {
        let labels = json!({"skep.cron": format!("{} {} * * * *", due % 60, due / 60 % 60)});
        spec(&format!("job{number}"), &labels, &["--help"])
    };

    let first = seconds()? + LEAD;
    let ids: Vec<String> =
        (0..SCHEDULES).map(|number| api.create(&job(number, first + number % SPREAD))).collect::<Result<_, _>>()?;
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
