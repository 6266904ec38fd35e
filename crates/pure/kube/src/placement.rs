//! Compiles the `PodSpec` fields that say where a pod may run, such as affinities and tolerations, to rules for the
//! swarm's scheduler.

pub(crate) mod extended;
mod priorities;

use std::time::Duration;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::scheduling::{
    NODE_NAME_KEY, NodeChoice, NodePreference, Peers, PodAffinity, Scheduling, Spread, TaintEffect, Toleration,
};
use skep_model::kubernetes::selector::{LabelRequirement, LabelTest, Selector};
use skep_model::services::service::ServiceSpec;

pub(crate) use self::priorities::PriorityClasses;
use crate::json::Json;
use crate::selectors;
use crate::write::Write;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
/// Limit of each list of terms, expressions or tolerations. The scheduler checks them for every node or pod.
const MAX_RULES: usize = 32;

/// A part of an object, with its path for errors.
struct Part<'a> {
    write: &'a Write<'a>,
    value: &'a Value,
    path: String,
}

/// `path` leads to the template, and is empty for a Pod.
pub(crate) fn compile(write: &Write<'_>, template: &Value, path: &str, spec: &mut ServiceSpec) -> Result<(), Status> {
    let pod = Part { write, value: template, path: path.to_owned() }.at("spec");
    let affinity = pod.at("affinity");
    let mut rules = Scheduling {
        nodes: allowed_nodes(&pod)?,
        preferred_nodes: affinity.at("nodeAffinity").at(PREFERRED).each(node_preference)?,
        tolerations: pod.at("tolerations").each(toleration)?,
        affinities: Vec::new(),
        spreads: pod.at("topologySpreadConstraints").each(spread)?,
        priority_class: pod.value["priorityClassName"].text().to_owned(),
    };
    for (terms, repels) in [(affinity.at("podAffinity"), false), (affinity.at("podAntiAffinity"), true)] {
        let required = terms.at(REQUIRED).each(|term| Ok(PodAffinity { peers: peers(term)?, repels, weight: None }))?;
        let preferred = terms.at(PREFERRED).each(|term| {
            Ok(PodAffinity { peers: peers(&term.at("podAffinityTerm"))?, repels, weight: Some(weight(term)?) })
        })?;
        rules.affinities.extend(required.into_iter().chain(preferred));
    }
    // In Kubernetes such a pod bypasses the scheduler.
    if !pod.value["nodeName"].text().is_empty() {
        rules.tolerations.push(Toleration { effect: Some(TaintEffect::NoSchedule), ..Toleration::default() });
    }
    let generic = extended::of_pod(write.view, pod.value);
    if !generic.is_empty() {
        spec.task.resources.get_or_insert_default().generic = generic;
    }
    spec.pod_mut().scheduling = (rules != Scheduling::default()).then(|| Box::new(rules));
    Ok(())
}

/// Reads a `NodeSelector`, which is at `path`.
pub(crate) fn node_choice(write: &Write<'_>, value: &Value, path: &str) -> Result<NodeChoice, Status> {
    let terms = Part { write, value, path: path.to_owned() }.at("nodeSelectorTerms");
    if value.is_object() && terms.value.items().is_empty() {
        return Err(terms.invalid("must have at least one node selector term"));
    }
    terms.each(node_term).map(NodeChoice)
}

