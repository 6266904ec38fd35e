//! Generates random requests in which several clients write to one Kubernetes object. The parent module sends the
//! requests to skep and to a real kube-apiserver, and compares the results.
//!
//! The requests use only a few names and values, so that the clients often write to the same fields.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

pub(super) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const WRITES_PER_OBJECT: usize = 16;

#[derive(Clone)]
pub(super) struct Write {
    pub(super) method: &'static str,
    pub(super) target: String,
    pub(super) content_type: &'static str,
    pub(super) body: Value,
}

struct Generator {
    random: StdRng,
    kind: &'static str,
    name: String,
    /// True while it makes a strategic patch, which has nulls and directives.
    is_strategic: bool,
    /// It always rises: scaling to the present number makes Kubernetes forget an owner, which skep does not copy.
    scale: u32,
}

pub(super) fn history(seed: u64) -> Vec<Write> {
    let kind = ["Deployment", "Service", "Deployment", "ConfigMap"][seed as usize % 4];
    let mut generator = Generator {
        random: StdRng::seed_from_u64(seed),
        kind,
        name: format!("seed-{seed}"),
        is_strategic: false,
        scale: 1,
    };
    (0..WRITES_PER_OBJECT).map(|number| generator.write(number == 0)).collect()
}

impl Generator {
    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())].clone()
    }

    fn write(&mut self, is_first: bool) -> Write {
        let group = if self.kind == "Deployment" { "apis/apps" } else { "api" };
        let collection = format!("/{group}/v1/namespaces/default/{}s", self.kind.to_lowercase());
        let query = format!("?fieldManager={}", self.one_of(&["helm", "kubectl", "other"]));
        let target = format!("{collection}/{}{query}", self.name);
        let patch = |content_type, body| Write { method: "PATCH", target: target.clone(), content_type, body };
        let choice = self.random.random_range(0..if is_first { 2 } else { 14 });
        self.is_strategic = choice >= 10;
        let mut body = self.object();
        match choice {
            0 if is_first => {
                if self.kind != "Deployment" {
                    body["metadata"]["annotations"] = json!({LAST_APPLIED: body.to_string()});
                }
                Write { method: "POST", target: collection + &query, content_type: "json", body }
            }
            0 => Write { method: "PUT", ..patch("json", body) },
            1..=3 => patch("apply-patch+yaml", body),
            4..=6 => Write { target: format!("{target}&force=true"), ..patch("apply-patch+yaml", body) },
            7 => patch("merge-patch+json", body),
            8 if self.kind == "Deployment" => {
                self.scale += 1;
                let body = json!({"spec": {"replicas": self.scale}});
                Write { target: target.replace('?', "/scale?"), ..patch("merge-patch+json", body) }
            }
            8 | 9 => patch("json-patch+json", self.operation()),
            _ => patch("strategic-merge-patch+json", body),
        }
    }

    fn operation(&mut self) -> Value {
        let (path, from, value) = match self.kind {
            "Deployment" => (
                "/spec/template/spec/containers/0/env/0",
                "/spec/template/spec/containers/0/env/1",
                json!({"name": "A"}),
            ),
            _ => ("/metadata/labels/a", "/metadata/labels/b", json!("1")),
        };
        json!([{"op": self.one_of(&["add", "remove", "replace", "move", "test"]), "path": path, "from": from, "value": value}])
    }

    /// Keeps some members of an object. A patch deletes some of the others.
    fn some_of(&mut self, mut object: Value) -> Value {
        object.as_object_mut().expect("an object").retain(|_, member| {
            if self.is_strategic && self.random.random_bool(0.1) {
                *member = Value::Null;
            }
            self.random.random_bool(0.5)
        });
        object
    }

    fn texts(&mut self) -> Value {
        let all = Value::from_iter(["a", "b", "c"].map(|key| (key, self.one_of(&["1", "1", "2"]))));
        let mut texts = self.some_of(all);
        if self.is_strategic && self.random.random_bool(0.15) {
            texts = json!({"$patch": self.one_of(&["replace", "delete"]), "c": "3"});
        }
        texts
    }

    /// Sets a list to some of the items, in any order.
    fn list(&mut self, parent: &mut Value, name: &str, key: &str, items: impl Into<Vec<Value>>) {
        let mut items = items.into();
        items.shuffle(&mut self.random);
        let mut unused = items.split_off(self.random.random_range(1..=items.len()));
        if self.is_strategic {
            if self.random.random_bool(0.5) {
                parent[format!("$setElementOrder/{name}")] = items.iter().map(|item| json!({key: item[key]})).collect();
                items.retain(|_| self.random.random_bool(0.7));
            } else if self.random.random_bool(0.1) && name != "containers" {
                items.push(json!({"$patch": "replace"}));
            }
            unused.retain(|_| self.random.random_bool(0.3));
            items.extend(unused.iter().map(|item| json!({key: item[key], "$patch": "delete"})));
        }
        if !items.is_empty() {
            parent[name] = items.into();
        }
    }

    fn object(&mut self) -> Value {
        let finalizers = self.one_of(&[&["a.test/x"][..], &["a.test/y", "a.test/x"], &["a.test/z", "a.test/y"]]);
        let deletes = self.is_strategic && self.random.random_bool(0.3);
        let metadata = json!({"labels": self.texts(), "finalizers": finalizers});
        let mut metadata =
            if deletes { json!({"$deleteFromPrimitiveList/finalizers": finalizers}) } else { self.some_of(metadata) };
        metadata["name"] = json!(self.name);
        let (version, member, content) = match self.kind {
            "Deployment" => ("apps/v1", "spec", self.deployment()),
            "Service" => ("v1", "spec", self.service()),
            _ => ("v1", "data", self.texts()),
        };
        json!({"apiVersion": version, "kind": self.kind, "metadata": metadata, member: content})
    }

    fn service(&mut self) -> Value {
        let mut spec = json!({"clusterIP": "None", "selector": {self.one_of(&["app", "app", "tier"]): "web"}});
        let ports = [80, 81, 82].map(|port| {
            let optional = json!({"protocol": "TCP", "targetPort": self.one_of(&[json!(8080), json!("http")])});
            let mut item = self.some_of(optional);
            item["name"] = json!(format!("p{port}"));
            item["port"] = json!(port);
            item
        });
        self.list(&mut spec, "ports", "port", ports);
        spec
    }

    fn deployment(&mut self) -> Value {
        let optional = json!({"tolerations": [{"key": self.one_of(&["a", "b"])}], "securityContext": {"runAsUser": 1}});
        let mut pod = self.some_of(optional);
        // No pod ever starts.
        pod["nodeSelector"] = json!({"nowhere": "true"});
        let containers = ["web", "log", "tool"].map(|name| self.container(name));
        self.list(&mut pod, "containers", "name", containers);
        let strategy = match self.is_strategic {
            true => json!({"$retainKeys": ["type"], "type": self.one_of(&["Recreate", "RollingUpdate"])}),
            false => json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": self.one_of(&[1, 2])}}),
        };
        let optional =
            json!({"replicas": self.one_of(&[0, 1]), "minReadySeconds": self.one_of(&[0, 5]), "strategy": strategy});
        let mut spec = self.some_of(optional);
        let labels = json!({"app": self.name});
        spec["selector"] = json!({"matchLabels": labels});
        spec["template"] = json!({"metadata": {"labels": labels, "annotations": self.texts()}, "spec": pod});
        spec
    }

    fn container(&mut self, name: &str) -> Value {
        let optional = json!({
            "args": self.one_of(&[json!(["a"]), json!(["a", "b"])]),
            "resources": self.one_of(&[json!({}), json!({"limits": {"cpu": 0.5}}), json!({"limits": {"memory": "64Mi"}})]),
            "readinessProbe": {"httpGet": {"port": 80}},
        });
        let mut container = self.some_of(optional);
        container["name"] = json!(name);
        container["image"] = json!(self.one_of(&["web:1", "web:1", "web:2"]));
        if self.random.random_bool(0.8) {
            let variables = ["A", "B", "C", "D", "E"]
                .map(|name| json!({"name": name, "value": self.one_of(&["1", "1", "1", "2"])}));
            self.list(&mut container, "env", "name", variables);
        }
        if self.random.random_bool(0.4) {
            let ports =
                [json!({"containerPort": 80}), json!({"containerPort": 53, "protocol": self.one_of(&["TCP", "UDP"])})];
            self.list(&mut container, "ports", "containerPort", ports);
        }
        container
    }
}
