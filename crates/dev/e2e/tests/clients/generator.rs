//! Generates and sends the API requests with which skep is compared to dockerd. The file `variations.txt` lists the
//! ways in which the requests vary.

use serde_json::{Value, json};
use skep_e2e::Lab;

/// The variations of one kind of request.
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) variations: Vec<Value>,
}

pub(super) fn kinds() -> Vec<Kind> {
    let mut kinds: Vec<Kind> = Vec::new();
    for line in include_str!("variations.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        match line.strip_prefix('[') {
            Some(name) => kinds.push(Kind { name: name.trim_end_matches(']'), variations: Vec::new() }),
            None => kinds.last_mut().expect("a kind").variations.push(serde_json::from_str(line).expect(line)),
        }
    }
    kinds
}

/// Returns the plain request of a kind, with these variations.
pub(super) fn request(kind: &str, variations: &[&Value]) -> Value {
    let mut request = match kind {
        "container create" => json!({ "Image": "busybox", "Cmd": ["true"] }),
        "container update" => json!({}),
        "exec create" => json!({ "target": "running", "Cmd": ["true"] }),
        "resize" => json!({ "target": "terminal", "query": "h=24&w=80" }),
        "service create" => {
            let nowhere = json!({ "Constraints": ["node.id==none"] });
            json!({ "Name": "fresh", "TaskTemplate": { "ContainerSpec": { "Image": "busybox" }, "Placement": nowhere } })
        }
        _ => json!({ "Name": "fresh" }),
    };
    for variation in variations {
        merge(&mut request, variation);
    }
    request
}

fn merge(into: &mut Value, variation: &Value) {
    match (into, variation) {
        (Value::Object(into), Value::Object(members)) => {
            for (key, value) in members {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(into), Value::Array(items)) => into.extend(items.iter().cloned()),
        (into, value) => *into = value.clone(),
    }
}

/// SplitMix64. A library's generator may change with its version, and the recording would no longer fit.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) >> 32).expect("32 bits") % bound
    }
}

/// Creates the objects that variations name.
pub(super) fn prepare(lab: &Lab) {
    lab.give_busybox();
    for line in [
        "run -d --stop-timeout 0 --network none --name running busybox sleep 100000",
        "run -d --stop-timeout 0 --network none --name terminal -t busybox sleep 100000",
        "run -d --stop-timeout 0 --network none --name paused busybox sleep 100000",
        "pause paused",
        "create --name created -v /data busybox",
        "volume create kept",
        "network create --subnet 192.0.2.0/24 local",
        "network create -d overlay spread",
        "service create --detach --no-resolve-image --name taken --constraint node.id==none -p 9090:80 busybox",
    ] {
        lab.docker(1, line).ok();
    }
}

/// Sends a request, and removes what it has created. Returns the status and the error's text.
pub(super) fn send(lab: &Lab, kind: &str, request: &Value) -> (u16, String) {
    let text = request.to_string().replace("$DATA", &lab.data_root(1).to_string_lossy());
    let mut body: Value = serde_json::from_str(&text).expect("JSON");
    let take = |key: &str| body.as_object_mut().and_then(|members| members.remove(key)).unwrap_or_default();
    let [version, query, target, before] = ["version", "query", "target", "before"].map(take);
    let is_updated = kind == "container update" && target.is_null();
    if is_updated {
        let container = json!({ "Image": "busybox", "HostConfig": before });
        let (status, answer) = lab.api("POST", "/v1.51/containers/create?name=updated", &container);
        if status != 201 {
            return (status, answer["message"].to_string());
        }
    }
    let target = target.as_str().unwrap_or("updated");
    let collection = format!("/{}s", kind.split(' ').next().unwrap_or_default());
    let path = match kind {
        "container update" => format!("/containers/{target}/update"),
        "exec create" => format!("/containers/{target}/exec"),
        "resize" => format!("/containers/{target}/resize"),
        _ => format!("{collection}/create"),
    };
    let url = format!("/v{}{path}?{}", version.as_str().unwrap_or("1.51"), query.as_str().unwrap_or_default());
    let (status, answer) = lab.api("POST", &url, &body);
    let created = ["Id", "ID", "Name"].into_iter().find_map(|key| answer[key].as_str());
    let created = created.filter(|name| kind != "exec create" && *name != "kept");
    if let Some(name) = created.or(is_updated.then_some("updated")) {
        let (removed, why) = lab.api("DELETE", &format!("/v1.51{collection}/{name}?v=1"), &Value::Null);
        assert!(removed < 300, "{kind} {request}: the result cannot be removed: {why}");
    }
    (status, answer["message"].as_str().unwrap_or_default().to_owned())
}
