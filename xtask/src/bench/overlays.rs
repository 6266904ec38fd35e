//! Measures the throughput of one TCP stream between containers on two hosts, on an unencrypted and on an encrypted
//! overlay in turn.
//!
//! dockerd is not measured: its encrypted networks need IPsec ESP, which the benchmark machine's kernel lacks.

use std::path::Path;

use anyhow::Context;
use serde_json::{Value, json};

use super::Figures;
use super::api::Api;
use super::lab::Lab;
use super::services::{IMAGE, ImageTar, give_image};

pub(super) const ROUNDS: usize = 5;
const SECONDS: &str = "4";

/// Containers on two hosts, on a network of their own.
pub(super) struct Pair {
    metric: &'static str,
    client: String,
    server: String,
    address: String,
}

impl Pair {
    /// Returns the requests a second to a server that does no work, where encryption weighs most.
    fn requests(&self, lab: &Lab) -> anyhow::Result<f64> {
        let Self { client, address, .. } = self;
        let load =
            format!("nsenter {client} wrk -t1 -c32 -d{SECONDS}s http://{address}/ | sed -n 's/^Requests.sec://p'");
        lab.run("exec", &[&lab.hosts[2].name, "--", "sh", "-c", &load])?.trim().parse().context("wrk gave no rate")
    }

    /// Measures once. Records and returns the gigabits per second.
    pub(super) fn stream(&self, lab: &Lab, out: &mut Figures) -> anyhow::Result<f64> {
        let host = lab.hosts[2].name.as_str();
        let command =
            [host, "--", "nsenter", &self.client, "iperf3", "--json", "--time", SECONDS, "--client", &self.address];
        let said: Value = serde_json::from_str(&lab.run("exec", &command)?)?;
        let gigabits = said["end"]["sum_received"]["bits_per_second"].as_f64().context("no throughput")? / 1e9;
        out.entry(self.metric.into()).or_default().push(gigabits);
        Ok(gigabits)
    }
}

pub(super) fn start(
    lab: &Lab,
    api: &mut Api,
    metric: &'static str,
    network: &str,
    options: &Value,
) -> anyhow::Result<Pair> {
    let spec = json!({ "Name": network, "Driver": "overlay", "Options": options });
    api.call("POST", "/networks/create", Some(&spec))?;
    let mut namespaces = Vec::new();
    let mut address = String::new();
    for host in [1, 2] {
        let name = format!("{network}-{host}");
        let id = api.create(&json!({
            "Name": name,
            "TaskTemplate": {
                "ContainerSpec": { "Image": IMAGE, "Command": ["/bin/sleep", "100000"], "StopGracePeriod": 0 },
                "Placement": { "Constraints": [format!("node.hostname=={}", lab.hosts[host].name)] },
                "Networks": [{ "Target": network }],
            },
        }))?;
        api.await_running(&id, 1, |_| true)?;
        let task = api.tasks(&id)?.pop().context("no task")?;
        let container = task["Status"]["ContainerStatus"]["ContainerID"].as_str().context("no container")?.to_owned();
        namespaces.push(format!("--net=/run/skep/netns/{container}"));
        if host == 1 {
            let first = task["NetworksAttachments"][0]["Addresses"][0].as_str().context("no address")?;
            address = first.split('/').next().unwrap_or(first).to_owned();
        }
    }
    let client = namespaces.pop().context("no client")?;
    let server = namespaces.pop().context("no server")?;
    lab.run("exec", &[&lab.hosts[1].name, "--", "nsenter", &server, "iperf3", "--server", "--daemon"])
        .context("iperf3 is needed")?;
    Ok(Pair { metric, client, server, address })
}

pub(super) fn measure(skep: &Path, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "overlays", None, 1, 2)?;
    give_image(&lab, tar)?;
    let mut api = lab.api(0)?;
    let pairs = [
        start(&lab, &mut api, "overlay_plain_gbit_s", "plain", &json!({}))?,
        start(&lab, &mut api, "overlay_encrypted_gbit_s", "sealed", &json!({ "encrypted": "" }))?,
    ];
    for pair in &pairs {
        lab.run_on(1, &format!("setsid nsenter {} '{}' whoami >/dev/null 2>&1 &", pair.server, skep.display()))?;
    }
    for _ in 0..ROUNDS {
        for pair in &pairs {
            pair.stream(&lab, out)?;
        }
        out.entry("overlay_encrypted_requests_ratio".into())
            .or_default()
            .push(pairs[1].requests(&lab)? / pairs[0].requests(&lab)?);
    }
    Ok(())
}
