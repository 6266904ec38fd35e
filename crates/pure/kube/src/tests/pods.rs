//! Tests of `PodSpecs`, `ConfigMaps` and Secrets, from the API request to the values that a host gives to a container.

use std::time::Duration;

use serde_json::json;
use skep_agent::spec::values::PodValues;
use skep_control::dispatch::assignments;
use skep_model::kubernetes::data_set::DataSet;
use skep_model::kubernetes::pod_setup::{PodInput, RunValues};
use skep_model::services::pod_status::{ContainerPhase, ContainerReport, PodStatus, RunEnd};
use skep_model::services::task::{Task, TaskState, TaskStatus};
use skep_model::services::task_error::DEADLINE_EXCEEDED;
use skep_model::worker::assignment::TaskReport;
use skep_store::Change;

use crate::json::Json;
use crate::testing::Cluster;
use crate::{documents, pod};

const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: db}, stringData: {password: hunter2}}";

/// Both arguments are members of a YAML map.
fn manifest(of_container: &str, of_pod: &str) -> String {
    let head = "apiVersion: v1\nkind: Pod\nmetadata: {name: web, labels: {app: shop}}";
    format!("{head}\nspec: {{containers: [{{name: app, image: app, {of_container}}}], {of_pod}}}")
}

fn running(of_container: &str, of_pod: &str) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.apply(SECRET).unwrap();
    cluster.apply(&manifest(of_container, of_pod)).unwrap();
    cluster.settle();
    cluster
}

fn task(cluster: &Cluster) -> &Task {
    cluster.view().tasks().next().unwrap()
}

fn resolve(of_container: &str) -> Result<RunValues, String> {
    let cluster = running(of_container, "volumes: [{name: work, emptyDir: {}}]");
    let task = task(&cluster);
    PodValues::of(task, &assignments(cluster.view(), task.node_id.as_ref().unwrap())).unwrap().run(task, 0, "www")
}

#[test]
fn variables_see_imports_and_earlier_variables() {
    let run = resolve(
        r#"args: ["$(B) $(LATER) $(APP) $(CPU) $(MEMORY) $(NO) $ $( $$$(APP)"], resources: {limits: {memory: 1G}},
        envFrom: [{prefix: DB_, secretRef: {name: db}}, {configMapRef: {name: none, optional: true}}],
        env: [{name: B, value: "$(DB_password)$(LATER)"}, {name: LATER, value: "$$(B)"},
          {name: APP, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}},
          {name: "NO", valueFrom: {secretKeyRef: {name: db, key: none, optional: true}}},
          {name: CPU, valueFrom: {resourceFieldRef: {resource: limits.cpu}}},
          {name: MEMORY, valueFrom: {resourceFieldRef: {resource: requests.memory, divisor: 1Mi}}}]"#,
    );
    assert_eq!(run.unwrap().words, ["hunter2$(LATER) $(B) shop 16 954 $(NO) $ $( $$$(APP)"]);
}

