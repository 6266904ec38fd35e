//! Differential test: generated sequences of patch and apply requests must give the same objects and field owners on
//! skep and on a real kube-apiserver.
//!
//! `SKEP_PEER_SEEDS=100..200` generates the sequences from other seeds.

mod custom;
mod histories;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use self::histories::{Write, history};
use crate::kubernetes::cluster::{Cluster, tools};

/// Runs on the lab's host, and ends with it.
const REAL_SERVER: &str = "
    openssl ecparam -name prime256v1 -genkey -noout -out key
    echo peer,peer,1,system:masters >tokens
    $BIN/etcd --data-dir etcd  &
    exec $BIN/kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $ADDRESS --secure-port 16443 \
        --cert-dir . --token-auth-file tokens --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer peer \
        --service-account-key-file key --service-account-signing-key-file key --enable-priority-and-fairness=false";

/// Sends all writes over one connection, and returns what is compared of each answer.
fn answers(cluster: &Cluster, server: &str, token: &str, writes: &[Write]) -> Vec<Value> {
    let request = |write: &Write| {
        let options = [
            ("url", format!("{server}{}", write.target)),
            ("request", write.method.to_owned()),
            ("header", format!("Authorization: Bearer {token}")),
            ("header", format!("Content-Type: application/{}", write.content_type)),
            ("data", write.body.to_string()),
        ];
        options.map(|(name, value)| format!("{name} = {}\n", json!(value))).concat() + "insecure\nmax-time = 60\n"
    };
    cluster.write("requests", &Vec::from_iter(writes.iter().map(request)).join("next\n"));
    let output = cluster.sh("no_proxy='*' curl -sS -K requests").ok();
    let bodies = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
    let answers = Vec::from_iter(bodies.map(|body| essence(&body.expect("the server answers in JSON"))));
    assert_eq!(answers.len(), writes.len());
    answers
}

fn essence(answer: &Value) -> Value {
    if answer["kind"] == "Status" {
        // Kubernetes answers some malformed patches with 500, where skep says 400.
        let causes = answer["details"]["causes"].as_array().filter(|_| answer["code"] == 409);
        let conflicts = causes.into_iter().flatten().map(|cause| format!("{} {}", cause["field"], cause["message"]));
        return json!({"conflicts": BTreeSet::from_iter(conflicts), "message": answer["message"]});
    }
    let metadata = &answer["metadata"];
    if answer["kind"] == "Box" {
        return json!({"generation": metadata["generation"], "spec": answer["spec"], "status": answer["status"]});
    }
    // The order of the owners depends on the clock.
    let owners = metadata["managedFields"].as_array().into_iter().flatten().map(|entry| {
        let name = ["manager", "operation", "apiVersion", "subresource"].map(|key| entry[key].as_str().unwrap_or(""));
        (name.join(" "), entry["fieldsV1"].clone())
    });
    json!({
        "owners": Value::from_iter(owners),
        "labels": metadata["labels"],
        "finalizers": metadata["finalizers"],
        "last applied": metadata["annotations"][histories::LAST_APPLIED],
        "spec": answer["spec"],
        "data": answer["data"],
    })
}

fn differences(path: &str, real: &Value, own: &Value) -> Vec<String> {
    match (real, own) {
        _ if real == own => Vec::new(),
        (Value::String(_), Value::String(_)) if path == "/message" => Vec::new(),
        (Value::Object(ones), Value::Object(others)) => {
            let keys = ones.keys().chain(others.keys().filter(|key| !ones.contains_key(*key)));
            keys.flat_map(|key| differences(&format!("{path}/{key}"), &real[key], &own[key])).collect()
        }
        (Value::Array(ones), Value::Array(others)) if ones.len() == others.len() => (0..ones.len())
            .flat_map(|index| differences(&format!("{path}/{index}"), &real[index], &own[index]))
            .collect(),
        _ => vec![format!("{path}\n  real: {real}\n  skep: {own}")],
    }
}

#[test]
fn generated_patches_and_applies_give_the_same_objects_as_on_kubernetes() {
    let seeds = std::env::var("SKEP_PEER_SEEDS").unwrap_or_else(|_| "0..16".to_owned());
    let (first, end) = seeds.split_once("..").expect("a range");
    let seeds = first.parse().unwrap()..end.parse().unwrap();
    let histories = Vec::from_iter(seeds.flat_map(|seed| [history(seed), custom::history(seed)]));
    let writes = histories.concat();

    let cluster = Cluster::new(1, 0);
    let address = cluster.lab.address(1);
    let programs = tools().with_file_name("kube-peer").join("bin");
    cluster.serve(1, "peer", &format!("BIN='{}' ADDRESS={address}{REAL_SERVER}", programs.display()));
    let setting = |name: &str| cluster.sh(&format!("kubectl config view --raw -o 'jsonpath={{..{name}}}'")).ok();
    answers(&cluster, &setting("server"), &setting("token"), &[custom::definition()]);
    let own = answers(&cluster, &setting("server"), &setting("token"), &writes);
    let peer = format!("https://{address}:16443");
    let probe = format!("get -k -H 'Authorization: Bearer peer' {peer}/api/v1/namespaces/default/services/kubernetes");
    cluster.soon(&format!("{probe} || tail -3 peer.log"), "\"clusterIP\"");
    answers(&cluster, &peer, "peer", &[custom::definition()]);
    cluster.soon(&format!("get -k -H 'Authorization: Bearer peer' {peer}{}", custom::COLLECTION), "BoxList");
    let real = answers(&cluster, &peer, "peer", &writes);

    let mut reports = Vec::new();
    let mut pairs = real.iter().zip(&own);
    for history in &histories {
        let compared =
            history.iter().zip(pairs.by_ref()).map(|(write, (real, own))| (write, differences("", real, own)));
        // Later differences follow from the first.
        if let Some((write, found)) = Vec::from_iter(compared).into_iter().find(|(_, found)| !found.is_empty()) {
            reports.push(format!("{} {} {}\n{}", write.content_type, write.target, write.body, found.join("\n")));
        }
    }
    let accepted = real.iter().filter(|answer| answer["conflicts"].is_null()).count();
    let conflicts = real.iter().filter(|answer| answer["conflicts"][0].is_string()).count();
    eprintln!("{} writes, of which {accepted} were accepted and {conflicts} had conflicts", writes.len());
    assert!(reports.is_empty(), "{} histories differ:\n\n{}", reports.len(), reports.join("\n\n"));
    assert!(accepted > writes.len() / 2 && conflicts > 0, "the histories test too little");
}
