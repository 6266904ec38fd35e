//! Matches actions with rules, and has the rules of the built-in roles.

use std::fmt;

use skep_model::access::Role;
use skep_model::kubernetes::rbac::{AccessRule, RuleSet};
use skep_store::View;

/// The ClusterRoles that exist without a document.
pub const BUILT_IN_ROLES: [&str; 4] = ["admin", "cluster-admin", "edit", "view"];

const ANY: &str = "*";
const READ: &str = "get list watch";
const READ_AND_WRITE: &str = "get list watch create update patch delete deletecollection";
const APPLICATIONS: &str = "configmaps controllerrevisions cronjobs daemonsets deployments deployments/scale endpoints \
    endpointslices events gateways horizontalpodautoscalers httproutes ingresses jobs leases networkpolicies \
    persistentvolumeclaims poddisruptionbudgets pods pods/log referencegrants replicasets replicasets/scale \
    replicationcontrollers replicationcontrollers/scale serviceaccounts services statefulsets statefulsets/scale tcproutes";
const ISTIO: &str = "authorizationpolicies destinationrules peerauthentications virtualservices";
const ONLY_READ: &str = "cronjobs/status daemonsets/status deployments/status horizontalpodautoscalers/status \
    ingresses/status jobs/status limitranges namespaces persistentvolumeclaims/status pods/status replicasets/status \
    resourcequotas services/status statefulsets/status";
/// Reading these is as good as writing. A shell begins with a GET, too.
const CONFIDENTIAL: &str = "secrets pods/attach pods/eviction pods/exec pods/portforward serviceaccounts/token";
const RIGHTS: &str = "roles rolebindings";
const CLUSTER: &str = "clusterrolebindings clusterroles customresourcedefinitions gatewayclasses ingressclasses nodes \
    persistentvolumes priorityclasses storageclasses";

/// The verb and the target of a request. An empty `namespace` or `name` means all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Action {
    pub verb: String,
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
}

impl Action {
    /// Such as `pods` or `pods/log`.
    pub(crate) fn path(&self) -> String {
        if self.subresource.is_empty() {
            self.resource.clone()
        } else {
            format!("{}/{}", self.resource, self.subresource)
        }
    }

    pub(super) fn is_allowed_by(&self, rule: &AccessRule) -> bool {
        let has = |listed: &[String], wanted: &str| listed.iter().any(|word| word == wanted || word == ANY);
        let has_subresource = !self.subresource.is_empty() && has(&rule.resources, &format!("*/{}", self.subresource));
        let has_resource = has_subresource || has(&rule.resources, &self.path());
        let has_name = rule.names.is_empty() || (!self.name.is_empty() && rule.names.contains(&self.name));
        has(&rule.verbs, &self.verb) && has(&rule.groups, &self.group) && has_resource && has_name
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} resource {:?} in API group {:?} ", self.verb, self.path(), self.group)?;
        match self.namespace.as_str() {
            "" => f.write_str("at the cluster scope"),
            namespace => write!(f, "in the namespace {namespace:?}"),
        }
    }
}

fn rule(verbs: &str, resources: &str) -> AccessRule {
    let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    AccessRule { verbs: words(verbs), groups: words(ANY), resources: words(resources), names: Vec::new() }
}

fn built_in(name: &str) -> Vec<AccessRule> {
    match name {
        "cluster-admin" => vec![rule(ANY, ANY)],
        "admin" => [built_in("edit"), vec![rule(READ_AND_WRITE, RIGHTS)]].concat(),
        "edit" => vec![
            rule(READ_AND_WRITE, APPLICATIONS),
            rule(READ_AND_WRITE, ISTIO),
            rule(READ_AND_WRITE, CONFIDENTIAL),
            rule(READ, ONLY_READ),
        ],
        "view" => vec![rule(READ, APPLICATIONS), rule(READ, ISTIO), rule(READ, ONLY_READ)],
        _ => Vec::new(),
    }
}

/// Finds a role by the name of its document, such as `clusterroles//view`.
pub fn rules_of_role(view: &View, role: &str) -> Option<Vec<AccessRule>> {
    match role.strip_prefix("clusterroles//").filter(|name| BUILT_IN_ROLES.contains(name)) {
        Some(name) => Some(built_in(name)),
        None => view.get::<RuleSet>(role).map(|stored| stored.spec.0.clone()),
    }
}

pub(super) fn of_everybody() -> Vec<AccessRule> {
    vec![rule("create", "selfsubjectaccessreviews selfsubjectreviews selfsubjectrulesreviews")]
}

pub(super) fn of_skep_role(role: &Role, namespace: &str) -> Vec<AccessRule> {
    let mut rules = [built_in("view"), vec![rule(READ, RIGHTS), rule(READ, CLUSTER)]].concat();
    match role {
        Role::Admin => return built_in("cluster-admin"),
        Role::ReadOnly => {}
        Role::Operator(stacks) => {
            // The URL of a new namespace has no name, so the door checks which one it is.
            rules.push(rule("create", "namespaces"));
            let names = Vec::from_iter(stacks.iter().cloned());
            rules.push(AccessRule { names, ..rule("update patch delete", "namespaces") });
            rules.extend(stacks.contains(namespace).then(|| built_in("admin")).into_iter().flatten());
        }
    }
    rules
}

pub(super) fn allows_everything(rule: &AccessRule) -> bool {
    let has_any = |words: &[String]| words.iter().any(|word| word == ANY);
    has_any(&rule.verbs) && has_any(&rule.groups) && has_any(&rule.resources) && rule.names.is_empty()
}

/// Lists all that a rule allows. A `*` stays one, so that only another `*` covers it.
pub(super) fn actions_of<'a>(rule: &'a AccessRule, namespace: &'a str) -> impl Iterator<Item = Action> + 'a {
    // A rule with an empty list allows nothing, however long the other lists are.
    let verbs = rule.verbs.iter().filter(|_| !rule.resources.is_empty());
    let pairs = verbs.flat_map(|verb| rule.groups.iter().map(move |group| (verb, group)));
    let triples = pairs.flat_map(|(verb, group)| rule.resources.iter().map(move |path| (verb, group, path)));
    triples.flat_map(move |(verb, group, path)| {
        let (resource, subresource) = path.split_once('/').unwrap_or((path, ""));
        let names = rule.names.iter().cloned().chain(rule.names.is_empty().then(String::new));
        names.map(move |name| Action {
            verb: verb.clone(),
            group: group.clone(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: namespace.to_owned(),
            name,
        })
    })
}
