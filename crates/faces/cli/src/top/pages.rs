//! Defines the pages of `skep top`, with their titles, columns and actions. The daemon streams a live overview of the
//! swarm, and this module builds the table rows that come from that overview.

use std::collections::BTreeMap;

use skep_model::monitoring::overview::{
    AutomationRow, BlobRow, Overview, RevisionRow, SnapshotRow, TaskRow, Tone, VolumeRow, each,
};
use skep_model::monitoring::usage::Usage;
use skep_model::networking::anywhere::PathKind;

use super::row::{Kind, Row, Target, bytes, percent};
use super::traffic;
use crate::time;
use crate::volume::words::{self, Listed, ListedSnapshot};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Action {
    Scale,
    Forward,
    Stop,
    Start,
    Restart,
    Rollback,
    RunNow,
    PromoteCanary,
    Drain,
    Activate,
    Promote,
    Demote,
    Move,
    PromoteCopy,
    Forget,
    Undo,
    DiscardCopies,
    BackUp,
    Cancel,
    Restore,
    RestoreAs,
}

impl Action {
    /// Whether it asks for a number, a port, a node or a name.
    pub(super) fn takes_input(self) -> bool {
        matches!(
            self,
            Self::Scale | Self::Forward | Self::Move | Self::PromoteCopy | Self::DiscardCopies | Self::RestoreAs
        )
    }

