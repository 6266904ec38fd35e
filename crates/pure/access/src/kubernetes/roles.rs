//! The rules of the built-in roles and of skep's own.

use skep_model::access::Role;
use skep_model::kubernetes::rbac::{AccessRule, RuleSet};
use skep_store::View;

use super::rules::{ANY, Action, rule_about_urls};

/// The roles that exist without a document, by the names that their documents would have.
pub const BUILT_IN_ROLES: [&str; 14] = [
    "clusterroles//admin",
    "clusterroles//cluster-admin",
    "clusterroles//edit",
    "clusterroles//system:aggregate-to-admin",
    "clusterroles//system:aggregate-to-edit",
    "clusterroles//system:aggregate-to-view",
    "clusterroles//system:auth-delegator",
    "clusterroles//system:basic-user",
    "clusterroles//system:discovery",
    "clusterroles//system:kubelet-api-admin",
    "clusterroles//system:monitoring",
    "clusterroles//system:public-info-viewer",
    "clusterroles//view",
    "roles/kube-system/extension-apiserver-authentication-reader",
];
/// With `view`, `edit` or `admin` after it, this label adds a ClusterRole's rules to that role.
pub const AGGREGATE_TO: &str = "rbac.authorization.k8s.io/aggregate-to-";

const READ: &str = "get list watch";
const READ_AND_WRITE: &str = "get list watch create update patch delete deletecollection";
/// The groups of the kinds below, besides the core group. A custom kind may have the same plural in another.
const GROUPS: &str = "apiextensions.k8s.io apps authentication.k8s.io authorization.k8s.io autoscaling batch \
    coordination.k8s.io discovery.k8s.io events.k8s.io extensions gateway.networking.k8s.io metrics.k8s.io \
    networking.istio.io networking.k8s.io node.k8s.io policy rbac.authorization.k8s.io scheduling.k8s.io \
    security.istio.io storage.k8s.io";
const APPLICATIONS: &str = "configmaps controllerrevisions cronjobs daemonsets deployments deployments/scale endpoints \
    endpointslices events gateways horizontalpodautoscalers httproutes ingresses jobs leases networkpolicies \
    persistentvolumeclaims poddisruptionbudgets pods pods/log podtemplates referencegrants replicasets \
    replicasets/scale replicationcontrollers replicationcontrollers/scale serviceaccounts services statefulsets \
    statefulsets/scale tcproutes";
const ISTIO: &str = "authorizationpolicies destinationrules peerauthentications virtualservices";
const ONLY_READ: &str = "cronjobs/status daemonsets/status deployments/status horizontalpodautoscalers/status \
    ingresses/status jobs/status limitranges namespaces persistentvolumeclaims/status pods/status replicasets/status \
    namespaces/status poddisruptionbudgets/status replicationcontrollers/status resourcequotas resourcequotas/status \
    services/status statefulsets/status";
/// Reading these is as good as writing. A shell begins with a GET, too.
const CONFIDENTIAL: &str = "secrets pods/attach pods/eviction pods/exec pods/portforward pods/proxy \
    serviceaccounts/token services/proxy";
const RIGHTS: &str = "roles rolebindings";
const CLUSTER: &str = "clusterrolebindings clusterroles customresourcedefinitions gatewayclasses ingressclasses nodes \
    nodes/metrics persistentvolumes priorityclasses runtimeclasses storageclasses";
const CERT_MANAGER: &str = "cert-manager.io";
const CERTIFICATES: &str = "certificaterequests certificates issuers";
/// All kinds of these groups are in a namespace.
const TRAEFIK: &str = "traefik.io traefik.containo.us";
const HEALTH_URLS: &str = "/healthz /livez /readyz /version /version/";
const DISCOVERY_URLS: &str = "/api /api/* /apis /apis/* /openapi /openapi/*";

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn own_groups() -> Vec<String> {
    std::iter::once(String::new()).chain(words(GROUPS)).collect()
}

/// The rule holds in all [`GROUPS`], because charts grant a kind in several at once, such as `apps` and `extensions`.
fn rule(verbs: &str, resources: &str) -> AccessRule {
    AccessRule { groups: own_groups(), verbs: words(verbs), resources: words(resources), names: Vec::new() }
}

fn rule_in(groups: &str, verbs: &str, resources: &str) -> AccessRule {
    AccessRule { verbs: words(verbs), groups: words(groups), resources: words(resources), names: Vec::new() }
}

fn urls(paths: &str) -> AccessRule {
    rule_about_urls(words("get"), words(paths))
}

/// The kinds of a namespace that `view` reads and `edit` writes.
fn applications(verbs: &str) -> Vec<AccessRule> {
    vec![
        rule(verbs, APPLICATIONS),
        rule(verbs, ISTIO),
        rule_in(CERT_MANAGER, verbs, CERTIFICATES),
        rule_in(TRAEFIK, verbs, ANY),
    ]
}

