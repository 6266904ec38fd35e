//! Tests of authorization: skep's roles, Kubernetes' RBAC roles, and the tokens of service accounts.

use std::time::Duration;

use serde_json::{Value, json};
use skep_access::kubernetes::{Action, User, account_of_token, authorize, authorize_url, may_enter, pod_token};
use skep_access::{Caller, Intent};
use skep_model::kubernetes::rbac::{AccessRule, RuleSet};
use skep_model::resource::Resource;
use skep_model::services::service::ServiceSpec;

use super::{deployment, plain};
use crate::json::Json;
use crate::testing::Cluster;
use crate::verbs::Verb;

const RBAC: &str = "rbac.authorization.k8s.io";

fn as_operator_of_shop() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.act_as("operator:shop");
    cluster.apply(&plain("Namespace", "", "shop")).unwrap();
    cluster
}

fn robot() -> User {
    User::Account { namespace: "shop".into(), name: "robot".into() }
}

fn role(rule: &Value) -> String {
    json!({"apiVersion": format!("{RBAC}/v1"), "kind": "Role", "metadata": {"namespace": "shop", "name": "own"}, "rules": [rule]}).to_string()
}

fn binding(kind: &str, role: &str) -> String {
    let binding = json!({
        "apiVersion": format!("{RBAC}/v1"),
        "kind": "RoleBinding",
        "metadata": {"namespace": "shop", "name": role},
        "roleRef": {"apiGroup": RBAC, "kind": kind, "name": role},
        "subjects": [{"kind": "ServiceAccount", "name": "robot"}],
    });
    binding.to_string()
}

/// `permission` is `VERB RESOURCE[.GROUP][/SUBRESOURCE] [NAMESPACE [NAME]]`.
fn may(cluster: &Cluster, permission: &str) -> bool {
    let [verb, path, namespace, name] =
        [0, 1, 2, 3].map(|index| permission.split(' ').nth(index).unwrap_or("").to_owned());
    let (resource, subresource) = path.split_once('/').unwrap_or((&path, ""));
    let (resource, group) = resource.split_once('.').unwrap_or((resource, ""));
    let action = Action {
        verb,
        group: group.into(),
        resource: resource.into(),
        subresource: subresource.into(),
        namespace,
        name,
    };
    authorize(cluster.view(), &cluster.user, &action).is_ok()
}

#[test]
fn a_viewer_reads_no_secret_and_opens_no_shell() {
    let mut cluster = Cluster::new();
    cluster.act_as("read-only");
    for permission in ["list pods", "get pods/log shop web", "watch nodes"] {
        assert!(may(&cluster, permission), "{permission}");
    }
    for permission in [
        "get secrets shop key",
        "watch secrets",
        "get pods/exec shop web",
        "get pods/proxy shop web",
        "get services/proxy shop web",
        "get nodes/proxy",
        "create pods shop",
        "get secrets/status shop key",
    ] {
        assert!(!may(&cluster, permission), "{permission}");
    }
}

#[test]
fn an_operator_stays_in_its_namespace() {
    let mut cluster = as_operator_of_shop();
    cluster.apply(&deployment("shop", "web", json!({})).to_string()).unwrap();
    assert!(may(&cluster, "get secrets shop key") && !may(&cluster, "list secrets"));
    let refused = [
        cluster.apply(&deployment("default", "web", json!({})).to_string()),
        cluster.send("namespaces", "", "", Verb::Create(json!({"metadata": {"name": "bank"}}))),
        cluster.patch("namespaces", "", "shop", json!({"metadata": {"labels": {"trusted": "yes"}}})),
        cluster.patch("nodes", "", "node1", json!({"spec": {"unschedulable": true}})),
    ];
    assert_eq!(refused.map(|result| result.unwrap_err().code()), [403; 4]);
}

