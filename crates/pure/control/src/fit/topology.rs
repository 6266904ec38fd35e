//! Evaluates Kubernetes' pod affinity, anti-affinity and topology spread: rates each node by the pods that run in its
//! topology domain.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use skep_model::kubernetes::scheduling::{NodeChoice, Peers, PodAffinity, Scheduling, Spread, TaintEffect};
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::services::task::{Task, TaskSpec};
use skep_model::{Labels, NodeId, ServiceId};
use skep_store::View;

/// Cost of each peer under a preferred spread. The weight of an affinity is at most 100.
const SPREAD_WEIGHT: i64 = 100;
/// Cost of a `PreferNoSchedule` taint. It outweighs the pod's own preferences.
const TAINT_WEIGHT: i64 = 1 << 32;

/// A pod that is to be placed.
#[derive(Clone, Debug)]
pub(crate) struct Newcomer {
    namespace: String,
    pub(super) labels: Labels,
    pub(crate) rules: Scheduling,
}

/// A pod that has its node.
pub(super) enum Resident {
    /// Most decisions never ask for its labels.
    Stored(Arc<Task>, OnceLock<Labels>),
    /// It was placed in this decision.
    New(Arc<Newcomer>),
}

/// The residents, each with the position of its node.
#[derive(Default)]
pub(super) struct Residents {
    all: Vec<(usize, Resident)>,
    /// Positions in `all` of those that keep other pods away.
    repelling: Vec<usize>,
}

/// The nodes that a pod's affinities and spread rules exclude, by reason, and its preferences among the others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verdicts {
    pub(super) without_data: BTreeSet<NodeId>,
    pub(super) without_peers: BTreeSet<NodeId>,
    pub(super) repelled: BTreeSet<NodeId>,
    pub(super) crowded: BTreeSet<NodeId>,
    /// By the node's position. Higher is better, and a missing one is zero.
    pub(crate) scores: BTreeMap<usize, i64>,
}

/// All that the verdicts for one pod depend on.
pub(super) struct Survey<'a> {
    pub(super) view: &'a View,
    pub(super) nodes: Vec<&'a Node>,
    pub(super) residents: &'a Residents,
    pub(super) pod: &'a Newcomer,
    /// Slots whose present tasks make way for the pod, or go along with it.
    pub(super) leaving: &'a [(&'a ServiceId, Option<u64>)],
    /// True if those tasks count for anti-affinity, because they may run beside the pod.
    pub(super) may_overlap: bool,
}

impl Newcomer {
    pub(super) fn of(spec: &TaskSpec) -> Option<Self> {
        let identity = spec.pod.as_ref()?.identity.as_ref()?;
        let rules = spec.scheduling()?.clone();
        Some(Self { namespace: identity.namespace.clone(), labels: identity.labels.clone(), rules })
    }
}

impl Resident {
    fn namespace(&self) -> &str {
        match self {
            Self::Stored(task, _) => task.identity().map_or("", |identity| &identity.namespace),
            Self::New(pod) => &pod.namespace,
        }
    }

    fn labels(&self, view: &View) -> &Labels {
        match self {
            Self::Stored(task, labels) => labels.get_or_init(|| view.pod_labels(task)),
            Self::New(pod) => &pod.labels,
        }
    }

    /// The peers of its required anti-affinities.
    fn repelled(&self) -> impl Iterator<Item = &Peers> {
        let rules = match self {
            Self::Stored(task, _) => task.spec.scheduling(),
            Self::New(pod) => Some(&pod.rules),
        };
        let affinities = rules.into_iter().flat_map(|rules| &rules.affinities);
        affinities.filter(|rule| rule.repels && rule.weight.is_none()).map(|rule| &rule.peers)
    }
}

impl Residents {
    pub(super) fn add(&mut self, node: usize, resident: Resident) {
        if resident.repelled().next().is_some() {
            self.repelling.push(self.all.len());
        }
        self.all.push((node, resident));
    }

    pub(super) fn has_repelling(&self) -> bool {
        !self.repelling.is_empty()
    }
}

