//! Applies the Kubernetes manifests of real applications, and prints which applications skep accepts and why it refuses
//! the others. The manifests are not in this repository, so name their folder:
//!
//!     SKEP_KUBE_CORPUS=FOLDER cargo test -p skep-kube corpus -- --nocapture
//!
//! The folder has one file of manifests for each application. Its file `ORIGINS` lists these files, in lines such as
//! `shop.yaml step 1`. Only the first and the third word of a line matter. If the third word is `-`, skep may refuse
//! the application. Otherwise a refusal fails the test. Without `SKEP_KUBE_CORPUS`, the test uses skep's own sample in
//! `src/tests/corpus`.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};
use skep_kubeapi::catalog;

use super::plain;
use crate::json::Json;
use crate::testing::{Cluster, yaml};

fn apply(swarm: &mut Cluster, object: &Value) -> Result<(), String> {
    let (api_version, kind) = (object["apiVersion"].text(), object["kind"].text());
    catalog::by_kind(api_version, kind).ok_or_else(|| format!("{api_version} has no kind {kind}"))?;
    if !object.namespace().is_empty() && swarm.get("namespaces", "", object.namespace()).is_err() {
        swarm.apply(&plain("Namespace", "", object.namespace())).unwrap();
    }
    swarm.apply(&object.to_string()).map(drop).map_err(|status| status.to_string())
}

/// Installs an application twice. The second time must replace no pod.
fn refusals(manifests: &str) -> BTreeSet<String> {
    let objects = Vec::from_iter(manifests.split("\n---\n").map(yaml).filter(Value::is_object));
    let mut swarm = Cluster::new();
    let mut refusals = BTreeSet::new();
    let mut install = || {
        refusals.extend(objects.iter().filter_map(|object| apply(&mut swarm, object).err()));
        swarm.settle();
        BTreeSet::from_iter(swarm.view().tasks().map(|task| task.id.clone()))
    };
    let (first, second) = (install(), install());
    if first != second {
        refusals.insert("applying it again replaces pods".to_owned());
    }
    refusals
}

/// Gitea's chart has one.
#[test]
fn a_load_balancer_on_the_port_of_ssh_is_accepted_and_stays_pending() {
    let mut swarm = Cluster::new();
    for (port, is_pending) in [(22, true), (2222, false)] {
        let (name, spec) = (format!("git{port}"), json!({"type": "LoadBalancer", "ports": [{"port": port}]}));
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
        apply(&mut swarm, &service).unwrap();
        swarm.settle();
        let shown = swarm.get("services", "default", &name).unwrap();
        assert_eq!(shown["status"]["loadBalancer"]["ingress"].items().is_empty(), is_pending);
    }
}

#[test]
fn applications_are_accepted() {
    let folder = std::env::var("SKEP_KUBE_CORPUS").unwrap_or_else(|_| "src/tests/corpus".to_owned());
    let read = |name: &str| fs::read_to_string(format!("{folder}/{name}")).unwrap();
    let mut wrongly_refused = Vec::new();
    for line in read("ORIGINS").lines() {
        let [name, _, step, ..] = Vec::from_iter(line.split(' '))[..] else { panic!("no step in {line:?}") };
        let refusals = refusals(&read(name));
        println!("{} {name} (step {step})", if refusals.is_empty() { "accepted" } else { "refused" });
        refusals.iter().for_each(|why| println!("    {why}"));
        if !refusals.is_empty() && step != "-" {
            wrongly_refused.push(name.to_owned());
        }
    }
    assert_eq!(wrongly_refused, [""; 0]);
}