#[test]
fn neither_an_operator_nor_its_account_adds_a_privilege() {
    let of_containers = [
        json!({"securityContext": {"privileged": true}}),
        json!({"securityContext": {"capabilities": {"add": ["SYS_ADMIN"]}}}),
        json!({"securityContext": {"seccompProfile": {"type": "Unconfined"}}}),
        json!({"ports": [{"containerPort": 80, "hostPort": 8080}]}),
    ];
    let mut requests = Vec::from(of_containers.map(|container| deployment("shop", "web", container)));
    let privileged_step = json!([{"name": "first", "image": "busybox", "securityContext": {"privileged": true}}]);
    for (key, value) in [
        ("hostNetwork", json!(true)),
        ("hostPID", json!(true)),
        ("hostIPC", json!(true)),
        ("initContainers", privileged_step),
        ("volumes", json!([{"name": "data", "hostPath": {"path": "/"}}])),
        ("volumes", json!([{"name": "data", "nfs": {"server": "192.0.2.9", "path": "/"}}])),
    ] {
        let mut permission =
            deployment("shop", "web", json!({"volumeMounts": [{"name": "data", "mountPath": "/data"}]}));
        permission["spec"]["template"]["spec"]["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
        permission["spec"]["template"]["spec"][key] = value;
        requests.push(permission);
    }
    for permission in requests.iter().map(Value::to_string) {
        let mut cluster = as_operator_of_shop();
        cluster.apply(&binding("ClusterRole", "admin")).unwrap();
        for user in [cluster.user.clone(), robot()] {
            cluster.user = user;
            let refusal = cluster.apply(&permission).expect_err(&permission);
            assert!(refusal.code() == 403 && refusal.message().contains("admin"), "{refusal}");
        }
        cluster.act_as("admin");
        cluster.apply(&permission).unwrap();
        cluster.act_as("operator:shop");
        cluster.patch("deployments/scale", "shop", "web", json!({"spec": {"replicas": 2}})).expect(&permission);
    }
}

#[test]
fn an_account_may_do_only_what_its_role_says() {
    let mut cluster = as_operator_of_shop();
    cluster
        .apply(&role(
            &json!({"apiGroups": [""], "resources": ["secrets"], "resourceNames": ["key"], "verbs": ["get", "list"]}),
        ))
        .unwrap();
    cluster.apply(&binding("Role", "own")).unwrap();
    cluster.user = robot();
    assert!(may(&cluster, "get secrets shop key"));
    for permission in [
        "get secrets shop other",
        "get secrets default key",
        "list secrets shop",
        "delete secrets shop key",
        "list pods shop",
    ] {
        assert!(!may(&cluster, permission), "{permission}");
    }
}

#[test]
fn nobody_grants_more_than_they_have() {
    let mut cluster = as_operator_of_shop();
    for permission in [binding("ClusterRole", "cluster-admin"), binding("ClusterRole", "not-yet")] {
        assert_eq!(cluster.apply(&permission).unwrap_err().code(), 403);
    }
    cluster
        .apply(&role(
            &json!({"apiGroups": [RBAC], "resources": ["roles", "rolebindings"], "verbs": ["create", "patch"]}),
        ))
        .unwrap();
    cluster.apply(&binding("Role", "own")).unwrap();
    cluster.user = robot();
    for permission in
        [role(&json!({"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]})), binding("ClusterRole", "view")]
    {
        assert!(cluster.apply(&permission).unwrap_err().message().contains("not currently held"));
    }
}

#[test]
fn rights_in_the_default_namespace_do_not_reach_services_without_a_stack() {
    let mut cluster = Cluster::new();
    let mut spec = ServiceSpec { name: "agent".into(), ..ServiceSpec::default() };
    spec.task.container.image = "busybox".into();
    cluster.ask(&Caller::OWNER, &Intent::CreateService { spec: Box::new(spec), pin_image: false }).unwrap();
    cluster.settle();
    cluster.act_as("operator:default");
    may_enter(cluster.view(), &cluster.user, "default", cluster.view().tasks().next().unwrap()).unwrap_err();
    let pod = cluster.list("pods", "default").remove(0);
    assert_eq!(cluster.delete("pods", "default", pod.name()).unwrap_err().code(), 403);
    assert_eq!(
        cluster.patch("deployments/scale", "default", "agent", json!({"spec": {"replicas": 0}})).unwrap_err().code(),
        403
    );
}

#[test]
fn a_token_ends_with_its_pod_its_time_or_its_account() {
    let mut cluster = as_operator_of_shop();
    let mut web = deployment("shop", "web", json!({}));
    web["spec"]["template"]["spec"]["serviceAccountName"] = "robot".into();
    cluster.apply(&plain("ServiceAccount", "shop", "robot")).unwrap();
    cluster.apply(&web.to_string()).unwrap();
    cluster.settle();
    let of_pod = pod_token(cluster.view(), cluster.view().tasks().next().unwrap()).unwrap();
    let answer = cluster.send("serviceaccounts/token", "shop", "robot", Verb::Create(json!({}))).unwrap();
    let requested = answer["status"]["token"].text();
    let holder = |cluster: &Cluster, token: &str| account_of_token(cluster.view(), token, cluster.now);
    assert_eq!([holder(&cluster, &of_pod), holder(&cluster, requested)], [Some(robot()), Some(robot())]);

    let prolonged = requested.replacen(requested.split('.').nth(2).unwrap(), &i64::MAX.to_string(), 1);
    assert_eq!(holder(&cluster, &prolonged), None);
    assert_eq!(account_of_token(cluster.view(), requested, cluster.now.plus(Duration::from_hours(1))), None);
    cluster.delete("deployments", "shop", "web").unwrap();
    cluster.delete("serviceaccounts", "shop", "robot").unwrap();
    cluster.apply(&plain("ServiceAccount", "shop", "robot")).unwrap();
    cluster.settle();
    assert_eq!([holder(&cluster, &of_pod), holder(&cluster, requested)], [None, None]);
}

/// `rest` has further members in YAML.
fn cluster_role(name: &str, labels: &str, rest: &str) -> String {
    format!("apiVersion: {RBAC}/v1\nkind: ClusterRole\nmetadata: {{name: {name}, labels: {{{labels}}}}}\n{rest}")
}

fn bind_everywhere(cluster: &mut Cluster, role: &str) {
    let binding = json!({
        "metadata": {"name": role},
        "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": role},
        "subjects": [{"kind": "ServiceAccount", "namespace": "shop", "name": "robot"}],
    });
    cluster.send("clusterrolebindings", "", "", Verb::Create(binding)).unwrap();
}

const READS_SECRETS: &str = "rules: [{apiGroups: [''], resources: [secrets], verbs: [get]}]";
const READS_METRICS: &str = "rules: [{nonResourceURLs: [/metrics], verbs: [get]}]";
const TAKES_PARTS: &str = "aggregationRule: {clusterRoleSelectors: [{matchLabels: {part: a}}]}";
const TO_VIEW: &str = "rbac.authorization.k8s.io/aggregate-to-view: 'true'";

#[test]
fn an_operator_writes_the_kinds_of_an_application_but_not_its_limits() {
    let cluster = as_operator_of_shop();
    for kind in
        ["events.events.k8s.io", "podtemplates", "issuers.cert-manager.io", "middlewares.traefik.io", "pods/proxy"]
    {
        assert!(
            may(&cluster, &format!("create {kind} shop")) && !may(&cluster, &format!("create {kind} bank")),
            "{kind}"
        );
    }
    for permission in ["update resourcequotas shop", "delete limitranges shop", "create clusterissuers.cert-manager.io"]
    {
        assert!(!may(&cluster, permission), "{permission}");
    }
}

#[test]
fn only_a_binding_in_the_whole_cluster_gives_a_url() {
    let mut cluster = as_operator_of_shop();
    cluster.act_as("admin");
    cluster.apply(&cluster_role("scraper", "", READS_METRICS)).unwrap();
    cluster.apply(&binding("ClusterRole", "scraper")).unwrap();
    authorize_url(cluster.view(), &robot(), "get", "/metrics").unwrap_err();
    bind_everywhere(&mut cluster, "scraper");
    authorize_url(cluster.view(), &robot(), "get", "/metrics").unwrap();
    authorize_url(cluster.view(), &robot(), "get", "/metrics/more").unwrap_err();
}

#[test]
fn aggregates_follow_their_parts_also_in_a_circle() {
    let mut cluster = Cluster::new();
    cluster.apply(&cluster_role("first", "part: a", TAKES_PARTS)).unwrap();
    cluster.apply(&cluster_role("second", &format!("part: a, {TO_VIEW}"), TAKES_PARTS)).unwrap();
    cluster.apply(&cluster_role("secrets", "part: a", READS_SECRETS)).unwrap();
    bind_everywhere(&mut cluster, "view");
    assert_eq!(cluster.get("clusterroles", "", "first").unwrap()["rules"][0]["resources"], json!(["secrets"]));
    cluster.user = robot();
    assert!(may(&cluster, "get secrets shop key"));
    cluster.act_as("read-only");
    assert!(!may(&cluster, "get secrets shop key"));

    cluster.act_as("admin");
    cluster.delete("clusterroles", "", "secrets").unwrap();
    cluster.user = robot();
    assert!(!may(&cluster, "get secrets shop key"));
}

#[test]
fn a_writer_of_roles_gains_nothing_by_labels_selectors_or_urls() {
    let mut cluster = Cluster::new();
    let writes_roles = "rules: [{apiGroups: ['*'], resources: [clusterroles], verbs: [create, patch]}]";
    cluster.apply(&cluster_role("writer", "", writes_roles)).unwrap();
    cluster.apply(&cluster_role("secrets", "", READS_SECRETS)).unwrap();
    bind_everywhere(&mut cluster, "writer");
    cluster.user = robot();
    cluster.apply(&cluster_role("writer", "team: a", writes_roles)).unwrap();
    for permission in [
        cluster_role("secrets", TO_VIEW, READS_SECRETS),
        cluster_role("new", TO_VIEW, READS_SECRETS),
        cluster_role("new", "", TAKES_PARTS),
        cluster_role("new", "", READS_METRICS),
    ] {
        assert_eq!(cluster.apply(&permission).expect_err(&permission).code(), 403);
    }
}

#[test]
fn a_built_in_role_does_not_cover_a_custom_kind_with_the_same_plural() {
    let mut cluster = as_operator_of_shop();
    cluster.apply(&role(&json!({"apiGroups": ["*"], "resources": ["jobs"], "verbs": ["create"]}))).unwrap();
    cluster.apply(&binding("ClusterRole", "edit")).unwrap();
    cluster.user = robot();
    assert!(may(&cluster, "create jobs.batch shop") && !may(&cluster, "get jobs.example.com shop"));
}

#[test]
fn a_role_of_the_last_release_gets_its_urls() {
    let mut cluster = Cluster::new();
    cluster.apply(&cluster_role("scraper", "", READS_METRICS)).unwrap();
    bind_everywhere(&mut cluster, "scraper");
    let rules = RuleSet(vec![AccessRule { verbs: vec!["get".into()], ..AccessRule::default() }]);
    let outdated = Resource::new("clusterroles//scraper", rules);
    let owner = cluster.view().resource(&outdated.key()).unwrap().owner.clone();
    cluster.commit(vec![cluster.view().put(outdated.owned_by(owner))]);
    authorize_url(cluster.view(), &robot(), "get", "/metrics").unwrap_err();
    cluster.settle();
    authorize_url(cluster.view(), &robot(), "get", "/metrics").unwrap();
}

#[test]
fn a_viewer_lists_every_built_in_kind_but_secrets() {
    let mut cluster = Cluster::new();
    cluster.act_as("read-only");
    let served =
        skep_kubeapi::catalog::ALL.iter().filter(|kind| kind.refusal.is_none() && kind.verbs().contains(&"list"));
    let hidden = served.filter(|kind| !may(&cluster, &format!("list {}.{}", kind.plural, kind.group)));
    assert_eq!(Vec::from_iter(hidden.map(|kind| kind.plural)), ["secrets"]);
}
