//! Benchmarks skep's Kubernetes API against a real Kubernetes, each with one node. All times include the runs of
//! `kubectl`.

mod cluster;
mod watches;

use std::ops::Range;
use std::path::Path;

use serde_json::{Value, json};

use self::cluster::Cluster;
use super::services::{IMAGE, ImageTar};
use super::{Figures, Options};

/// Repetitions of each short measurement in one round.
const SAMPLES: usize = 5;
const MANY_PODS: u64 = 50;
const FEW_SERVICES: usize = 5;
const MANY_SERVICES: usize = 500;

pub(super) fn measure(skep: &Path, options: &Options, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    let cluster = Cluster::of_skep(skep, tar)?;
    starts(&cluster, out)?;
    lists(&cluster, options.listed_pods, out)?;
    drop(cluster);
    watches::measure(&Cluster::of_skep(skep, tar)?, out)?;
    services(&Cluster::of_skep(skep, tar)?, out)
}

pub(super) fn measure_peer(skep: &Path, options: &Options, tar: &ImageTar, out: &mut Figures) -> anyhow::Result<()> {
    let missing = cluster::missing_peer_programs()?;
    if !missing.is_empty() {
        println!("no real Kubernetes in this run: install {}", missing.join(", "));
        return Ok(());
    }
    let cluster = Cluster::of_peer(skep, tar)?;
    starts(&cluster, out)?;
    lists(&cluster, options.listed_pods, out)?;
    watches::measure(&cluster, out)
}

fn put(out: &mut Figures, name: &str, value: f64) {
    out.entry(format!("kubernetes_{name}")).or_default().push(value);
}

fn starts(cluster: &Cluster, out: &mut Figures) -> anyhow::Result<()> {
    // The first pod fills kubectl's cache and sets up the node's network.
    start(cluster, "first", 1)?;
    put(out, "pss_1_pod_mib", cluster.memory_mib()?);
    for _ in 0..SAMPLES {
        put(out, "apply_unchanged_s", cluster.seconds("kubectl apply -f manifest.json")?);
    }
    remove(cluster, "first")?;
    single_starts(cluster, "apply_to_1_ready_s", out)?;
    put(out, &format!("apply_to_{MANY_PODS}_ready_s"), start(cluster, "many", MANY_PODS)?);
    put(out, &format!("pss_{MANY_PODS}_pods_mib"), cluster.memory_mib()?);
    remove(cluster, "many")
}

fn single_starts(cluster: &Cluster, figure: &str, out: &mut Figures) -> anyhow::Result<()> {
    for _ in 0..SAMPLES {
        put(out, figure, start(cluster, "one", 1)?);
        remove(cluster, "one")?;
    }
    Ok(())
}

/// The pods select no node, so they stay pending.
fn lists(cluster: &Cluster, pods: u64, out: &mut Figures) -> anyhow::Result<()> {
    let mut pending = deployment("pending", pods);
    pending["spec"]["template"]["spec"]["nodeSelector"] = json!({"zone": "none"});
    cluster.apply_until(pending, "replicas", pods)?;
    cluster.run(&format!("test $(kubectl get pods --no-headers | wc -l) = {pods}"))?;
    for _ in 0..SAMPLES {
        for (form, what) in [("json", "--raw /api/v1/namespaces/default/pods"), ("table", "pods")] {
            let seconds = cluster.seconds(&format!("kubectl get --disable-compression {what}"))?;
            put(out, &format!("list_{pods}_pods_{form}_s"), seconds);
        }
    }
    put(out, &format!("pss_{pods}_pending_pods_mib"), cluster.memory_mib()?);
    Ok(())
}

/// Measures the cost of many Services. The peer has no kube-proxy, so this is for skep only.
fn services(cluster: &Cluster, out: &mut Figures) -> anyhow::Result<()> {
    start(cluster, "backend", 1)?;
    for numbers in [0..FEW_SERVICES, FEW_SERVICES..MANY_SERVICES] {
        let figure = format!("apply_to_1_ready_{}_services_s", numbers.end);
        create_services(cluster, numbers, "backend")?;
        single_starts(cluster, &figure, out)?;
    }
    let figure = format!("apply_to_{MANY_PODS}_ready_{MANY_SERVICES}_services_s");
    put(out, &figure, start(cluster, "many", MANY_PODS)?);

    let without_endpoints = MANY_SERVICES..MANY_SERVICES + SAMPLES;
    create_services(cluster, without_endpoints.clone(), "none")?;
    for number in without_endpoints {
        let poll = format!("until busybox timeout 1 busybox wget -q --spider http://s{number}/sh; do sleep 0.01; done");
        let select = format!("kubectl set selector service s{number} app=backend");
        let seconds = cluster.seconds(&format!("{select}; timeout 60 kubectl exec deploy/many -- sh -c '{poll}'"))?;
        put(out, &format!("new_endpoint_{MANY_SERVICES}_services_s"), seconds);
    }
    Ok(())
}

fn create_services(cluster: &Cluster, numbers: Range<usize>, app: &str) -> anyhow::Result<()> {
    let service = |number| {
        json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": format!("s{number}")},
            "spec": {"selector": {"app": app}, "ports": [{"port": 80, "targetPort": 8080}]},
        })
    };
    cluster.write_manifest(&Vec::from_iter(numbers.map(service)))?;
    cluster.run("kubectl create -f manifest.json")
}

/// Returns the seconds from `kubectl apply` until all pods are ready.
fn start(cluster: &Cluster, name: &str, replicas: u64) -> anyhow::Result<f64> {
    cluster.apply_until(deployment(name, replicas), "readyReplicas", replicas)
}

fn remove(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let await_end = format!("while kubectl get pods -l app={name} -o name | grep -q .; do sleep 0.5; done");
    cluster.run(&format!("kubectl delete deploy/{name}; timeout 300 sh -c '{await_end}'"))
}

fn deployment(name: &str, replicas: u64) -> Value {
    let container = json!({
        "name": "web",
        "image": IMAGE,
        "imagePullPolicy": "IfNotPresent",
        "command": ["/bin/busybox", "httpd", "-f", "-p", "8080", "-h", "/bin"],
    });
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                // With 0, Kubernetes would stop the containers after their pod has gone, during the next measurement.
                "spec": {"containers": [container], "terminationGracePeriodSeconds": 1},
            },
        },
    })
}
