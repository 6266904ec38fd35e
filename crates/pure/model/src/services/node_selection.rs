//! Gives a swarm node the name, labels and taints that it has in Kubernetes, and checks whether a pod's selectors and
//! tolerations let the pod run on the node.

use std::borrow::Cow;

use crate::kubernetes::scheduling::{NODE_NAME_KEY, NodeChoice, Scheduling, Taint, TaintEffect};
use crate::kubernetes::selector::Selector;
use crate::nodes::constraint::STANDS_IN_LABEL;
use crate::nodes::generic::GenericResource;
use crate::nodes::node::{Node, Role, normal_architecture};
use crate::services::task::TaskSpec;

/// The labels that follow from a node's description and role.
pub const WELL_KNOWN_LABELS: [&str; 6] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "beta.kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/arch",
    "node-role.kubernetes.io/control-plane",
];

static NO_RULES: Scheduling = Scheduling {
    nodes: NodeChoice(Vec::new()),
    preferred_nodes: Vec::new(),
    tolerations: Vec::new(),
    affinities: Vec::new(),
    spreads: Vec::new(),
    priority_class: String::new(),
};

impl Node {
    /// Its hostname in lower case, or its id until it has reported one.
    pub fn kubernetes_name(&self) -> String {
        let hostname = &self.description.hostname;
        if hostname.is_empty() { self.id.to_string() } else { hostname.to_lowercase().replace('_', "-") }
    }

    /// One of [`WELL_KNOWN_LABELS`], or a label of its spec.
    pub fn kubernetes_label(&self, key: &str) -> Option<Cow<'_, str>> {
        match key {
            NODE_NAME_KEY | "kubernetes.io/hostname" => Some(self.kubernetes_name().into()),
            "kubernetes.io/os" | "beta.kubernetes.io/os" => Some(self.description.os.as_str().into()),
            "kubernetes.io/arch" | "beta.kubernetes.io/arch" => {
                Some(normal_architecture(&self.description.architecture).into())
            }
            "node-role.kubernetes.io/control-plane" => (self.role == Role::Manager).then(|| "".into()),
            _ => self.spec.labels.get(key).map(Cow::from),
        }
    }

    pub fn is_selected_by(&self, selector: &Selector) -> bool {
        let value = |key: &str| self.kubernetes_label(key).map(Cow::into_owned);
        selector.0.iter().all(|requirement| requirement.test.passes(value(&requirement.key).as_ref()))
    }

    /// The entries of its label [`STANDS_IN_LABEL`].
    pub fn stands_in_for(&self) -> impl Iterator<Item = &str> {
        self.spec.labels.get(STANDS_IN_LABEL).into_iter().flat_map(|list| list.split(','))
    }

    /// Like [`Self::is_selected_by`], with the labels of the hosts that it stands in for.
    fn can_be_chosen_by(&self, selector: &Selector) -> bool {
        selector.0.iter().all(|requirement| {
            let own = self.kubernetes_label(&requirement.key).map(Cow::into_owned);
            let mut inherited =
                self.stands_in_for().filter_map(|entry| entry.strip_prefix(&requirement.key)?.strip_prefix("=="));
            requirement.test.passes(own.as_ref())
                || inherited.any(|value| requirement.test.passes(Some(&value.to_owned())))
        })
    }

    pub fn taints(&self) -> &[Taint] {
        self.spec.marks.as_ref().map_or(&[], |marks| &marks.taints)
    }

    pub fn extended_resources(&self) -> &[GenericResource] {
        self.spec.marks.as_ref().map_or(&[], |marks| &marks.resources)
    }
}

impl NodeChoice {
    pub fn allows(&self, node: &Node) -> bool {
        self.0.is_empty() || self.0.iter().any(|selector| node.can_be_chosen_by(selector))
    }
}

impl Scheduling {
    /// Whether it tolerates all of the node's taints that have this effect or a stronger one.
    pub fn tolerates(&self, node: &Node, least: TaintEffect) -> bool {
        let mut taints = node.taints().iter().filter(|taint| taint.effect >= least);
        taints.all(|taint| self.tolerations.iter().any(|toleration| toleration.matches(taint)))
    }
}

impl TaskSpec {
    /// `None` unless the task comes from a Kubernetes object.
    pub fn scheduling(&self) -> Option<&Scheduling> {
        let pod = self.pod.as_ref().filter(|pod| pod.identity.is_some())?;
        Some(pod.scheduling.as_deref().unwrap_or(&NO_RULES))
    }

    /// See [`Scheduling::tolerates`].
    pub fn tolerates(&self, node: &Node, least: TaintEffect) -> bool {
        self.scheduling().is_none_or(|rules| rules.tolerates(node, least))
    }
}