impl Part<'_> {
    fn at(&self, key: &str) -> Self {
        let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
        Self { write: self.write, value: &self.value[key], path }
    }

    fn each<T>(&self, read: impl Fn(&Part<'_>) -> Result<T, Status>) -> Result<Vec<T>, Status> {
        if self.value.items().len() > MAX_RULES {
            return Err(self.invalid(&format!("must have at most {MAX_RULES} items")));
        }
        let items = self.value.items().iter().enumerate();
        items
            .map(|(index, value)| read(&Self { write: self.write, value, path: format!("{}[{index}]", self.path) }))
            .collect()
    }

    /// An empty text among the choices allows a missing value.
    fn one_of(&self, choices: &[&'static str]) -> Result<&'static str, Status> {
        let found = choices.iter().copied().find(|choice| *choice == self.value.text());
        found.ok_or_else(|| self.invalid(&format!("{:?}: supported values: {choices:?}", self.value.text())))
    }

    fn positive(&self) -> Result<u32, Status> {
        let number = self.value.as_u64().and_then(|number| u32::try_from(number).ok());
        number.filter(|number| *number > 0).ok_or_else(|| self.invalid("must be greater than zero"))
    }

    fn invalid(&self, why: &str) -> Status {
        self.write.invalid(&self.path, why)
    }
}

fn allowed_nodes(pod: &Part<'_>) -> Result<NodeChoice, Status> {
    let mut labels = pod.value["nodeSelector"].text_map();
    let name = pod.value["nodeName"].as_str().filter(|name| !name.is_empty());
    labels.extend(name.map(|name| (NODE_NAME_KEY.to_owned(), name.to_owned())));
    let Selector(common) = Selector::of_labels(labels);

    let required = pod.at("affinity").at("nodeAffinity").at(REQUIRED);
    let NodeChoice(mut terms) = node_choice(pod.write, required.value, &required.path)?;
    if terms.is_empty() && !common.is_empty() {
        terms.push(Selector::default());
    }
    terms.iter_mut().for_each(|term| term.0.extend_from_slice(&common));
    Ok(NodeChoice(terms))
}

fn node_term(term: &Part<'_>) -> Result<Selector, Status> {
    let mut requirements = term.at("matchExpressions").each(requirement)?;
    requirements.extend(term.at("matchFields").each(|field| {
        field.at("key").one_of(&["metadata.name"])?;
        Ok(LabelRequirement { key: NODE_NAME_KEY.to_owned(), ..requirement(field)? })
    })?);
    Ok(if requirements.is_empty() { nothing() } else { Selector(requirements) })
}

fn nothing() -> Selector {
    Selector(vec![LabelRequirement { key: String::new(), test: LabelTest::In(Vec::new()) }])
}

fn requirement(expression: &Part<'_>) -> Result<LabelRequirement, Status> {
    expression.at("operator").one_of(&["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"])?;
    let requirement = selectors::requirement(expression.value);
    if matches!(&requirement.test, LabelTest::In(values) | LabelTest::NotIn(values) if values.is_empty()) {
        return Err(expression.at("values").invalid("In and NotIn need values, and Gt and Lt one integer"));
    }
    Ok(requirement)
}

fn selector(part: &Part<'_>) -> Result<Option<Selector>, Status> {
    part.at("matchExpressions").each(requirement)?;
    Ok(part.value.is_object().then(|| selectors::from_json(part.value)))
}

fn node_preference(term: &Part<'_>) -> Result<NodePreference, Status> {
    Ok(NodePreference { selector: node_term(&term.at("preference"))?, weight: weight(term)? })
}

fn weight(term: &Part<'_>) -> Result<u8, Status> {
    let weight = term.value["weight"].as_u64().and_then(|weight| u8::try_from(weight).ok());
    weight
        .filter(|weight| (1..=100).contains(weight))
        .ok_or_else(|| term.at("weight").invalid("must be in the range 1-100"))
}

fn peers(term: &Part<'_>) -> Result<Peers, Status> {
    let texts = |key: &str| term.at(key).each(|item| Ok(item.value.text().to_owned()));
    let mut peers = Peers {
        topology_key: term.value["topologyKey"].text().to_owned(),
        selector: selector(&term.at("labelSelector"))?.unwrap_or_else(nothing),
        same_labels: texts("matchLabelKeys")?,
        other_labels: texts("mismatchLabelKeys")?,
        namespaces: texts("namespaces")?,
        namespace_selector: selector(&term.at("namespaceSelector"))?,
    };
    if peers.topology_key.is_empty() {
        return Err(term.at("topologyKey").invalid("can not be empty"));
    }
    if peers.namespaces.is_empty() && peers.namespace_selector.is_none() {
        peers.namespaces.push(term.write.name.namespace.clone());
    }
    Ok(peers)
}

fn spread(rule: &Part<'_>) -> Result<Spread, Status> {
    let policy = |key: &str| rule.at(key).one_of(&["Honor", "Ignore", ""]);
    let min_domains = rule.at("minDomains");
    Ok(Spread {
        peers: peers(rule)?,
        max_skew: rule.at("maxSkew").positive()?,
        min_domains: if min_domains.value.is_null() { 1 } else { min_domains.positive()? },
        is_required: rule.at("whenUnsatisfiable").one_of(&["DoNotSchedule", "ScheduleAnyway"])? == "DoNotSchedule",
        counts_unselected_nodes: policy("nodeAffinityPolicy")? == "Ignore",
        counts_tainted_nodes: policy("nodeTaintsPolicy")? != "Honor",
    })
}

fn toleration(rule: &Part<'_>) -> Result<Toleration, Status> {
    let takes_any_value = rule.at("operator").one_of(&["Equal", "Exists", ""])? == "Exists";
    let key = rule.value["key"].as_str().filter(|key| !key.is_empty());
    if key.is_none() && !takes_any_value {
        return Err(rule.at("operator").invalid("operator must be Exists when `key` is empty"));
    }
    Ok(Toleration {
        key: key.map(str::to_owned),
        value: (!takes_any_value).then(|| rule.value["value"].text().to_owned()),
        effect: TaintEffect::parse(rule.at("effect").one_of(&["NoSchedule", "PreferNoSchedule", "NoExecute", ""])?),
        period: rule.value["tolerationSeconds"]
            .as_i64()
            .map(|seconds| Duration::from_secs(seconds.max(0).unsigned_abs())),
    })
}