#[test]
fn a_container_waits_with_a_reason_if_its_values_are_missing_or_unfit() {
    let doubling = format!(
        "env: [{{name: V0, value: x}}{}]",
        String::from_iter((0..64).map(|n| format!(", {{name: V{}, value: '$(V{n})$(V{n})'}}", n + 1)))
    );
    let mount = "volumeMounts: [{name: work, mountPath: /work, subPathExpr: $(A)}]";
    for (given, reason) in [
        ("env: [{name: A, valueFrom: {secretKeyRef: {name: db, key: user}}}]", "find key user in Secret default/db"),
        ("envFrom: [{configMapRef: {name: db}}]", r#"configmap "db" not found"#),
        ("securityContext: {runAsNonRoot: true}", "non-numeric user (www)"),
        (&doubling, "more than 128 KiB"),
        (mount, "missing value for A"),
        (&format!("{mount}, env: [{{name: A, value: ../other}}]"), "without '..'"),
    ] {
        let error = resolve(given).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_secret_is_stored_once_and_sent_only_to_the_node_that_uses_it() {
    let cluster = running("envFrom: [{secretRef: {name: db}}]", "automountServiceAccountToken: false");
    let view = cluster.view();
    assert_eq!(documents::get(view, "secrets", "default", "db").unwrap()["data"], json!({"password": ""}));
    for node in view.nodes() {
        let set = assignments(view, &node.id);
        assert_eq!(set.data_sets.len(), set.tasks.len());
        assert!(set.pod_inputs.values().all(|input| input.token.0.is_empty()));
    }
}

#[test]
fn a_config_map_holds_a_mebibyte_and_a_new_value_gives_a_new_version() {
    let mut cluster = Cluster::new();
    let first = cluster.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: a}, binaryData: {b: /w==}}").unwrap();
    let mut set = |text: String| cluster.patch("configmaps", "default", "a", json!({"data": {"text": text}}));
    let small = set("x".into()).unwrap();
    assert_eq!(set("x".repeat(1 << 20)).unwrap_err().code(), 422);
    let large = set("x".repeat((1 << 20) - 1)).unwrap();
    assert_ne!(large["metadata"]["resourceVersion"], small["metadata"]["resourceVersion"]);
    assert_eq!(large["binaryData"], first["binaryData"]);
    assert_eq!(large["data"]["text"].text().len(), (1 << 20) - 1);
    cluster.delete("configmaps", "default", "a").unwrap();
    assert_eq!(cluster.view().all::<DataSet>().count(), 0);
}

#[test]
fn credentials_go_only_to_their_registry() {
    let config = json!({"auths": {"*.example.com": 1, "https://a.example.com/team": 2, "https://b.test:5000/v1/": 3}});
    let secret = DataSet::from_iter([(".dockerconfigjson".to_owned(), config.to_string().into_bytes())]);
    let chosen = |image: &str| secret.credentials_for(image).map_or('-', |entry| entry.0[0].into());
    let images = ["a.example.com/x", "a.example.com/team/x", "b.test:5000/x", "b.test/x", "a.example.com.test/x", "x"];
    assert_eq!(String::from_iter(images.map(chosen)), "123---");
}

#[test]
fn an_operator_gets_the_pods_own_volumes_but_nothing_of_the_host() {
    let mut cluster = Cluster::new();
    cluster.act_as("operator:default");
    let mount = "volumeMounts: [{name: v, mountPath: /v}]";
    for (of_container, of_pod) in [
        ("securityContext: {privileged: true}", ""),
        ("securityContext: {capabilities: {add: [SYS_ADMIN]}}", ""),
        ("ports: [{containerPort: 80, hostPort: 80}]", ""),
        ("resources: {limits: {nvidia.com/gpu: 1}}", ""),
        (mount, "volumes: [{name: v, hostPath: {path: /srv}}]"),
        ("", "hostNetwork: true"),
        ("", "hostPID: true"),
        ("", "hostIPC: true"),
        ("", "securityContext: {seccompProfile: {type: Unconfined}}"),
        ("", "initContainers: [{name: init, image: app, securityContext: {privileged: true}}]"),
    ] {
        assert_eq!(cluster.apply(&manifest(of_container, of_pod)).unwrap_err().code(), 403, "{of_container}{of_pod}");
    }
    cluster
        .apply(&manifest(mount, "securityContext: {fsGroup: 1}, volumes: [{name: v, secret: {secretName: db}}]"))
        .unwrap();
}

#[test]
fn an_operator_cannot_widen_the_sub_path_of_a_host_path() {
    let deployment = |image: &str, part: &str| {
        let container =
            json!({"name": "app", "image": image, "volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": part}]});
        let pod = json!({"containers": [container], "volumes": [{"name": "v", "hostPath": {"path": "/srv"}}]});
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod});
        let spec = json!({"selector": {"matchLabels": {"app": "web"}}, "template": template});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": spec}).to_string()
    };
    let mut cluster = Cluster::new();
    cluster.apply(&deployment("app:1", "web")).unwrap();
    cluster.act_as("operator:default");
    cluster.apply(&deployment("app:2", "web")).unwrap();
    assert_eq!(cluster.apply(&deployment("app:2", "")).unwrap_err().code(), 403);
}

