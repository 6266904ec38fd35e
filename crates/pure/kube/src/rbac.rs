//! Compiles roles and their bindings. `skep_access::kubernetes` decides by them.

use serde_json::{Value, json};
use skep_access::kubernetes::{BUILT_IN_ROLES, User, rules_of_role};
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_model::kubernetes::rbac::{AccessRule, RoleBinding, RuleSet};
use skep_store::View;

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, namespaces};

const CLUSTER_ROLES: &str = "clusterroles";

/// Roles or ClusterRoles, by their plural.
pub(crate) struct Roles(pub(crate) &'static str);

/// RoleBindings or ClusterRoleBindings, by their plural.
pub(crate) struct Bindings(pub(crate) &'static str);

pub(crate) fn rule_to_json(rule: &AccessRule) -> Value {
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
        const OF_CLUSTER: Fields = &[
            ("aggregationRule", Use::Refused("list the rules in the role, or bind each of the roles")),
            ("rules", Use::Done),
            (
                "rules.nonResourceURLs",
                Use::NoEffect("every user may read discovery and health, and there are no other such URLs"),
            ),
        ];
        if self.0 == CLUSTER_ROLES { OF_CLUSTER } else { &OF_CLUSTER[1..] }
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let labels = object["metadata"]["labels"].text_map();
        if let Some(key) = labels.keys().find(|key| key.starts_with("rbac.authorization.k8s.io/aggregate-to-")) {
            write.warn(format!("the label {key} has no effect: the built-in roles do not change"));
        }
        let rules = object["rules"].items().iter().map(|rule| AccessRule {
            verbs: rule["verbs"].texts(),
            groups: rule["apiGroups"].texts(),
            resources: rule["resources"].texts(),
            names: rule["resourceNames"].texts(),
        });
        write.put(&write.name.to_string(), RuleSet(rules.collect()));
        Ok(())
    }

    fn derived(&self, view: &View, _scope: Scope<'_>) -> Vec<Value> {
        let (created, index) = namespaces::origin(view, "");
        let shown = |name: &str| {
            let key = ObjectName::new(self.0, "", name).to_string();
            let mut role = meta::derived(self.0, "", name, &key, created, index);
            role["rules"] = rules_of_role(view, &key)?.iter().map(rule_to_json).collect();
            Some(role)
        };
        BUILT_IN_ROLES.into_iter().filter_map(shown).collect()
    }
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
