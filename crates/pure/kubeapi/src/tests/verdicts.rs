//! Compares skep's defaults and validation with the answers of a real Kubernetes API server.
//! `scripts/kubernetes/verdicts.py` has recorded those answers.

use std::collections::BTreeSet;
use std::io::BufReader;

use flate2::read::GzDecoder;
use serde::Deserialize;
use serde_json::Value;

use crate::{catalog, decode, defaults, validate};

/// Parts of pointers, by kind, at which the server chooses a value. That is the work of `skep-kube`.
const CHOSEN: &[(&str, &str)] = &[
    ("Service", "/clusterIP /ipFamil /nodePort /healthCheckNodePort"),
    ("Job", "/selector /labels"),
    ("DaemonSet", "/metadata/annotations"),
    ("Namespace", "/finalizers"),
    ("Pod", "/serviceAccount"),
];

/// Parts of `POINTER=VALUE`, by kind, that this crate lets pass although Kubernetes refuses them.
const LET_PASS: &[(&str, &str)] = &[
    // `skep-kube` reads these values itself.
    ("Pod", "/fieldRef /resourceFieldRef"),
    ("Deployment", "/fieldRef /resourceFieldRef /nvidia.com"),
    ("StatefulSet", "/fieldRef"),
    ("ReplicationController", "/glusterfs"),
    ("HorizontalPodAutoscaler", "/pods"),
    ("CronJob", "/schedule="),
    ("Service", "/ipFamil"),
    ("PersistentVolume", "/local=null"),
    // An empty value counts as left out.
    ("Pod", "/serviceAccountName=null /serviceAccountName=''"),
    ("Job", "/completionMode='' /podReplacementPolicy=''"),
    ("HorizontalPodAutoscaler", "/selectPolicy='' /policies=[]"),
    ("Service", "/appProtocol='' TrafficPolicy=''"),
    ("NetworkPolicy", "/protocol=''"),
    ("EndpointSlice", "/hostname='' /protocol=''"),
    ("Ingress", "/ingressClassName=''"),
    ("PersistentVolumeClaim", "/volumeMode=''"),
    ("PriorityClass", "/preemptionPolicy=''"),
    // These do no harm.
    ("Pod", "/finalizers/0='other' /topologySpreadConstraints=[ /seconds=70000 /spec/terminationGracePeriodSeconds=0"),
    ("HorizontalPodAutoscaler", "/scaleTargetRef/apiVersion"),
    ("Service", "/type=null /type=''"),
    ("PersistentVolume", "/capacity={'storage'"),
];
/// The same for changes of an existing object.
const MAY_CHANGE: &[(&str, &str)] =
    &[("Pod", "/tolerations /activeDeadlineSeconds"), ("PersistentVolumeClaim", "/requests")];

/// Parts of paths that Kubernetes names although the client has written another field. skep names that one.
const MISNAMED: &str = "downwardAPI.path projected.path template.labels template.metadata.labels resources[storage] \
                        template.spec.volumes[0].name template.annotations persistentvolumesource";

#[derive(Deserialize)]
struct Record {
    sent: Value,
    stored: Value,
    cases: Vec<Case>,
}

/// A changed field, and the faults that Kubernetes finds with it in a new object and in an existing one.
#[derive(Deserialize)]
struct Case {
    pointer: String,
    value: Value,
    created: Vec<String>,
    updated: Option<Vec<String>>,
}

fn records() -> Vec<Record> {
    let other = std::env::var_os("SKEP_KUBE_VERDICTS").map(|path| std::fs::read(path).unwrap());
    let deflated = other.as_deref().unwrap_or(include_bytes!("verdicts.gz"));
    serde_json::from_reader(BufReader::new(GzDecoder::new(deflated))).unwrap()
}