#[test]
fn init_containers_reserve_only_beside_sidecars_and_all_share_one_grace_period() {
    let cluster = running(
        "resources: {requests: {cpu: 1, memory: 1Gi}}",
        "initContainers: [{name: side, image: app, restartPolicy: Always, resources: {limits: {cpu: 1}}},
          {name: init, image: app, resources: {requests: {cpu: 3, memory: 1Mi}}}]",
    );
    let spec = &task(&cluster).spec;
    assert_eq!((spec.reserved().nano_cpus, spec.reserved().memory_bytes), (4_000_000_000, 1 << 30));
    assert_eq!(spec.stop_grace_period().as_secs(), 30);
}

#[test]
fn the_table_shows_the_progress_of_init_containers_and_crashes() {
    use ContainerPhase::{Complete, Ready, Restarting, Starting, Waiting};
    let mut cluster = Cluster::new();
    cluster.apply(&manifest("", "initContainers: [{name: init, image: app}]")).unwrap();
    cluster.settle_with(&|_| TaskState::Starting);
    let now = cluster.now;
    let report = |phase| ContainerReport {
        phase,
        restarts: (phase == Restarting).into(),
        last_end: (phase != Waiting).then(|| RunEnd { started_at: now, at: now, ..RunEnd::default() }),
        ..ContainerReport::default()
    };
    let steps = [
        ([Waiting, Starting], "Pending 0/1 Init:0/1 0"),
        ([Waiting, Restarting], "Pending 0/1 Init:CrashLoopBackOff 1 (0s ago)"),
        ([Waiting, Complete], "Pending 0/1 PodInitializing 0"),
        ([Ready, Complete], "Running 1/1 Running 0"),
        ([Restarting, Complete], "Running 0/1 CrashLoopBackOff 1 (0s ago)"),
    ];
    for (sequence, (phases, wanted)) in (1..).zip(steps) {
        let pod = PodStatus { sequence, containers: phases.map(report).into(), ..PodStatus::default() };
        let status = TaskStatus { state: TaskState::Starting, pod: Some(Box::new(pod)), ..TaskStatus::default() };
        let task_id = task(&cluster).id.clone();
        cluster.commit(vec![Change::SetTaskStatus(vec![TaskReport { task_id, status }])]);
        let shown = cluster.get("pods", "default", "web").unwrap();
        let cells = Vec::from_iter(pod::COLUMNS[..3].iter().map(|column| (column.cell)(&shown, now).text().to_owned()));
        assert_eq!(format!("{} {}", shown["status"]["phase"].text(), cells.join(" ")), wanted);
    }
}

pub(super) fn input(cluster: &Cluster) -> PodInput {
    let task = task(cluster);
    assignments(cluster.view(), task.node_id.as_ref().unwrap()).pod_inputs[&task.id].clone()
}

fn stateful_set(of_container: &str, of_pod: &str) -> String {
    let pod = crate::testing::yaml(&manifest(of_container, of_pod));
    let spec = json!({"selector": {"matchLabels": {"app": "shop"}}, "template": {"metadata": pod["metadata"], "spec": pod["spec"]}});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}).to_string()
}

#[test]
fn changed_annotations_reach_the_host_of_any_pod() {
    for (given, name) in [(manifest("", ""), "web"), (stateful_set("", ""), "db-0")] {
        let mut cluster = Cluster::new();
        cluster.apply(&given).unwrap();
        cluster.settle();
        let id = task(&cluster).id.clone();
        for role in [Some("primary"), None] {
            cluster.patch("pods", "default", name, json!({"metadata": {"annotations": {"role": role}}})).unwrap();
            cluster.settle();
            assert_eq!(input(&cluster).annotations.get("role").map(String::as_str), role);
        }
        assert_eq!(task(&cluster).id, id);
    }
}

