//! Validates RBAC roles and their bindings.

use super::field::Field;
use super::names;

pub(super) fn role(role: &Field<'_>) {
    for rule in role.at("rules").items() {
        rule.at("verbs").required();
        if !rule.at("nonResourceURLs").is_set() {
            rule.at("apiGroups").required();
            rule.at("resources").required();
        }
    }
}

pub(super) fn binding(binding: &Field<'_>, is_namespaced: bool) {
    let role = binding.at("roleRef");
    role.at("apiGroup").one_of(&["rbac.authorization.k8s.io"]);
    role.at("kind").required().one_of(if is_namespaced { &["Role", "ClusterRole"] } else { &["ClusterRole"] });
    role.at("name").required().follows(names::path_segment);
    role.invalid_if(role.is_changed(), "cannot change roleRef");
    for subject in binding.at("subjects").items() {
        subject.at("kind").required().one_of(&["ServiceAccount", "User", "Group"]);
        subject.at("name").required();
        if subject.at("kind").text() == "ServiceAccount" {
            subject.at("name").follows(names::subdomain);
            subject.at("apiGroup").one_of(&[""]);
            subject.at("namespace").required_if(!is_namespaced && !subject.at("namespace").is_set(), "");
        }
    }
}
