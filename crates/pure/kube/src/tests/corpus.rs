//! Says which real applications skep accepts, and why it refuses the others. Their manifests are not in the project.
//!
//!     SKEP_KUBE_CORPUS=FOLDER cargo test -p skep-kube corpus -- --ignored --nocapture
//!
//! The folder has one file of manifests for each application, and a file `ORIGINS` with lines `FILE step STEP …`.
//! An application must be accepted unless its step is `-`.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;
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

#[test]
#[ignore = "needs SKEP_KUBE_CORPUS"]
fn real_applications_are_accepted() {
    let folder = std::env::var("SKEP_KUBE_CORPUS").unwrap();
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
