//! Validates an object's name, labels and annotations, and label selectors.

use super::field::Field;
use super::names;

const MAX_ANNOTATION_BYTES: usize = 256 << 10;

pub(super) fn check(kind: &str, metadata: &Field<'_>) {
    let name = metadata.at("name");
    name.required_if(!name.is_set(), "name or generateName is required");
    name.follows(match kind {
        "Namespace" | "StatefulSet" => names::dns_label,
        "Service" => names::service_name,
        "Role" | "ClusterRole" | "RoleBinding" | "ClusterRoleBinding" | "Event" => names::path_segment,
        _ => names::subdomain,
    });
    // These names become values of labels, that of a CronJob with a time behind it.
    name.invalid_if(kind == "CronJob" && name.text().len() > 52, "must be no more than 52 characters");
    name.invalid_if(kind == "Job" && name.text().len() > 63, "must be no more than 63 characters");
    metadata.at("namespace").follows(names::dns_label);
    labels_and_annotations(metadata);
    for owner in metadata.at("ownerReferences").items() {
        for key in ["apiVersion", "kind", "name", "uid"] {
            owner.at(key).required();
        }
    }
    let finalizers = metadata.at("finalizers");
    for finalizer in finalizers.items() {
        finalizers.check_text(finalizer.text(), names::qualified);
        let is_new = finalizers.old.and_then(|old| old.as_array()).is_none_or(|old| !old.contains(finalizer.value));
        finalizers.forbidden_if(
            is_new && metadata.at("deletionTimestamp").is_set(),
            "no new finalizers can be added if the object is being deleted",
        );
    }
}

pub(super) fn labels_and_annotations(metadata: &Field<'_>) {
    labels(&metadata.at("labels"));
    let annotations = metadata.at("annotations");
    let mut bytes = 0;
    for key in annotations.keys() {
        annotations.check_text(&key.to_lowercase(), names::qualified);
        bytes += key.len() + annotations.entry(key).text().len();
    }
    if bytes > MAX_ANNOTATION_BYTES {
        annotations.fail("FieldValueTooLong", format!("Too long: may not be more than {MAX_ANNOTATION_BYTES} bytes"));
    }
}

pub(super) fn labels(labels: &Field<'_>) {
    for key in labels.keys() {
        labels.check_text(key, names::qualified);
        labels.check_text(labels.entry(key).text(), names::label_value);
    }
}

pub(super) fn selector(selector: &Field<'_>) {
    labels(&selector.at("matchLabels"));
    selector.at("matchExpressions").items().iter().for_each(requirement);
}

pub(super) fn requirement(expression: &Field<'_>) {
    let (operator, values) = (expression.at("operator"), expression.at("values"));
    expression.at("key").required().follows(names::qualified);
    values.all_follow(names::label_value);
    match operator.text() {
        "In" | "NotIn" => values.required_if(!values.is_set(), "must be specified when `operator` is 'In' or 'NotIn'"),
        "Exists" | "DoesNotExist" => {
            values.forbidden_if(values.is_set(), "may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
        }
        _ => operator.invalid_if(true, "not a valid selector operator"),
    }
}

pub(super) fn has_all(labels: &Field<'_>, wanted: &Field<'_>) -> bool {
    wanted.keys().into_iter().all(|key| labels.value[key] == wanted.value[key])
}

pub(super) fn selects(selector: &Field<'_>, labels: &Field<'_>) -> bool {
    let holds = |expression: &Field<'_>| {
        let value = &labels.value[expression.at("key").text()];
        let is_listed = expression.at("values").items().iter().any(|listed| listed.value == value);
        match expression.at("operator").text() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => !value.is_null(),
            _ => value.is_null(),
        }
    };
    has_all(labels, &selector.at("matchLabels")) && selector.at("matchExpressions").items().iter().all(holds)
}
