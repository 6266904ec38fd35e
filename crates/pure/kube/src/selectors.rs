//! Parses Kubernetes label selectors from JSON, and prints them in the form of `kubectl get -l`.

use serde_json::Value;
use skep_model::kubernetes::selector::{LabelRequirement, LabelTest, Selector};

use crate::json::Json;

/// Reads `matchLabels` and `matchExpressions`. A missing selector selects everything.
pub fn from_json(selector: &Value) -> Selector {
    let Selector(mut requirements) = Selector::of_labels(selector["matchLabels"].text_map());
    requirements.extend(selector["matchExpressions"].items().iter().map(requirement));
    Selector(requirements)
}

pub(crate) fn of_workload(workload: &Value) -> Selector {
    let selector = &workload["spec"]["selector"];
    if workload["kind"] == "ReplicationController" {
        Selector::of_labels(selector.text_map())
    } else {
        from_json(selector)
    }
}

/// Nothing meets an expression that cannot be read.
pub fn requirement(expression: &Value) -> LabelRequirement {
    let values = expression["values"].texts();
    let number = values.first().and_then(|text| text.parse().ok());
    let test = match (expression["operator"].text(), number) {
        ("In", _) => LabelTest::In(values),
        ("NotIn", _) => LabelTest::NotIn(values),
        ("Exists", _) => LabelTest::Exists,
        ("DoesNotExist", _) => LabelTest::DoesNotExist,
        ("Gt", Some(bound)) => LabelTest::GreaterThan(bound),
        ("Lt", Some(bound)) => LabelTest::LessThan(bound),
        _ => LabelTest::In(Vec::new()),
    };
    LabelRequirement { key: expression["key"].text().to_owned(), test }
}

/// The form of `kubectl get -l`.
pub fn to_text(selector: &Selector) -> String {
    let parts = selector.0.iter().map(|LabelRequirement { key, test }| match test {
        LabelTest::In(values) if values.len() == 1 => format!("{key}={}", values[0]),
        LabelTest::In(values) => format!("{key} in ({})", values.join(",")),
        LabelTest::NotIn(values) => format!("{key} notin ({})", values.join(",")),
        LabelTest::Exists => key.clone(),
        LabelTest::DoesNotExist => format!("!{key}"),
        LabelTest::GreaterThan(bound) => format!("{key}>{bound}"),
        LabelTest::LessThan(bound) => format!("{key}<{bound}"),
    });
    Vec::from_iter(parts).join(",")
}
