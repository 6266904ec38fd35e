//! Compiles Kubernetes' RBAC roles and role bindings. `skep_access::kubernetes` uses the result to authorize requests.

use std::collections::VecDeque;

use serde_json::{Value, json};
use skep_access::kubernetes::{AGGREGATE_TO, BUILT_IN_ROLES, User, is_about_urls, rule_about_urls, rules_of_role};
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::rbac::{AccessRule, RoleBinding, RuleSet};
use skep_store::View;

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, namespaces, selectors};

const CLUSTER_ROLES: &str = "clusterroles";
const MAX_AGGREGATED_RULES: usize = 4096;

/// Roles or ClusterRoles, by their plural.
pub(crate) struct Roles(pub(crate) &'static str);

/// RoleBindings or ClusterRoleBindings, by their plural.
pub(crate) struct Bindings(pub(crate) &'static str);

pub(crate) fn rule_to_json(rule: &AccessRule) -> Value {
    if is_about_urls(rule) {
        return json!({"verbs": rule.verbs, "nonResourceURLs": rule.resources});
    }
    let mut shown = json!({"verbs": rule.verbs, "apiGroups": rule.groups, "resources": rule.resources});
    if !rule.names.is_empty() {
        shown["resourceNames"] = json!(rule.names);
    }
    shown
}

impl Kind for Roles {
    fn resource(&self) -> &'static str {
        self.0
    }

    fn fields(&self) -> Fields {
        match self.0 {
            CLUSTER_ROLES => &[("aggregationRule rules", Use::Done)],
            _ => &[("rules", Use::Done), ("rules.nonResourceURLs", Use::NoEffect("only a ClusterRole gives URLs"))],
        }
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        let is_changed = |pointer: &str| old.and_then(|old| old.pointer(pointer)) != object.pointer(pointer);
        let has_new_links = is_changed("/aggregationRule") || is_changed("/metadata/labels");
        if self.0 == CLUSTER_ROLES && (old.is_none() || has_new_links || is_changed("/rules")) {
            recompile_aggregates(write);
        }
        let rules = if is_aggregate(object) {
            // Nobody knows which rules it will take in later.
            if has_new_links {
                write.needs_admin("a ClusterRole with an aggregationRule");
            }
            object.remove_member("rules");
            aggregated_rules(write, object)?
        } else {
            listed_rules(object)
        };
        write.put(&write.name.to_string(), RuleSet(rules));
        Ok(())
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        if self.0 == CLUSTER_ROLES {
            recompile_aggregates(write);
        }
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        if !is_aggregate(object) {
            return 0;
        }
        let Some(stored) = view.get::<RuleSet>(&ObjectName::new(self.0, "", object.name()).to_string()) else {
            return 0;
        };
        object["rules"] = stored.spec.0.iter().map(rule_to_json).collect();
        stored.meta.version
    }

    fn derived(&self, view: &View, _scope: Scope<'_>) -> Vec<Value> {
        built_in(view, self.0)
    }
}

fn built_in(view: &View, plural: &'static str) -> Vec<Value> {
    let (created, index) = namespaces::origin(view, "");
    let label = |role: &str| json!({format!("{AGGREGATE_TO}{role}"): "true"});
    let shown = |key: &str| {
        let name = ObjectName::parse(key).filter(|name| name.resource == plural && view.document(name).is_none())?;
        let mut role = meta::derived(plural, &name.namespace, &name.name, key, created, index);
        role["rules"] = rules_of_role(view, key)?.iter().map(rule_to_json).collect();
        let part_of = match name.name.as_str() {
            "view" => Some("edit"),
            "edit" => Some("admin"),
            other => other.strip_prefix("system:aggregate-to-"),
        };
        if let Some(whole) = part_of {
            role["metadata"]["labels"] = label(whole);
        }
        if matches!(name.name.as_str(), "view" | "edit" | "admin") {
            role["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": label(&name.name)}]});
        }
        Some(role)
    };
    BUILT_IN_ROLES.into_iter().filter_map(shown).collect()
}