fn fixed(name: &str) -> Vec<AccessRule> {
    match name {
        "cluster-admin" => vec![rule_in(ANY, ANY, ANY), rule_about_urls(words(ANY), words(ANY))],
        "system:aggregate-to-admin" => vec![rule(READ_AND_WRITE, RIGHTS), rule("create", "localsubjectaccessreviews")],
        "system:aggregate-to-edit" => [applications(READ_AND_WRITE), vec![rule(READ_AND_WRITE, CONFIDENTIAL)]].concat(),
        "system:aggregate-to-view" => [applications(READ), vec![rule(READ, ONLY_READ)]].concat(),
        "system:auth-delegator" => vec![
            rule_in("authentication.k8s.io", "create", "tokenreviews"),
            rule_in("authorization.k8s.io", "create", "subjectaccessreviews"),
        ],
        "system:basic-user" => {
            vec![rule("create", "selfsubjectaccessreviews selfsubjectreviews selfsubjectrulesreviews")]
        }
        "system:discovery" => vec![urls(HEALTH_URLS), urls(DISCOVERY_URLS)],
        "system:kubelet-api-admin" => {
            vec![rule(READ, "nodes"), rule(ANY, "nodes/healthz nodes/metrics nodes/pods nodes/proxy")]
        }
        "system:monitoring" => vec![urls(HEALTH_URLS), urls("/metrics"), rule("get", "nodes/metrics")],
        "system:public-info-viewer" => vec![urls(HEALTH_URLS)],
        "extension-apiserver-authentication-reader" => {
            vec![AccessRule { names: words("extension-apiserver-authentication"), ..rule(READ, "configmaps") }]
        }
        _ => Vec::new(),
    }
}

fn built_in(view: &View, name: &str) -> Vec<AccessRule> {
    let mut rules = match name {
        "admin" => built_in(view, "edit"),
        "edit" => built_in(view, "view"),
        "view" => Vec::new(),
        _ => return fixed(name),
    };
    rules.extend(fixed(&format!("system:aggregate-to-{name}")));
    rules.extend(added_to(view, name));
    rules
}

/// The rules that stored ClusterRoles add to a built-in one by their labels.
fn added_to(view: &View, name: &str) -> Vec<AccessRule> {
    let label = format!("{AGGREGATE_TO}{name}");
    let roles = view.documents("clusterroles", None);
    let labelled = roles.iter().filter(|role| role.spec.labels.get(&label).is_some_and(|value| value == "true"));
    labelled.filter_map(|role| view.get::<RuleSet>(role.name)).flat_map(|stored| stored.spec.0.clone()).collect()
}

/// Finds a role by the name of its document, such as `clusterroles//view`. A stored role hides a built-in one that a
/// later release has brought.
pub fn rules_of_role(view: &View, role: &str) -> Option<Vec<AccessRule>> {
    if let Some(stored) = view.get::<RuleSet>(role) {
        return Some(stored.spec.0.clone());
    }
    let (_, name) = role.rsplit_once('/')?;
    BUILT_IN_ROLES.contains(&role).then(|| built_in(view, name))
}

pub(super) fn of_everybody() -> Vec<AccessRule> {
    [fixed("system:basic-user"), fixed("system:discovery")].concat()
}

pub(super) fn of_skep_role(view: &View, role: &Role, namespace: &str) -> Vec<AccessRule> {
    let stacks = match role {
        Role::Admin => return fixed("cluster-admin"),
        Role::ReadOnly => return of_readers(view),
        Role::Operator(stacks) => stacks,
    };
    let mut rules = of_readers(view);
    // The URL of a new namespace has no name, so the door checks which one it is.
    rules.push(rule("create", "namespaces"));
    rules.push(AccessRule { names: stacks.iter().cloned().collect(), ..rule("update patch delete", "namespaces") });
    if stacks.contains(namespace) {
        rules.extend(built_in(view, "admin"));
        // It has all custom kinds here anyway, so it may grant its kinds with `apiGroups: ["*"]`.
        let groups = own_groups();
        let of_own_kinds = Vec::from_iter(rules.iter().filter(|rule| rule.groups == groups).cloned());
        rules.extend(of_own_kinds.into_iter().map(|rule| AccessRule { groups: words(ANY), ..rule }));
        // A request for a kind without namespaces never has one, so these rules do not reach it.
        for (plural, group) in custom_kinds(view) {
            rules.push(rule_in(group, ANY, &format!("{plural} {plural}/finalizers {plural}/scale {plural}/status")));
        }
    }
    rules
}

/// Of all that charts add to `view`, skep's readers get only the reading of custom resources.
fn of_readers(view: &View) -> Vec<AccessRule> {
    let mut rules = fixed("system:aggregate-to-view");
    rules.extend([
        rule(READ, RIGHTS),
        rule(READ, CLUSTER),
        rule_in(CERT_MANAGER, READ, "clusterissuers"),
        urls("/metrics"),
    ]);
    let added = added_to(view, "view");
    for (plural, group) in custom_kinds(view) {
        let listing = Action { verb: "list".into(), group: group.into(), resource: plural.into(), ..Action::default() };
        if added.iter().any(|rule| listing.is_allowed_by(rule)) {
            rules.push(rule_in(group, READ, plural));
        }
    }
    rules
}

/// The plural and the group of each custom kind, whose definition is named `PLURAL.GROUP`.
fn custom_kinds(view: &View) -> impl Iterator<Item = (&str, &str)> {
    let definitions = view.documents("customresourcedefinitions", None).into_iter();
    definitions.filter_map(|stored| stored.name.rsplit('/').next()?.split_once('.'))
}
