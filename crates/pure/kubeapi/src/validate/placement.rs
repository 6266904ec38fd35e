//! Validates the fields that say where a pod may run.

use super::field::Field;
use super::{metadata, names};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn check(spec: &Field<'_>) {
    metadata::labels(&spec.at("nodeSelector"));
    spec.at("tolerations").items().iter().for_each(toleration);
    spec.at("topologySpreadConstraints").items().iter().for_each(spread);
    for affinity in spec.at("affinity").present("nodeAffinity") {
        affinity.present(REQUIRED).iter().for_each(node_selector);
        preferences(&affinity, "preference", node_term);
    }
    for affinity in spec.at("affinity").present("podAffinity podAntiAffinity") {
        affinity.at(REQUIRED).items().iter().for_each(pod_term);
        preferences(&affinity, "podAffinityTerm", pod_term);
    }
}

fn preferences(affinity: &Field<'_>, key: &str, check_term: fn(&Field<'_>)) {
    for preference in affinity.at(PREFERRED).items() {
        preference.at("weight").required().within(1..=100);
        check_term(&preference.at(key));
    }
}

fn toleration(toleration: &Field<'_>) {
    let [key, operator, value, effect] = ["key", "operator", "value", "effect"].map(|name| toleration.at(name));
    key.follows(names::qualified);
    operator.one_of(&["Equal", "Exists"]);
    if operator.text() == "Exists" {
        operator.invalid_if(value.is_set(), "value must be empty when `operator` is 'Exists'");
    } else {
        operator.invalid_if(!key.is_set(), "must be Exists when `key` is empty");
        operator.check_text(value.text(), names::label_value);
    }
    effect.one_of(&["NoSchedule", "PreferNoSchedule", "NoExecute"]);
    let is_timed = toleration.at("tolerationSeconds").is_set();
    effect.invalid_if(is_timed && effect.text() != "NoExecute", "must be 'NoExecute' when `tolerationSeconds` is set");
}

fn spread(spread: &Field<'_>) {
    spread.at("maxSkew").required().at_least(1);
    spread.at("minDomains").at_least(1);
    spread.at("topologyKey").required();
    spread.at("whenUnsatisfiable").required().one_of(&["DoNotSchedule", "ScheduleAnyway"]);
    spread.at("nodeAffinityPolicy").one_of(&["Honor", "Ignore"]);
    spread.at("nodeTaintsPolicy").one_of(&["Honor", "Ignore"]);
    metadata::selector(&spread.at("labelSelector"));
}

pub(super) fn node_selector(selector: &Field<'_>) {
    selector.at("nodeSelectorTerms").required().items().iter().for_each(node_term);
}

fn node_term(term: &Field<'_>) {
    let single = |values: Field<'_>, rule| {
        values.required_if(values.items().len() != 1, "must have exactly one value");
        values.all_follow(rule);
    };
    for expression in term.at("matchExpressions").items() {
        if matches!(expression.at("operator").text(), "Gt" | "Lt") {
            expression.at("key").required().follows(names::qualified);
            single(expression.at("values"), names::label_value);
        } else {
            metadata::requirement(&expression);
        }
    }
    for expression in term.at("matchFields").items() {
        expression.at("key").required().one_of(&["metadata.name"]);
        expression.at("operator").required().one_of(&["In", "NotIn"]);
        single(expression.at("values"), names::subdomain);
    }
}

fn pod_term(term: &Field<'_>) {
    term.at("topologyKey").required().follows(names::qualified);
    term.at("namespaces").all_follow(names::dns_label);
    term.present("labelSelector namespaceSelector").iter().for_each(metadata::selector);
}