#[test]
fn a_running_pods_deadline_only_shrinks_and_the_pod_stays_failed() {
    for of_pod in ["", "restartPolicy: Never, activeDeadlineSeconds: 60"] {
        let mut cluster = running("", of_pod);
        let task_id = task(&cluster).id.clone();
        let mut set = |seconds: Option<u64>| {
            cluster.patch("pods", "default", "web", json!({"spec": {"activeDeadlineSeconds": seconds}}))
        };
        set(Some(5)).unwrap();
        assert_eq!([set(Some(6)), set(None)].map(|refused| refused.unwrap_err().code()), [422, 422]);
        cluster.settle();
        assert_eq!(input(&cluster).deadline, Some(Duration::from_secs(5)));

        let status = TaskStatus { state: TaskState::Failed, error: DEADLINE_EXCEEDED.into(), ..TaskStatus::default() };
        cluster.commit(vec![Change::SetTaskStatus(vec![TaskReport { task_id, status }])]);
        cluster.now = cluster.now.plus(Duration::from_hours(1));
        cluster.settle();
        let status = &cluster.get("pods", "default", "web").unwrap()["status"];
        assert_eq!([&status["phase"], &status["reason"]], ["Failed", "DeadlineExceeded"]);
    }
    assert_eq!(Cluster::new().apply(&stateful_set("", "activeDeadlineSeconds: 5")).unwrap_err().code(), 422);
}

#[test]
fn harmless_runtimes_and_labels_pass_and_a_sandbox_is_refused() {
    for (of_pod, warnings) in [
        ("runtimeClassName: runc, securityContext: {seLinuxOptions: {}}", Some(0)),
        ("runtimeClassName: nvidia", Some(1)),
        ("securityContext: {seLinuxOptions: {level: s0}}", Some(1)),
        ("runtimeClassName: gvisor", None),
        ("runtimeClassName: kata-nvidia-gpu", None),
    ] {
        let mut cluster = Cluster::new();
        let is_accepted = cluster.apply(&manifest("", of_pod)).is_ok();
        assert_eq!(is_accepted.then_some(cluster.warnings.len()), warnings, "{of_pod}");
    }
}

#[test]
fn an_unchanged_manifest_keeps_the_pods_that_lack_its_run_rules() {
    let apply = |cluster: &mut Cluster, of_pod: &str| {
        cluster.apply(&stateful_set("terminationMessagePolicy: FallbackToLogsOnError", of_pod)).unwrap();
        cluster.settle();
        let task = task(cluster);
        (task.id.clone(), task.spec.setup().unwrap().containers[0].rules.message.falls_back_to_log)
    };
    let mut cluster = Cluster::in_format(skep_store::Format::RESOURCES);
    let (id, _) = apply(&mut cluster, "");
    cluster.finish_upgrade();
    assert_eq!(apply(&mut cluster, ""), (id, false));
    assert!(apply(&mut cluster, "enableServiceLinks: false").1);
}

#[test]
fn a_sets_pod_fails_and_is_made_again_while_its_named_node_lacks_the_port() {
    let port = "ports: [{containerPort: 80, hostPort: 8080}]";
    let mut cluster = running(port, "nodeName: node2");
    let phase = |cluster: &Cluster| cluster.get("pods", "default", "db-0").unwrap()["status"]["phase"].clone();
    cluster.apply(&stateful_set(port, "nodeName: node2")).unwrap();
    cluster.settle();
    assert_eq!(phase(&cluster), "Failed");
    cluster.delete("pods", "default", "web").unwrap();
    cluster.settle();
    cluster.now = cluster.now.plus(Duration::from_secs(10));
    cluster.settle();
    assert_eq!(phase(&cluster), "Running");
}

#[test]
fn an_ephemeral_volume_is_a_folder_of_the_pod_and_cannot_be_a_clone() {
    let mount = "volumeMounts: [{name: work, mountPath: /work}]";
    let volumes = |more: &str| {
        let claim = "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}";
        format!("volumes: [{{name: work, ephemeral: {{volumeClaimTemplate: {{spec: {{{claim}, {more}}}}}}}}}]")
    };
    assert_eq!(task(&running(mount, &volumes(""))).spec.setup().unwrap().folders[0].name, "work");
    let clone = volumes("dataSource: {kind: PersistentVolumeClaim, name: other}");
    assert_eq!(Cluster::new().apply(&manifest(mount, &clone)).unwrap_err().code(), 422);
}
