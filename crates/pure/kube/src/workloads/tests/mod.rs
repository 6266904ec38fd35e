//! Helpers for the tests of workloads, which run from the API request down to the leader's decisions. The object under
//! test is always `default/web`.

mod controllers;
mod deployments;
mod generated;
mod jobs;
mod orphans;
mod sets;
mod views;

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skep_control::membership;
use skep_model::services::pod_status::PodStatus;
use skep_model::services::task::{Task, TaskState, TaskStatus};
use skep_model::worker::assignment::TaskReport;
use skep_store::Change;

use crate::json::Json;
use crate::names;
use crate::testing::Cluster;

struct Web {
    cluster: Cluster,
    plural: String,
}

fn template(image: &str, restart_policy: &str) -> Value {
    let container = json!({"name": "main", "image": image, "resources": {"requests": {"cpu": "200m"}}});
    json!({"metadata": {"labels": {"app": "web"}}, "spec": {"restartPolicy": restart_policy, "containers": [container]}})
}

/// Its pods have the image `one`.
fn manifest(kind: &str, mut spec: Value) -> String {
    match kind {
        "Job" => spec["template"] = template("one", "Never"),
        "CronJob" => spec["jobTemplate"]["spec"]["template"] = template("one", "Never"),
        _ => {
            spec["template"] = template("one", "Always");
            spec["selector"] = json!({"matchLabels": {"app": "web"}});
        }
    }
    let version = if kind.ends_with("Job") { "batch/v1" } else { "apps/v1" };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": "web"}, "spec": spec}).to_string()
}

impl Web {
    fn unsettled(kind: &str, spec: Value) -> Self {
        let mut cluster = Cluster::new();
        cluster.apply(&manifest(kind, spec)).unwrap();
        Self { cluster, plural: format!("{}s", kind.to_lowercase()) }
    }

    fn new(kind: &str, spec: Value) -> Self {
        let mut web = Self::unsettled(kind, spec);
        web.pass(0);
        web
    }

    /// Pods with the image `bad` never become ready.
    fn pass(&mut self, seconds: u64) {
        self.cluster.now = self.cluster.now.plus(Duration::from_secs(seconds));
        let is_bad = |task: &Task| task.spec.container.image == "bad";
        self.cluster.settle_with(&|task| if is_bad(task) { TaskState::Starting } else { TaskState::Running });
    }

    #[track_caller]
    fn patch(&mut self, patch: Value) {
        self.cluster.patch(&self.plural, "default", "web", patch).unwrap();
    }

    #[track_caller]
    fn change(&mut self, spec: Value) {
        self.patch(json!({"spec": spec}));
        self.pass(0);
    }

    fn set_image(&mut self, image: &str) {
        self.patch(json!({"spec": {"template": template(image, "Always")}}));
    }

    fn roll_out(&mut self, image: &str) {
        self.set_image(image);
        self.pass(0);
    }

    fn object(&self) -> Value {
        self.cluster.get(&self.plural, "default", "web").unwrap()
    }

    /// The reason of the last condition.
    fn reason(&self) -> Value {
        self.object()["status"]["conditions"].items().last().map_or(Value::Null, |last| last["reason"].clone())
    }

    fn names(&self, plural: &str) -> Vec<String> {
        self.cluster.list(plural, "default").iter().map(|object| object.name().to_owned()).collect()
    }

    /// The images of the pods, sorted.
    fn images(&self) -> String {
        let pods = self.cluster.list("pods", "default");
        let mut images = Vec::from_iter(pods.iter().map(|pod| pod["spec"]["containers"][0]["image"].text()));
        images.sort_unstable();
        images.join(" ")
    }

    fn task(&self, pod: &str) -> Arc<Task> {
        names::find_task(self.cluster.view(), "default", pod).unwrap().clone()
    }

    fn delete_pods(&mut self) {
        for pod in self.names("pods") {
            self.cluster.delete("pods", "default", &pod).unwrap();
        }
        self.pass(0);
    }

    /// Has the host of a pod report about its containers.
    fn report(&mut self, pod: &str, state: TaskState, containers: PodStatus) {
        let status =
            TaskStatus { state, at: self.cluster.now, pod: Some(Box::new(containers)), ..TaskStatus::default() };
        let report = TaskReport { task_id: self.task(pod).id.clone(), status };
        self.cluster.commit(vec![Change::SetTaskStatus(vec![report])]);
        self.pass(0);
    }

    fn cut_off(&mut self, node: &skep_model::NodeId) {
        let down = membership::down(self.cluster.view(), node, "heartbeat failure", self.cluster.now);
        self.cluster.commit(Vec::from_iter(down));
    }

    fn explanation(&self) -> String {
        let view = self.cluster.view();
        format!("{:?}", skep_control::explain(view, view.services().next().unwrap(), self.cluster.now))
    }
}
