//! Tests of the pod features that Kubernetes operators and newer manifests use: finalizers, readiness gates and
//! pod-level resources.

use super::*;
use crate::verbs::Verb;

fn set_finalizers(web: &mut Web, pod: &str, finalizers: Value) {
    web.cluster.patch("pods", "default", pod, json!({"metadata": {"finalizers": finalizers}})).unwrap();
    web.pass(0);
}

#[test]
fn a_finalizer_keeps_a_stopped_pod_and_its_name_even_after_its_workload() {
    for kind in ["StatefulSet", "Deployment", "DaemonSet", "Job"] {
        for deletes_workload in [false, true] {
            let mut web = Web::new(kind, json!({}));
            let before = web.names("pods");
            let (pod, old) = (&before[0], web.task(&before[0]));
            set_finalizers(&mut web, pod, json!(["example.com/backup"]));
            let (plural, name) = if deletes_workload { (web.plural.as_str(), "web") } else { ("pods", pod.as_str()) };
            web.cluster.delete(plural, "default", name).unwrap();
            web.pass(0);
            web.cluster.apply(&manifest(kind, json!({}))).unwrap();
            for _ in 0..10 {
                web.pass(600);
            }
            assert!(web.task(pod).id == old.id && !web.task(pod).may_be_running(), "{kind}");
            assert!(crate::meta::is_terminating(&web.cluster.get("pods", "default", pod).unwrap()));
            assert_eq!(web.names("pods").len(), before.len() + usize::from(kind != "StatefulSet"), "{kind}");

            set_finalizers(&mut web, pod, Value::Null);
            let view = web.cluster.view();
            // A Job keeps the task, hidden, as its count of failures.
            let is_kept = kind == "Job" && !deletes_workload;
            assert_eq!([view.task(&old.id).is_some(), view.pod_edit(&old).is_some()], [is_kept; 2], "{kind}");
            assert_eq!(web.names("pods").len(), before.len(), "{kind}");
        }
    }
}

#[test]
fn a_readiness_gate_follows_the_condition_that_a_controller_writes() {
    const GATE: &str = "example.com/warm";
    let mut gated = template("one", "Always");
    gated["spec"]["readinessGates"] = json!([{"conditionType": GATE}]);
    let mut web = Web::new("StatefulSet", json!({}));
    let own = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "own"}, "spec": gated["spec"]});
    web.cluster.apply(&own.to_string()).unwrap();
    web.change(json!({"template": gated}));
    assert!(web.explanation().contains(GATE));
    for pod in ["web-0", "own"] {
        for status in ["True", "False", "True"] {
            let condition = json!({"type": GATE, "status": status});
            let patch =
                Verb::Patch(skep_kubeapi::patch::PatchType::Strategic, json!({"status": {"conditions": [condition]}}));
            let mut request = web.cluster.request("pods", "default", pod, patch);
            request.subresource = "status".to_owned();
            web.cluster.run(&request).unwrap();
            web.cluster.patch("pods", "default", pod, json!({"metadata": {"labels": {"warm": status}}})).unwrap();
            assert_eq!(web.cluster.view().closed_gate(&web.task(pod)).is_none(), status == "True");
            let shown = web.cluster.get("pods", "default", pod).unwrap();
            assert_eq!(shown["status"]["conditions"].items().last(), Some(&condition));
        }
    }
}

#[test]
fn the_resources_of_a_whole_pod_are_reserved_and_limit_its_containers() {
    let mut web = Web::new("StatefulSet", json!({}));
    let with = |resources: Value| json!({"template": {"spec": {"resources": resources}}});
    web.change(with(json!({"requests": {"cpu": "500m"}, "limits": {"memory": "64Mi"}})));
    let (reserved, limited) = (web.task("web-0").spec.reserved(), web.task("web-0").spec.limited());
    assert_eq!((reserved.nano_cpus, reserved.memory_bytes), (500_000_000, 64 << 20));
    assert_eq!((limited.nano_cpus, limited.memory_bytes), (0, 64 << 20));
    for wrong in [json!({"requests": {"cpu": "100m"}}), json!({"limits": {"cpu": "300m"}})] {
        let refused = web.cluster.patch("statefulsets", "default", "web", json!({"spec": with(wrong)}));
        assert_eq!(refused.unwrap_err().code(), 422);
    }
    for (memory, is_accepted) in [("32Mi", true), ("33Mi", false)] {
        let containers =
            ["a", "b"].map(|name| json!({"name": name, "image": "one", "resources": {"limits": {"memory": memory}}}));
        let patch = json!({"spec": {"template": {"spec": {"containers": containers}}}});
        assert_eq!(web.cluster.patch("statefulsets", "default", "web", patch).is_ok(), is_accepted);
    }
}
