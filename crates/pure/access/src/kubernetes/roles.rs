//! The RBAC rules of Kubernetes' built-in roles, such as `view`, and of skep's own roles.

use skep_model::admin::access::Role;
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
const CORE: &str = "";
const RBAC: &str = "rbac.authorization.k8s.io";
const GATEWAY: &str = "gateway.networking.k8s.io";
const AUTHENTICATION: &str = "authentication.k8s.io";
const AUTHORIZATION: &str = "authorization.k8s.io";

/// Groups with their resources. A custom kind may have the same plural in another group.
type Kinds = &'static [(&'static str, &'static str)];

const APPLICATIONS: Kinds = &[
    (CORE, "configmaps endpoints events persistentvolumeclaims pods pods/log podtemplates"),
    (CORE, "replicationcontrollers replicationcontrollers/scale serviceaccounts services"),
    ("apps", "controllerrevisions daemonsets deployments replicasets statefulsets"),
    ("apps", "deployments/scale replicasets/scale statefulsets/scale"),
    ("autoscaling", "horizontalpodautoscalers"),
    ("batch", "cronjobs jobs"),
    ("coordination.k8s.io", "leases"),
    ("discovery.k8s.io", "endpointslices"),
    ("events.k8s.io", "events"),
    (GATEWAY, "gateways httproutes referencegrants tcproutes"),
    ("networking.istio.io", "destinationrules gateways virtualservices"),
    ("networking.k8s.io", "ingresses networkpolicies"),
    ("policy", "poddisruptionbudgets"),
    ("security.istio.io", "authorizationpolicies peerauthentications"),
];
/// All of Traefik's kinds are in a namespace.
const TRANSLATED: Kinds = &[
    ("cert-manager.io", "certificaterequests certificates issuers"),
    ("traefik.containo.us", ANY),
    ("traefik.io", ANY),
];
const ONLY_READ: Kinds = &[
    (CORE, "limitranges namespaces namespaces/status persistentvolumeclaims/status pods/status"),
    (CORE, "replicationcontrollers/status resourcequotas resourcequotas/status services/status"),
    ("apps", "daemonsets/status deployments/status replicasets/status statefulsets/status"),
    ("autoscaling", "horizontalpodautoscalers/status"),
    ("batch", "cronjobs/status jobs/status"),
    ("metrics.k8s.io", "pods"),
    ("networking.k8s.io", "ingresses/status"),
    ("policy", "poddisruptionbudgets/status"),
];
/// Reading these is as good as writing. A shell begins with a GET, too.
const CONFIDENTIAL: Kinds = &[
    (CORE, "pods/attach pods/eviction pods/exec pods/portforward pods/proxy"),
    (CORE, "secrets serviceaccounts/token services/proxy"),
];
const RIGHTS: Kinds = &[(RBAC, "roles rolebindings")];
const CLUSTER: Kinds = &[
    (CORE, "nodes nodes/metrics persistentvolumes"),
    ("apiextensions.k8s.io", "customresourcedefinitions"),
    ("cert-manager.io", "clusterissuers"),
    (GATEWAY, "gatewayclasses"),
    ("metrics.k8s.io", "nodes"),
    ("networking.k8s.io", "ingressclasses"),
    ("node.k8s.io", "runtimeclasses"),
    (RBAC, "clusterrolebindings clusterroles"),
    ("scheduling.k8s.io", "priorityclasses"),
    ("storage.k8s.io", "storageclasses"),
];
const HEALTH_URLS: &str = "/healthz /livez /readyz /version /version/";
const DISCOVERY_URLS: &str = "/api /api/* /apis /apis/* /openapi /openapi/*";

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn rule(group: &str, verbs: &str, resources: &str) -> AccessRule {
    AccessRule { verbs: words(verbs), groups: vec![group.to_owned()], resources: words(resources), names: Vec::new() }
}

fn in_own_groups(verbs: &str, kinds: &[Kinds]) -> Vec<AccessRule> {
    kinds.concat().into_iter().map(|(group, resources)| rule(group, verbs, resources)).collect()
}

