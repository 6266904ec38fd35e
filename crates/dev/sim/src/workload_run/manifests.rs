//! The Kubernetes manifests that simulated users apply, and the random edits that the users make to the manifests.

use serde_json::{Value, json};
use skep_kube::json::Json;

use crate::dice::Dice;
use crate::world::client;
use crate::world::kubectl::NAMESPACE;

const ONLY_WRITER: &str = "solo";

fn object(version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn claim(name: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    object("v1", "PersistentVolumeClaim", name, spec)
}

/// The objects that the workloads need.
pub(super) fn groundwork() -> [Value; 2] {
    [object("v1", "Namespace", NAMESPACE, json!({})), claim(ONLY_WRITER)]
}

/// It has the three containers that `world::pods` simulates.
fn template(name: &str, image: &str) -> Value {
    let probe = json!({"exec": {"command": ["true"]}, "periodSeconds": 1, "failureThreshold": 2});
    let sidecar = json!({"name": "side", "image": "ok:1", "restartPolicy": "Always", "readinessProbe": probe});
    let pod = json!({
        "containers": [{"name": "main", "image": image}],
        "initContainers": [{"name": "prepare", "image": "ok:1"}, sidecar],
        "terminationGracePeriodSeconds": 3,
    });
    json!({"metadata": {"labels": {"app": name}}, "spec": pod})
}

fn lasting(kind: &str, name: &str, mut spec: Value) -> Value {
    spec["selector"] = json!({"matchLabels": {"app": name}});
    spec["template"] = template(name, "ok:1");
    object("apps/v1", kind, name, spec)
}

fn pod_of(workload: &mut Value) -> &mut Value {
    &mut workload["spec"]["template"]["spec"]
}

pub(super) fn workloads(dice: &mut Dice) -> Vec<Value> {
    // The world finds a volume by its slot, and slots count from 1.
    let [mut db, peers] = ["db", "peers"].map(|name| {
        let policy = if dice.percent(70) { "OrderedReady" } else { "Parallel" };
        lasting("StatefulSet", name, json!({"replicas": 2, "ordinals": {"start": 1}, "podManagementPolicy": policy}))
    });
    db["spec"]["volumeClaimTemplates"] = json!([claim("data")]);
    let mut solo = lasting("Deployment", ONLY_WRITER, json!({}));
    pod_of(&mut solo)["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": ONLY_WRITER}}]);
    for writer in [&mut db, &mut solo] {
        pod_of(writer)["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    }
    let limits = json!({"completions": 2 + dice.below(5), "parallelism": 2, "backoffLimit": dice.below(4)});
    let mut batch = object("batch/v1", "Job", "batch", limits);
    batch["spec"]["template"] = template("batch", "job:1");
    pod_of(&mut batch)["restartPolicy"] = "Never".into();
    let web = lasting("Deployment", "web", json!({"replicas": 3}));
    let mut all = vec![web, solo, db, peers, lasting("DaemonSet", "agent", json!({})), batch];
    all.iter_mut().for_each(|workload| choose_strategy(workload, dice));
    all
}

fn choose_strategy(workload: &mut Value, dice: &mut Dice) {
    let rolling = |(surge, unavailable): (u8, u8)| json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}});
    let (key, strategy) = match workload["kind"].text() {
        "Deployment" if dice.percent(25) => ("strategy", json!({"type": "Recreate"})),
        "Deployment" => ("strategy", rolling([(1, 0), (0, 1), (2, 1)][dice.below(3)])),
        "DaemonSet" => ("updateStrategy", rolling([(1, 0), (0, 1), (0, 2)][dice.below(3)])),
        "StatefulSet" => ("updateStrategy", json!({"rollingUpdate": {"partition": dice.below(2)}})),
        _ => ("parallelism", (1 + dice.below(3)).into()),
    };
    workload["spec"][key] = strategy;
}

pub(super) fn edit(workload: &mut Value, dice: &mut Dice) {
    let is_scalable = workload["spec"]["replicas"].is_number();
    match (workload["kind"].text(), dice.below(10)) {
        (_, 9) => {
            workload["metadata"]["finalizers"] = if dice.percent(50) { json!(["example.com/hold"]) } else { json!([]) }
        }
        ("Job", 0..4) => workload["spec"]["suspend"] = dice.percent(50).into(),
        ("Job", _) | (_, 0) => choose_strategy(workload, dice),
        ("Deployment", 1) => workload["spec"]["paused"] = dice.percent(50).into(),
        (_, 2..5) if is_scalable => workload["spec"]["replicas"] = dice.below(5).into(),
        (_, 6) if dice.percent(50) => workload["spec"]["minReadySeconds"] = dice.below(3).into(),
        // Back to the first template, as `kubectl rollout undo` goes.
        (_, 5) => pod_of(workload)["containers"][0]["image"] = "ok:1".into(),
        _ => pod_of(workload)["containers"][0]["image"] = client::image(dice).into(),
    }
}

/// Ends a pause, a suspension or a partition, and takes the finalizers away.
pub(super) fn release(workload: &mut Value) {
    workload["metadata"]["finalizers"] = json!([]);
    match workload["kind"].text() {
        "Job" => workload["spec"]["suspend"] = false.into(),
        "Deployment" => workload["spec"]["paused"] = false.into(),
        "StatefulSet" => workload["spec"]["updateStrategy"]["rollingUpdate"]["partition"] = 0.into(),
        _ => {}
    }
}