impl Verdicts {
    fn add_score(&mut self, node: usize, points: i64) {
        if points != 0 {
            *self.scores.entry(node).or_default() += points;
        }
    }
}

impl Survey<'_> {
    /// `reaches` has the nodes that each of the pod's claims allows.
    pub(super) fn verdicts(&self, reaches: &[&NodeChoice]) -> Verdicts {
        let rules = &self.pod.rules;
        let mut verdicts = Verdicts::default();
        for (position, node) in self.nodes.iter().enumerate() {
            let met = rules.preferred_nodes.iter().filter(|preference| node.is_selected_by(&preference.selector));
            verdicts.add_score(position, met.map(|preference| i64::from(preference.weight)).sum());
            if !rules.tolerates(node, TaintEffect::PreferNoSchedule) {
                verdicts.add_score(position, -TAINT_WEIGHT);
            }
            if !reaches.iter().all(|choice| choice.allows(node)) {
                verdicts.without_data.insert(node.id.clone());
            }
        }
        rules.affinities.iter().for_each(|rule| self.judge_affinity(rule, &mut verdicts));
        rules.spreads.iter().for_each(|rule| self.judge_spread(rule, &mut verdicts));
        self.judge_rules_of_residents(&mut verdicts);
        verdicts
    }

    fn judge_affinity(&self, rule: &PodAffinity, verdicts: &mut Verdicts) {
        let PodAffinity { peers, repels, weight } = rule;
        let is_strict = *repels && weight.is_none();
        let counts = self.count(peers, |_, peer| if is_strict { self.is_in_the_way(peer) } else { self.stays(peer) });
        // The first of a group that wants to be together has nobody to join.
        let comes_along = |_: usize, peer: &Resident| !self.may_overlap && self.is_leaving(peer);
        let is_first = counts.is_empty()
            && (self.names_pod(peers, &self.pod.labels) || !self.count(peers, comes_along).is_empty());
        for (position, node) in self.nodes.iter().enumerate() {
            let domain = node.kubernetes_label(&peers.topology_key);
            let count = domain.as_ref().and_then(|domain| counts.get(domain)).copied().unwrap_or(0);
            let may_begin = is_first && domain.is_some();
            match (*weight, *repels) {
                (Some(weight), true) => verdicts.add_score(position, -count * i64::from(weight)),
                (Some(weight), false) => verdicts.add_score(position, count * i64::from(weight)),
                (None, true) if count > 0 => _ = verdicts.repelled.insert(node.id.clone()),
                (None, false) if count == 0 && !may_begin => _ = verdicts.without_peers.insert(node.id.clone()),
                (None, _) => {}
            }
        }
    }

    fn judge_spread(&self, rule: &Spread, verdicts: &mut Verdicts) {
        let key = &rule.peers.topology_key;
        let is_counted = Vec::from_iter(self.nodes.iter().map(|node| {
            !node.status.has_left()
                && (rule.counts_unselected_nodes || self.pod.rules.nodes.allows(node))
                && (rule.counts_tainted_nodes || self.is_untainted(node))
        }));
        let mut counts = self.count(&rule.peers, |node, peer| is_counted[node] && self.stays(peer));
        let counted = self.nodes.iter().zip(&is_counted).filter(|(_, is_counted)| **is_counted);
        for domain in counted.filter_map(|(node, _)| node.kubernetes_label(key)) {
            counts.entry(domain).or_default();
        }

        let has_enough_domains = counts.len() >= rule.min_domains as usize;
        let least = counts.values().copied().min().filter(|_| has_enough_domains).unwrap_or(0);
        let most = counts.values().copied().max().unwrap_or(0);
        let itself = i64::from(self.names_pod(&rule.peers, &self.pod.labels));
        for (position, node) in self.nodes.iter().enumerate() {
            let count = node.kubernetes_label(key).and_then(|domain| counts.get(&domain).copied());
            if !rule.is_required {
                verdicts.add_score(position, -SPREAD_WEIGHT * count.unwrap_or(most + 1));
            } else if count.is_none_or(|count| count + itself - least > i64::from(rule.max_skew)) {
                verdicts.crowded.insert(node.id.clone());
            }
        }
    }

    /// Kubernetes taints a node that is down or cordoned.
    fn is_untainted(&self, node: &Node) -> bool {
        let is_open = node.status.state != NodeState::Down && node.spec.availability == Availability::Active;
        is_open && self.pod.rules.tolerates(node, TaintEffect::NoSchedule)
    }

    /// A required anti-affinity holds both ways.
    fn judge_rules_of_residents(&self, verdicts: &mut Verdicts) {
        let mut taken: BTreeMap<&str, BTreeSet<Cow<'_, str>>> = BTreeMap::new();
        let repelling = self.residents.repelling.iter().map(|position| &self.residents.all[*position]);
        for (node, resident) in repelling.filter(|(_, resident)| self.is_in_the_way(resident)) {
            for peers in resident.repelled().filter(|peers| self.names_pod(peers, resident.labels(self.view))) {
                let key = peers.topology_key.as_str();
                taken.entry(key).or_default().extend(self.nodes[*node].kubernetes_label(key));
            }
        }
        for (key, domains) in taken {
            for node in &self.nodes {
                if node.kubernetes_label(key).is_some_and(|domain| domains.contains(&domain)) {
                    verdicts.repelled.insert(node.id.clone());
                }
            }
        }
    }

    /// Returns the number of the pod's peers in each domain that has any.
    fn count(&self, peers: &Peers, counts: impl Fn(usize, &Resident) -> bool) -> BTreeMap<Cow<'_, str>, i64> {
        let mut by_node = vec![0; self.nodes.len()];
        for (node, resident) in &self.residents.all {
            let is_peer = self.has_namespace(peers, resident.namespace())
                && counts(*node, resident)
                && has_labels(peers, &self.pod.labels, resident.labels(self.view));
            by_node[*node] += i64::from(is_peer);
        }
        let mut by_domain = BTreeMap::new();
        for (node, count) in self.nodes.iter().zip(by_node).filter(|(_, count)| *count > 0) {
            if let Some(domain) = node.kubernetes_label(&peers.topology_key) {
                *by_domain.entry(domain).or_default() += count;
            }
        }
        by_domain
    }

    /// Whether the new pod is among the peers of a pod with the labels `owner`.
    fn names_pod(&self, peers: &Peers, owner: &Labels) -> bool {
        self.has_namespace(peers, &self.pod.namespace) && has_labels(peers, owner, &self.pod.labels)
    }

    fn has_namespace(&self, peers: &Peers, namespace: &str) -> bool {
        let selector = peers.namespace_selector.as_ref();
        peers.namespaces.iter().any(|listed| listed == namespace)
            || selector.is_some_and(|selector| selector.matches(&self.view.namespace_labels(namespace)))
    }

    fn is_leaving(&self, resident: &Resident) -> bool {
        let Resident::Stored(task, _) = resident else { return false };
        task.slot.is_some() && self.leaving.contains(&(&task.service_id, task.slot))
    }

    fn stays(&self, resident: &Resident) -> bool {
        let is_stopping = matches!(resident, Resident::Stored(task, _) if !task.is_wanted());
        !is_stopping && !self.is_leaving(resident)
    }

    /// A pod that is stopping still runs, so it counts.
    fn is_in_the_way(&self, resident: &Resident) -> bool {
        self.may_overlap || !self.is_leaving(resident)
    }
}

/// `owner` has the labels of the pod whose rule it is. A key that it lacks is not compared.
fn has_labels(peers: &Peers, owner: &Labels, labels: &Labels) -> bool {
    let agrees = |key: &String| owner.get(key).map(|value| labels.get(key) == Some(value));
    peers.selector.matches(labels)
        && peers.same_labels.iter().all(|key| agrees(key) != Some(false))
        && peers.other_labels.iter().all(|key| agrees(key) != Some(true))
}
