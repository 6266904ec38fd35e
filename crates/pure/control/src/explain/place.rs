//! Explains why the scheduler has found no node for a task, and why nodes take no new tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_model::monitoring::explain::{Finding, Topic};
use skep_model::nodes::constraint::Constraint;
use skep_model::nodes::disk;
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::services::service::{Mode, PublishMode};
use skep_model::services::task::{Task, TaskState};
use skep_model::size::format_bytes;

use super::words::{self, list, names};
use super::{ServiceContext, finding};
use crate::census::{Census, Gap, is_rolled_back_job};
use crate::fit::{Check, Hardware, Refusal};

/// Advice for a task that failed or waits because of a disk.
pub(super) const FREE_SPACE: &str =
    "Free some space on that host (`skep node df NODE` shows what can go), or enlarge its disk.";

const ADVICE_FOR_PODS: [(Refusal, &str); 6] = [
    (Refusal::NodeAffinity, "Compare its nodeName, nodeSelector and affinity with `kubectl get nodes --show-labels`."),
    (Refusal::Taint, "`kubectl describe nodes` shows the taints: add a toleration, or remove the taint."),
    (Refusal::VolumeAffinity, "`kubectl describe pv` shows the nodes that reach its PersistentVolume."),
    (Refusal::PodAffinity, "It needs a node beside the pods that its podAffinity selects."),
    (Refusal::PodAntiAffinity, "A required podAntiAffinity holds both ways: add a node, or make the rule preferred."),
    (Refusal::Spread, "Its nodes need the label of each topologyKey, and room in the domain with the fewest pods."),
];