    /// Whether its effect on data is shown before the user confirms it.
    pub(super) fn has_preview(self) -> bool {
        matches!(
            self,
            Self::Drain
                | Self::PromoteCopy
                | Self::Forget
                | Self::Undo
                | Self::DiscardCopies
                | Self::Restore
                | Self::RestoreAs
        )
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Page {
    /// The services of one stack, or all.
    Services(Option<Target>),
    /// The tasks of one service or node, or all.
    Tasks(Option<Target>),
    Nodes,
    /// One node's paths to the others.
    Paths(Target),
    Stacks,
    Containers,
    Images,
    Alerts,
    Join,
    Volumes,
    Volume(Target),
    /// The snapshots of one volume, or all in the backup target.
    Snapshots(Option<Target>),
    /// The effect of an action with this input, while the user is asked to confirm it.
    Preview(Action, Target, String),
    Logs(Target),
    Explain(Target),
    /// The services that have automation.
    Automation,
    Decisions(Target),
    Events,
    /// The entries about one stack, service, node or volume, or all.
    Timeline(Option<Target>),
    Traffic,
    /// The secrets and the configs, without their values.
    Secrets,
    /// The newest deploy of a stack, as it goes on.
    Rollout(Target),
    History(Target),
    Inspect(Target),
    Help,
}

/// The pages of `:`. The first nine have the keys 1 to 9.
pub(super) const JUMPS: [Page; 15] = [
    Page::Services(None),
    Page::Tasks(None),
    Page::Nodes,
    Page::Stacks,
    Page::Containers,
    Page::Images,
    Page::Alerts,
    Page::Join,
    Page::Volumes,
    Page::Snapshots(None),
    Page::Events,
    Page::Secrets,
    Page::Automation,
    Page::Timeline(None),
    Page::Traffic,
];

impl Page {
    pub(super) fn title(&self) -> String {
        let name = format!("{self:?}").split('(').next().unwrap_or_default().to_lowercase();
        match self {
            Self::Services(Some(of))
            | Self::Tasks(Some(of))
            | Self::Snapshots(Some(of))
            | Self::Timeline(Some(of))
            | Self::Paths(of)
            | Self::Logs(of)
            | Self::Explain(of)
            | Self::Decisions(of)
            | Self::Rollout(of)
            | Self::History(of)
            | Self::Inspect(of)
            | Self::Volume(of)
            | Self::Preview(_, of, _) => {
                format!("{name}({})", of.name)
            }
            _ => name,
        }
    }

    /// Whether new rows come at the end, and the page follows them.
    pub(super) fn is_log(&self) -> bool {
        matches!(self, Self::Logs(_) | Self::Events | Self::Timeline(_))
    }

    /// A page of text has none.
    pub(super) fn columns(&self) -> &'static [&'static str] {
        match self {
            Self::Services(_) => {
                &["NAME", "REPLICAS", "STATE", "REQ/S", "ERRORS/10 MIN", "CPU %", "MEM", "MODE", "IMAGE", "PORTS"]
            }
            Self::Traffic => &traffic::COLUMNS,
            Self::Tasks(_) => &["NAME", "NODE", "STATE", "CPU %", "MEM", "NET I/O PER S", "BLOCK I/O PER S", "ERROR"],
            Self::Nodes => {
                &["HOSTNAME", "STATUS", "AVAILABILITY", "ROLE", "TASKS", "CPU %", "MEM %", "DISK %", "RESERVED CPU/MEM"]
            }
            Self::Paths(_) => &["TO", "PATH", "VIA", "ROUND TRIP"],
            Self::Stacks => &["NAME", "STATE", "REVISION", "SERVICES", "TASKS", "DEPLOYED", "BY", "REASON"],
            Self::Automation => &["SERVICE", "FEATURES", "STATE", "RULES"],
            Self::Secrets => &["NAME", "KIND", "VERSION", "UPDATED", "USED BY"],
            Self::History(_) => &["REVISION", "STATE", "CREATED", "BY", "DESCRIPTION", "REASON"],
            Self::Containers => &["NAME", "NODE", "STATUS", "IMAGE"],
            Self::Images => &["IMAGE", "NODE", "SIZE", "ID"],
            Self::Alerts => &["ALERT", "MESSAGE"],
            Self::Volumes => {
                &["NAME", "HOME", "STATE", "SIZE", "USED BY", "COPIES", "LAST BACKUP", "STANDBY", "UNDER WAY"]
            }
            Self::Snapshots(_) => &["VOLUME", "ID", "TIME", "AGE", "CONSISTENCY", "SIZE", "HOST"],
            Self::Join | Self::Volume(_) | Self::Preview(..) | Self::Logs(_) | Self::Explain(_) | Self::Help => &[],
            Self::Events | Self::Timeline(_) | Self::Decisions(_) | Self::Rollout(_) | Self::Inspect(_) => &[],
        }
    }

    /// `None` for a page that must be loaded.
    pub(super) fn rows(&self, swarm: &Overview) -> Option<Vec<Row>> {
        Some(match self {
            Self::Services(of) => services(swarm, of.as_ref()),
            Self::Tasks(of) => tasks(swarm, of.as_ref()),
            Self::Automation => automation(swarm),
            Self::Traffic => traffic::rows(swarm),
            Self::Nodes => nodes(swarm),
            Self::Paths(of) => paths(swarm, of),
            Self::Stacks => stacks(swarm),
            Self::Alerts => each(&swarm.alerts).map(|(id, text)| Row::new(Kind::None, id, &[id, text])).collect(),
            Self::Volumes => volumes(swarm),
            Self::Volume(of) => {
                let volume = swarm.volumes.get(&of.id).and_then(Option::as_ref);
                volume.into_iter().flat_map(words::details).map(Row::text).collect()
            }
            Self::Help => include_str!("help.txt").lines().map(|line| Row::text(line.to_owned())).collect(),
            _ => return None,
        })
    }
}

/// The usage of an object without a sample.
const UNKNOWN: [f64; Usage::FIELDS] = [f64::NAN; Usage::FIELDS];

fn usage_of(swarm: &Overview, id: &str) -> Usage {
    swarm.usage.get(id).copied().flatten().unwrap_or(Usage::from_array(UNKNOWN))
}

fn services(swarm: &Overview, stack: Option<&Target>) -> Vec<Row> {
    let mut sums = BTreeMap::<&str, Usage>::new();
    for (id, task) in each(&swarm.tasks).filter(|(id, _)| swarm.unlisted_tasks == 0 && swarm.usage.contains_key(*id)) {
        let sum = sums.entry(&task.service).or_default();
        *sum = sum.zip(usage_of(swarm, id), |a, b| a + b);
    }
    let chosen = each(&swarm.services).filter(|(_, it)| stack.is_none_or(|stack| stack.id == it.stack));
    let rows = chosen.map(|(id, it)| {
        let usage = sums.remove(id.as_str()).unwrap_or(Usage::from_array(UNKNOWN));
        let replicas = format!("{}/{}", it.running, it.desired);
        let (cpu, memory) = (percent(usage.cpu, 1.0), bytes(usage.memory));
        let [requests, errors, _latency] = traffic::cells(swarm, id);
        let cells = [
            &*it.name,
            &replicas,
            it.health.state.as_str(),
            &requests,
            &errors,
            &cpu,
            &memory,
            it.mode.as_str(),
            &it.image,
            &it.ports,
        ];
        Row { usage, is_unwell: it.failing || it.health.tone >= Tone::Warning, ..Row::new(Kind::Service, id, &cells) }
    });
    rows.collect()
}

fn automation(swarm: &Overview) -> Vec<Row> {
    let automated = each(&swarm.services).filter(|(_, service)| !service.automation.is_empty());
    let rows = automated.map(|(id, service)| {
        let all = |part: fn(&AutomationRow) -> &str| Vec::from_iter(service.automation.iter().map(part)).join("; ");
        let cells = [&*service.name, &all(|row| row.feature.as_str()), &all(|row| &row.state), &all(|row| &row.rule)];
        let is_unwell = service.automation.iter().any(|row| !row.problem.is_empty());
        Row { is_unwell, ..Row::new(Kind::Service, id, &cells) }
    });
    rows.collect()
}

/// A pod also has the number of its containers that are well, and their restarts: `running 2/3, 4 restarts`.
fn task_state(task: &TaskRow) -> String {
    let all = task.containers.len();
    let well = task.containers.iter().filter(|container| container.tone == Tone::Good).count();
    match task.containers.iter().map(|container| u64::from(container.restarts)).sum() {
        _ if all == 0 => task.state.to_string(),
        0_u64 => format!("{} {well}/{all}", task.state),
        1 => format!("{} {well}/{all}, 1 restart", task.state),
        restarts => format!("{} {well}/{all}, {restarts} restarts", task.state),
    }
}

fn tasks(swarm: &Overview, of: Option<&Target>) -> Vec<Row> {
    let chosen = each(&swarm.tasks).filter(|(_, it)| of.is_none_or(|of| of.id == it.service || of.id == it.node));
    let rows = chosen.map(|(id, it)| {
        let usage = usage_of(swarm, id);
        let node = swarm.nodes.get(&it.node).and_then(Option::as_ref).map_or("", |it| &it.name);
        let [network, disk] =
            [[usage.received, usage.sent], [usage.read, usage.written]].map(|it| it.map(bytes).join(" / "));
        let state = task_state(it);
        let cells =
            [&it.name, node, &state, &percent(usage.cpu, 1.0), &bytes(usage.memory), &network, &disk, &it.error];
        Row { usage, is_unwell: !it.error.is_empty(), ..Row::new(Kind::Task, id, &cells) }
    });
    rows.collect()
}

fn nodes(swarm: &Overview) -> Vec<Row> {
    let mut listed = BTreeMap::<&str, usize>::new();
    each(&swarm.tasks).for_each(|(_, task)| *listed.entry(&task.node).or_default() += 1);
    let rows = each(&swarm.nodes).map(|(id, it)| {
        let usage = usage_of(swarm, id);
        let tasks = (listed.get(id.as_str()).unwrap_or(&0) + it.unlisted_tasks).to_string();
        let role = if it.leader { "leader" } else { &it.role };
        let size = it.memory as f64;
        let cpu = percent(usage.cpu, it.cpus);
        let memory = percent(usage.memory, size);
        let disk = percent(usage.disk, it.disk as f64);
        let reserved = [percent(it.reserved_cpus, it.cpus), percent(it.reserved_memory as f64, size)].join(" / ");
        let cells =
            [&*it.name, it.state.as_str(), it.availability.as_str(), role, &tasks, &cpu, &memory, &disk, &reserved];
        Row { usage, is_unwell: !it.problem.is_empty(), ..Row::new(Kind::Node, id, &cells) }
    });
    rows.collect()
}

fn paths(swarm: &Overview, of: &Target) -> Vec<Row> {
    let node = swarm.nodes.get(&of.id).and_then(Option::as_ref);
    let rows = node.into_iter().flat_map(|node| &node.paths).map(|path| {
        let is_unwell = path.kind == PathKind::None;
        let round_trip = if is_unwell { "-".to_owned() } else { format!("{} ms", path.round_trip_ms) };
        Row { is_unwell, ..Row::new(Kind::None, &path.peer, &[&path.peer, path.kind.as_str(), &path.via, &round_trip]) }
    });
    rows.collect()
}

fn volumes(swarm: &Overview) -> Vec<Row> {
    let rows = each(&swarm.volumes).map(|(name, volume)| {
        let shown = Listed::for_people(volume);
        let cells = [
            shown.name,
            shown.home,
            shown.state,
            &shown.size,
            &shown.used_by,
            &shown.copies,
            &shown.last_backup,
            &shown.standby,
            &shown.progress,
        ];
        Row { is_unwell: problem(volume).is_some(), ..Row::new(Kind::Volume, name, &cells) }
    });
    rows.collect()
}

/// Returns the sentence on the volume's first state that needs attention.
pub(super) fn problem(volume: &VolumeRow) -> Option<&String> {
    let of_backup = volume.backup.as_ref().filter(|backup| backup.failing).map(|backup| &backup.summary);
    let of_standby = volume.standby.as_ref().filter(|standby| standby.failing).map(|standby| &standby.summary);
    let of_copies = volume.replication.as_ref().map(|row| if row.failing { &row.summary } else { &row.filling });
    volume.failing.then_some(&volume.summary).or(of_copies.filter(|text| !text.is_empty())).or(of_backup).or(of_standby)
}

pub(super) fn snapshot(snapshot: &SnapshotRow) -> Row {
    let shown = ListedSnapshot::from(snapshot);
    let cells = [shown.volume, &shown.id, &shown.time, &shown.age, shown.consistency, &shown.size, shown.host];
    Row::new(Kind::Snapshot, &snapshot.id, &cells)
}

fn stacks(swarm: &Overview) -> Vec<Row> {
    let rows = each(&swarm.stacks).map(|(name, stack)| {
        let revision = if stack.revision == 0 { "-".to_owned() } else { stack.revision.to_string() };
        let cells = [
            name.as_str(),
            stack.health.state.as_str(),
            &revision,
            &stack.services.to_string(),
            &format!("{}/{}", stack.running, stack.desired),
            &time::relative(&stack.deployed_at),
            &stack.author,
            &stack.health.summary,
        ];
        Row { is_unwell: stack.health.tone >= Tone::Warning, ..Row::new(Kind::Stack, name, &cells) }
    });
    rows.collect()
}

pub(super) fn revision(revision: &RevisionRow) -> Row {
    let number = revision.number.to_string();
    let state = format!("{}{}", revision.outcome.state, if revision.current { " (current)" } else { "" });
    let created = time::relative(&revision.created_at);
    let cells = [&*number, &state, &created, &revision.author, &revision.description, &revision.outcome.summary];
    Row { is_unwell: revision.outcome.tone >= Tone::Warning, ..Row::new(Kind::None, &number, &cells) }
}

pub(super) fn blob(kind: Kind, blob: &BlobRow) -> Row {
    let word = if kind == Kind::Secret { "secret" } else { "config" };
    let updated = time::relative(&blob.updated_at);
    Row::new(kind, &blob.id, &[&blob.name, word, &blob.version.to_string(), &updated, &blob.services.join(", ")])
}