/// For those who write roles: charts grant a kind in several groups at once, or with `apiGroups: ["*"]`.
fn in_any_group(verbs: &str, kinds: &[Kinds]) -> AccessRule {
    let resources = Vec::from_iter(kinds.concat().into_iter().map(|(_, resources)| resources));
    rule(ANY, verbs, &resources.join(" "))
}

fn urls(paths: &str) -> AccessRule {
    rule_about_urls(words("get"), words(paths))
}

fn fixed(name: &str) -> Vec<AccessRule> {
    match name {
        "cluster-admin" => vec![rule(ANY, ANY, ANY), rule_about_urls(words(ANY), words(ANY))],
        "system:aggregate-to-admin" => vec![
            in_any_group(READ_AND_WRITE, &[APPLICATIONS, CONFIDENTIAL, RIGHTS]),
            in_any_group(READ, &[ONLY_READ]),
            rule(AUTHORIZATION, "create", "localsubjectaccessreviews"),
        ],
        "system:aggregate-to-edit" => in_own_groups(READ_AND_WRITE, &[APPLICATIONS, TRANSLATED, CONFIDENTIAL]),
        "system:aggregate-to-view" => in_own_groups(READ, &[APPLICATIONS, TRANSLATED, ONLY_READ]),
        "system:auth-delegator" => {
            vec![rule(AUTHENTICATION, "create", "tokenreviews"), rule(AUTHORIZATION, "create", "subjectaccessreviews")]
        }
        "system:basic-user" => vec![
            rule(AUTHENTICATION, "create", "selfsubjectreviews"),
            rule(AUTHORIZATION, "create", "selfsubjectaccessreviews selfsubjectrulesreviews"),
        ],
        "system:discovery" => vec![urls(HEALTH_URLS), urls(DISCOVERY_URLS)],
        "system:kubelet-api-admin" => {
            vec![rule(CORE, READ, "nodes"), rule(CORE, ANY, "nodes/healthz nodes/metrics nodes/pods nodes/proxy")]
        }
        "system:monitoring" => vec![urls(HEALTH_URLS), urls("/metrics"), rule(CORE, "get", "nodes/metrics")],
        "system:public-info-viewer" => vec![urls(HEALTH_URLS)],
        "extension-apiserver-authentication-reader" => {
            vec![AccessRule { names: words("extension-apiserver-authentication"), ..rule(CORE, READ, "configmaps") }]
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
    rules.iter_mut().for_each(|rule| rule.resources.retain(|resource| resource != "pods/log"));
    // The URL of a new namespace has no name, so admission control checks which one it is.
    rules.push(rule(CORE, "create", "namespaces"));
    rules.push(AccessRule {
        names: stacks.iter().cloned().collect(),
        ..rule(CORE, "update patch delete", "namespaces")
    });
    if stacks.contains(namespace) {
        rules.extend(built_in(view, "admin"));
        rules.push(in_any_group(READ, &[CLUSTER]));
        // A request for a kind without namespaces never has one, so these rules do not reach it.
        for (plural, group) in custom_kinds(view) {
            rules.push(rule(group, ANY, &format!("{plural} {plural}/finalizers {plural}/scale {plural}/status")));
        }
    }
    rules
}

/// skep's readers get only the reading of custom resources from the rules that charts add to `view`.
fn of_readers(view: &View) -> Vec<AccessRule> {
    let mut rules = fixed("system:aggregate-to-view");
    rules.extend(in_own_groups(READ, &[RIGHTS, CLUSTER]));
    rules.push(urls("/metrics"));
    let added = added_to(view, "view");
    for (plural, group) in custom_kinds(view) {
        let listing = Action { verb: "list".into(), group: group.into(), resource: plural.into(), ..Action::default() };
        if added.iter().any(|rule| listing.is_allowed_by(rule)) {
            rules.push(rule(group, READ, plural));
        }
    }
    rules
}

/// The plural and the group of each custom kind, whose definition is named `PLURAL.GROUP`.
fn custom_kinds(view: &View) -> impl Iterator<Item = (&str, &str)> {
    let definitions = view.documents("customresourcedefinitions", None).into_iter();
    definitions.filter_map(|stored| stored.name.rsplit('/').next()?.split_once('.'))
}