/// One line for each place at which two values differ. Each line begins with the place's JSON pointer.
fn differences(pointer: &str, ours: &Value, real: &Value) -> Vec<String> {
    match (ours, real) {
        (Value::Object(left), Value::Object(right)) => {
            let keys = BTreeSet::from_iter(left.keys().chain(right.keys()));
            keys.into_iter().flat_map(|key| differences(&format!("{pointer}/{key}"), &ours[key], &real[key])).collect()
        }
        (Value::Array(left), Value::Array(right)) if left.len() == right.len() => {
            (0..left.len()).flat_map(|at| differences(&format!("{pointer}/{at}"), &ours[at], &real[at])).collect()
        }
        _ if ours == real => Vec::new(),
        _ => vec![format!("{pointer}: {ours}, but Kubernetes has {real}")],
    }
}

fn is_listed(list: &[(&str, &str)], object: &Value, pointer: &str) -> bool {
    list.iter().any(|(kind, parts)| object["kind"] == *kind && parts.split(' ').any(|part| pointer.contains(part)))
}

fn admit(mut object: Value, old: Option<&Value>) -> Result<Value, Vec<String>> {
    let resource = catalog::by_kind(object["apiVersion"].as_str().unwrap(), object["kind"].as_str().unwrap()).unwrap();
    if decode::conform(resource, &mut object) != Ok(Vec::new()) {
        return Err(vec!["400".to_owned()]);
    }
    defaults::apply(resource, &mut object);
    let faults = Vec::from_iter(validate::object(resource, &object, old).into_iter().map(|cause| cause.field));
    if faults.is_empty() { Ok(object) } else { Err(faults) }
}

/// Kubernetes often names only a parent or a child of the field, or leaves an index out.
fn is_near(ours: &str, real: &str) -> bool {
    let names = |path: &str| path.to_lowercase().replace(|letter: char| !letter.is_alphabetic(), "");
    let (left, right) = (names(ours), names(real));
    let is_related = left.starts_with(&right) || right.starts_with(&left) || left.ends_with(&right);
    ours != "400" && real != "400" && (is_related || MISNAMED.split(' ').any(|part| real.contains(part)))
}

#[test]
fn objects_get_the_defaults_of_kubernetes() {
    let mut faults = Vec::new();
    let records = records();
    for Record { sent, stored, .. } in &records {
        let lines = match admit(sent.clone(), None) {
            Ok(ours) => differences("", &ours, stored),
            Err(_) if stored["kind"] == "Status" => Vec::new(),
            Err(fields) => fields,
        };
        let lines = lines.iter().filter(|line| !line.starts_with("/status") && !is_listed(CHOSEN, sent, line));
        faults.extend(lines.map(|line| format!("{} {line}", sent["kind"])));
    }
    println!("{} objects", records.len());
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn changed_objects_get_the_verdict_of_kubernetes() {
    let (mut same, mut near, mut own, mut faults) = (0, 0, 0, Vec::new());
    for Record { sent, cases, .. } in records() {
        let Ok(stored) = admit(sent.clone(), None) else { continue };
        for Case { pointer, value, created, updated } in cases {
            for (verb, old, real) in [("create", None, Some(created)), ("update", Some(&stored), updated)] {
                let mut object = old.unwrap_or(&sent).clone();
                let (Some(real), Some(field)) = (real, object.pointer_mut(&pointer)) else { continue };
                *field = value.clone();
                let ours = admit(object, old).err().unwrap_or_default();
                let change = format!("{pointer}={value}").replace('"', "'");
                let may_pass =
                    is_listed(LET_PASS, &sent, &change) || (old.is_some() && is_listed(MAY_CHANGE, &sent, &change));
                // Kubernetes checks the range of a node port when it takes the port, which a dry run does not.
                if pointer.ends_with("/nodePort") && real.is_empty() {
                    continue;
                }
                if ours == real || ours.iter().any(|field| real.contains(field)) {
                    same += 1;
                } else if ours.iter().any(|field| real.iter().any(|other| is_near(field, other))) {
                    near += 1;
                } else if ours.is_empty() && may_pass {
                    own += 1;
                } else {
                    faults.push(format!(
                        "{verb} {} {pointer} = {value}: {ours:?}, but Kubernetes: {real:?}",
                        sent["kind"]
                    ));
                }
            }
        }
    }
    println!("{same} alike, {near} with a nearby field, {own} differ on purpose, {} differ", faults.len());
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