impl ServiceContext<'_> {
    pub(super) fn without_node(&self, out: &mut Vec<Finding>) {
        for (error, tasks) in self.by_error(|t| t.status.state == TaskState::Pending) {
            let wait = if tasks.len() == 1 { "waits" } else { "wait" };
            if let Some(reason) = crate::held::reason(self.view, &tasks[0]) {
                out.push(finding(
                    Topic::Placement,
                    format!("{} {wait}: {reason}.", names(self.view, &tasks)),
                    String::new(),
                ));
                continue;
            }
            if let Some((reason, advice)) = self.pinned_to_closed_nodes() {
                out.push(finding(
                    Topic::Placement,
                    format!("{} {wait} for a node: {reason}.", names(self.view, &tasks)),
                    advice,
                ));
                continue;
            }
            let says = format!("{} {wait} for a node: {error}.", names(self.view, &tasks));
            let advice = if tasks.iter().all(|task| self.is_tied_to_home(task)) {
                "Only its volume's home can run it: make room there, or move the data with `skep volume move`."
                    .to_owned()
            } else {
                self.placement_advice(&error)
            };
            out.push(finding(Topic::Placement, says, advice));
        }
        // A global service gets no task that could wait for such a node.
        if matches!(self.service.spec.mode, Mode::Global | Mode::GlobalJob) {
            let hardware = self.hardware();
            if !self.view.nodes().any(|node| hardware.has_devices(node)) {
                out.push(finding(Topic::Placement, "No node has its devices.".to_owned(), device_advice(&hardware)));
            } else if !self.view.nodes().any(|node| hardware.has_addresses(node)) {
                out.push(finding(Topic::Placement, "No node has its address.".to_owned(), address_advice(&hardware)));
            }
        }
    }

    /// Returns the reason and the advice if nodes satisfy the constraints, but none of them takes tasks. Looser
    /// constraints would start the task away from its data.
    fn pinned_to_closed_nodes(&self) -> Option<(String, String)> {
        let spec = &self.service.spec.task;
        let given = Some(Vec::from_iter(spec.constraints().cloned())).filter(|given| !given.is_empty())?;
        let parsed = given.iter().map(|text| text.parse::<Constraint>().ok().map(Check::from));
        let constraints = parsed.collect::<Option<Vec<Check>>>()?;
        let meant = self.view.nodes().filter(|node| constraints.iter().all(|constraint| constraint.holds(node)));
        let states: Option<Vec<String>> =
            meant.map(|node| Some(format!("{} is {}", words::hostname(node), closed(node)?))).collect();
        let states = states.filter(|states| !states.is_empty())?;
        let given = Vec::from_iter(given.iter().map(|constraint| format!("`{constraint}`")));
        let mut advice =
            "Bring such a node back, or make it active with `docker node update --availability active NODE`."
                .to_owned();
        if spec.mounts().next().is_some() {
            advice.push_str(" Keep the constraints: another node may not have the data that it mounts.");
        }
        Some((format!("{}, and no other node satisfies {}", list(&states), list(&given)), advice))
    }

    /// The finding for missing tasks that no other finding accounts for.
    pub(super) fn without_cause(&self) -> Finding {
        let is_global = self.service.spec.mode == Mode::Global;
        let is_job = matches!(self.service.spec.mode, Mode::ReplicatedJob { .. } | Mode::GlobalJob);
        let constraints = Vec::from_iter(self.service.spec.task.constraints().cloned());
        match constraints[..] {
            [_, ..] if is_global && self.with(Task::is_wanted).is_empty() => finding(
                Topic::Placement,
                format!("No node that takes tasks satisfies `{}`.", constraints.join("` and `")),
                "Label a node (`docker node update --label-add`), or change the constraints.",
            ),
            _ if is_job && self.tasks.iter().any(|task| task.status.state == TaskState::Running) => {
                finding(Topic::Starting, "The job is still running.", "")
            }
            _ if is_rolled_back_job(self.view, self.service) => finding(
                Topic::Update,
                "It starts no more tasks, because its deploy was rolled back.",
                "Deploy again to run it.",
            ),
            _ if is_job && Gap::of(self.view, self.service) == Some(Gap::NoNode) => finding(
                Topic::Placement,
                "No node that takes tasks satisfies its constraints, and was in the swarm when the job began.",
                "Label or activate a node (`docker node update`), or change the constraints.",
            ),
            _ => finding(Topic::Starting, "The leader has not processed it yet.", ""),
        }
    }

    fn hardware(&self) -> Hardware {
        let spec = &self.service.spec;
        Hardware::of(&spec.task, spec.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports))
    }

    /// One sentence of advice for each reason that the scheduler gave.
    fn placement_advice(&self, error: &str) -> String {
        let spec = &self.service.spec.task;
        let placement = spec.placement.clone().unwrap_or_default();
        let mut advice = Vec::new();
        if Refusal::Resources.is_in(error) {
            let mut asked = Vec::new();
            let reserved = spec.reserved();
            if reserved.nano_cpus > 0 {
                asked.push(format!("{} CPUs", reserved.nano_cpus as f64 / 1e9));
            }
            if reserved.memory_bytes > 0 {
                asked.push(format_bytes(reserved.memory_bytes.unsigned_abs()));
            }
            let generic = spec.resources.iter().flat_map(|r| &r.generic).map(|g| g.kind().to_owned());
            asked.extend(generic);
            advice
                .push(format!("Each task reserves {}: reserve less, remove other tasks, or add a node.", list(&asked)));
        }
        if Refusal::Constraint.is_in(error) {
            let given: Vec<String> = spec.constraints().map(|c| format!("`{c}`")).collect();
            advice.push(format!(
                "Its constraints are {}: label a node (`docker node update --label-add`) or change them.",
                list(&given)
            ));
        }
        if Refusal::Platform.is_in(error) {
            let given: Vec<String> =
                placement.platforms.iter().map(|p| format!("{}/{}", p.os, p.architecture)).collect();
            advice.push(format!("The image is for {}: use one for the nodes' platform.", list(&given)));
        }
        if Refusal::Kernel.is_in(error) {
            advice.push(
                "Its networks need kernel modules: `modprobe vxlan`, for encrypted ones also `modprobe tun`. Engine labels \
                 `skep.kernel.…` of `docker node inspect` name what a node lacks."
                    .to_owned(),
            );
        }
        if Refusal::Device.is_in(error) {
            advice.push(device_advice(&self.hardware()));
        }
        if Refusal::Address.is_in(error) {
            advice.push(address_advice(&self.hardware()));
        }
        if Refusal::HostPort.is_in(error) {
            let ports =
                self.service.spec.endpoint.iter().flat_map(|e| &e.ports).filter(|p| p.mode == PublishMode::Host);
            let ports: Vec<String> = ports.map(|p| format!("{}/{}", p.published_port, p.protocol)).collect();
            advice.push(format!(
                "Only one task per host can publish port {}: use fewer replicas, publish in ingress mode, or add a node.",
                list(&ports)
            ));
        }
        if Refusal::MaxReplicas.is_in(error) {
            advice.push(format!(
                "Each node runs at most {} of its tasks: raise --replicas-max-per-node, or add a node.",
                placement.max_replicas
            ));
        }
        if Refusal::With.is_in(error) {
            advice.push("It needs a node with a task of each service in skep.place.with.".to_owned());
        }
        if Refusal::Apart.is_in(error) {
            advice.push(
                "skep.place.apart holds both ways; `skep automation ls` shows the services that have it.".to_owned(),
            );
        }
        let for_pods = ADVICE_FOR_PODS.into_iter().filter(|(refusal, _)| refusal.is_in(error));
        advice.extend(for_pods.map(|(_, text)| text.to_owned()));
        if Refusal::Disk.is_in(error) {
            let full = self.view.nodes().filter(|node| disk::is_nearly_full(node));
            let full: Vec<String> = full.map(|node| words::hostname(node).to_owned()).collect();
            advice.push(format!("The disk is nearly full on {}. {FREE_SPACE}", list(&full)));
        }
        if Refusal::Plugin.is_in(error) {
            advice.push("None of the remaining nodes has the volume driver that it needs.".to_owned());
        }
        if Refusal::NotReady.is_in(error) {
            let closed = self.view.nodes().filter_map(|n| Some(format!("{} is {}", words::hostname(n), closed(n)?)));
            advice.push(format!("{}.", list(&closed.collect::<Vec<_>>())));
        }
        advice.join(" ")
    }

    pub(super) fn nodes(&self, out: &mut Vec<Finding>) {
        // Tasks that are still assigned to an unreachable node.
        let mut lost: BTreeMap<String, Vec<Arc<Task>>> = BTreeMap::new();
        // A global service has no slot on a node that is down, so its task there is missed only if none is left.
        let census = Census::of(self.view, self.service);
        let has_slots = census.desired + census.exited + census.completed > 0;
        let is_missed =
            |task: &Task| !(has_slots && task.slot.is_none() && task.is_wanted() && self.view.is_lost(task));
        for task in self.with(|t| t.status.state <= TaskState::Running && !self.waits_for_data(t) && is_missed(t)) {
            let Some(node) = self.node(&task) else { continue };
            if matches!(node.status.state, NodeState::Down | NodeState::Disconnected | NodeState::Unknown) {
                lost.entry(format!("{} is {}", words::hostname(node), words::state(node.status.state)))
                    .or_default()
                    .push(task);
            }
        }
        for (node, tasks) in lost {
            let (wanted, past): (Vec<_>, Vec<_>) = tasks.into_iter().partition(|t| t.is_wanted());
            let down = wanted.first().and_then(|task| self.node(task)).filter(|n| n.status.state == NodeState::Down);
            if let Some(down) = down {
                out.push(self.left_alone(down, &wanted));
            } else if !wanted.is_empty() {
                out.push(finding(
                    Topic::Node,
                    format!("{node}, so the state of {} there is unknown.", names(self.view, &wanted)),
                    "",
                ));
            }
            let fenced: Vec<_> = past.into_iter().filter(|t| t.stop_after().is_some()).collect();
            if !fenced.is_empty() {
                let says = format!(
                    "{node}. The replacement of {} waits until it must have stopped there (label skep.stop-after).",
                    names(self.view, &fenced)
                );
                out.push(finding(Topic::Node, says, ""));
            }
        }
        if let Some(gap @ Gap::Paused(_)) = Gap::of(self.view, self.service) {
            out.push(finding(Topic::Node, gap.to_string(), "Run `docker node update --availability active NODE`."));
        }
        // Nodes that take no tasks matter if a global service has none.
        if out.iter().any(|f| f.about == Topic::Placement) || self.service.spec.mode != Mode::Global {
            return;
        }
        let closed: Vec<String> =
            self.view.nodes().filter_map(|n| Some(format!("{} is {}", words::hostname(n), closed(n)?))).collect();
        if !closed.is_empty() && !has_slots && self.with(Task::is_live).is_empty() {
            out.push(finding(
                Topic::Node,
                format!("{}.", list(&closed)),
                "Make a node active again: `docker node update --availability active NODE`.",
            ));
        }
    }
}

fn device_advice(hardware: &Hardware) -> String {
    let cdi = match hardware.needs_cdi() {
        true => " A GPU needs a CDI file; for NVIDIA, run `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml`.",
        false => "",
    };
    format!("Its node must have {}: add that to a node, or remove it from the file.{cdi}", list(&hardware.devices()))
}

fn address_advice(hardware: &Hardware) -> String {
    let mut addresses = Vec::from_iter(hardware.addresses.iter().map(ToString::to_string));
    addresses.sort();
    addresses.dedup();
    format!(
        "Its ports are published on {}: use an address of a node's own interface, or leave the address out.",
        list(&addresses)
    )
}

/// Why a node takes no new tasks.
fn closed(node: &Node) -> Option<&'static str> {
    match (node.status.state, node.spec.availability) {
        (NodeState::Ready, Availability::Active) => None,
        (NodeState::Ready, Availability::Pause) => Some("paused"),
        (NodeState::Ready, Availability::Drain) => Some("drained"),
        (state, _) => Some(words::state(state)),
    }
}