fn listed_rules(role: &Value) -> Vec<AccessRule> {
    let mut rules = Vec::new();
    for rule in role["rules"].items() {
        let [verbs, groups, resources, names, paths] =
            ["verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs"].map(|key| rule[key].texts());
        if !paths.is_empty() {
            rules.push(rule_about_urls(verbs.clone(), paths));
        }
        if !groups.is_empty() {
            rules.push(AccessRule { verbs, groups, resources, names });
        }
    }
    rules
}

/// Release 0.2.0 compiled a rule about URLs without its paths. The leader compiles such roles again.
pub(crate) fn roles_without_paths(view: &View) -> impl Iterator<Item = ObjectName> {
    let lacks_paths = |rule: &AccessRule| is_about_urls(rule) && rule.resources.is_empty();
    let outdated = view.all::<RuleSet>().filter(move |stored| stored.spec.0.iter().any(lacks_paths));
    outdated.filter_map(|stored| ObjectName::parse(stored.name))
}

fn is_aggregate(role: &Value) -> bool {
    role["aggregationRule"].is_object()
}

fn recompile_aggregates(write: &mut Write<'_>) {
    for role in write.documents(CLUSTER_ROLES, None).iter().filter(|role| is_aggregate(role)) {
        write.recompile(ObjectName::new(CLUSTER_ROLES, "", role.name()));
    }
}

/// Collects the rules of the roles that an aggregate selects, also through other aggregates. Each role is taken once,
/// so a circle ends, and keeps no rule whose source is gone.
fn aggregated_rules(write: &Write<'_>, aggregate: &Value) -> Result<Vec<AccessRule>, Status> {
    let mut others = [write.documents(CLUSTER_ROLES, None), built_in(write.view, CLUSTER_ROLES)].concat();
    others.retain(|role| role.name() != aggregate.name());
    others.sort_by(|first, second| first.name().cmp(second.name()));
    let (mut taken, mut rules) = (VecDeque::from([aggregate.clone()]), Vec::new());
    while let Some(role) = taken.pop_front() {
        if !is_aggregate(&role) {
            rules.extend(listed_rules(&role));
        }
        for selector in role["aggregationRule"]["clusterRoleSelectors"].items().iter().map(selectors::from_json) {
            taken.extend(others.extract_if(.., |other| selector.matches(&other["metadata"]["labels"].text_map())));
        }
    }
    if rules.len() > MAX_AGGREGATED_RULES {
        let why = format!("it takes in more than {MAX_AGGREGATED_RULES} rules: select fewer roles");
        return Err(write.invalid("aggregationRule", why));
    }
    Ok(rules)
}

impl Kind for Bindings {
    fn resource(&self) -> &'static str {
        self.0
    }

    fn fields(&self) -> Fields {
        &[("roleRef subjects", Use::Done)]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let (namespace, role) = (object.namespace(), &object["roleRef"]);
        let role = match role["kind"].text() {
            "Role" => ObjectName::new("roles", namespace, role["name"].text()),
            _ => ObjectName::new(CLUSTER_ROLES, "", role["name"].text()),
        };
        let mut binding =
            RoleBinding { namespace: namespace.to_owned(), role: role.to_string(), ..RoleBinding::default() };
        for subject in object["subjects"].items() {
            let name = subject["name"].text().to_owned();
            match subject["kind"].text() {
                "Group" => binding.groups.push(name),
                "User" => binding.users.push(name),
                _ => {
                    let namespace = subject["namespace"].as_str().unwrap_or(namespace).to_owned();
                    binding.users.push(User::Account { namespace, name }.name());
                }
            }
        }
        write.put(&write.name.to_string(), binding);
        Ok(())
    }

    fn columns(&self) -> &'static [Column] {
        &[Column {
            name: "Role",
            is_wide: false,
            cell: |object, _| {
                format!("{}/{}", object["roleRef"]["kind"].text(), object["roleRef"]["name"].text()).into()
            },
        }]
    }
}
