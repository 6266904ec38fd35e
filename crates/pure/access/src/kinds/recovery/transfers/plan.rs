//! Decides whether a caller may export, import, copy or rename a volume, and on which node the files are read or
//! written.

use skep_model::data::backup::policy::DEFAULT_MAX_PAUSE;
use skep_model::data::backup::{BackupRun, Policy, Work};
use skep_model::data::volume::claims::{Backing, VolumeClaim};
use skep_model::data::volume::mounts::{self, FOLDER_LABEL, SCOPE_LABEL};
use skep_model::data::volume::{Home, Origin, Volume};
use skep_model::data::volume_owner::CONFINED_LABEL;
use skep_model::names::is_volume_name;
use skep_model::nodes::disk::is_nearly_full;
use skep_model::nodes::node::{Availability, Node, NodeState};
use skep_model::{Labels, NodeId, STACK_LABEL};
use skep_store::{LookupError, View};

use super::former_names;
use super::presence::{holders, home_of, is_provisional, namesakes, users, volume_on};
use crate::caller::Caller;
use crate::denied::{Denied, Result};
use crate::kinds::recovery::backups::list;
use crate::kinds::storage::volume_facts::{hostname, is_at_home};
use crate::kinds::storage::volumes::{cannot, check_has_homes, find, report_of};
use crate::operator::{Operator, Verdict};
use crate::selection::invalid_name;
use crate::transfer::{Destination, Reading, Transfer, TransferPlan};
use crate::volume_use::{stack_at_home, stack_on};

/// Limit of the keys and values of a volume's labels together.
const MAX_LABEL_BYTES: usize = 8 << 10;

/// Finds the data of a volume. `node` is empty, or chooses among the nodes that each have a volume of this name.
///
/// # Errors
///
/// Says why the caller cannot read the volume now.
pub fn plan_export(view: &View, caller: &Caller, name: &str, node: &str) -> Result<Reading> {
    let planner = Planner::new(view, caller)?;
    planner.source("export", name, planner.named(node)?)
}

/// Checks a transfer before its files are staged.
///
/// # Errors
///
/// Says why the transfer could not be completed now.
pub fn plan_transfer(view: &View, caller: &Caller, transfer: &Transfer) -> Result<TransferPlan> {
    plan_on(view, caller, transfer, None)
}

/// `staged_on` is the node that has the new files already.
pub(super) fn plan_on(
    view: &View,
    caller: &Caller,
    transfer: &Transfer,
    staged_on: Option<&NodeId>,
) -> Result<TransferPlan> {
    let planner = Planner::new(view, caller)?;
    match transfer {
        Transfer::Import(to) => planner.destination("import into", to, None, staged_on),
        Transfer::Copy { from, to } => {
            planner.destination("copy to", to, Some(planner.source("copy", from, None)?), staged_on)
        }
        Transfer::Rename { from, to } => {
            let source = planner.source("rename", from, None)?;
            check_renamable(view, from).map_err(|reason| cannot("rename", from, &reason))?;
            planner.destination("rename to", to, Some(source), staged_on)
        }
        Transfer::KeepCopy { name } => {
            let source = planner.source("copy", name, None)?;
            find(view, name)?;
            let node = source.node.clone();
            Ok(TransferPlan { source: Some(source), name: name.clone(), node, labels: Labels::new() })
        }
    }
}

struct Planner<'a> {
    view: &'a View,
    operator: Option<Operator<'a>>,
}

impl<'a> Planner<'a> {
    fn new(view: &'a View, caller: &'a Caller) -> Result<Self> {
        let operator = Operator::of(caller, view)?;
        check_has_homes(view)?;
        Ok(Self { view, operator })
    }

    fn named(&self, reference: &str) -> Result<Option<&'a NodeId>> {
        if reference.is_empty() { Ok(None) } else { Ok(Some(&self.view.find_node(reference)?.id)) }
    }

    /// Checks the name, and that an operator has the volume and all services that would be frozen or stopped.
    fn authorize(&self, name: &str) -> Result<()> {
        if !is_volume_name(name) {
            return Err(Denied::BadRequest(invalid_name(name).0));
        }
        self.operator.as_ref().map_or(Ok(()), |operator| check_owner(operator, name).map_err(Denied::Forbidden))
    }

    fn source(&self, verb: &str, name: &str, named: Option<&NodeId>) -> Result<Reading> {
        let view = self.view;
        self.authorize(name)?;
        if view.get::<Volume>(name).is_none() && namesakes(view, name).is_empty() {
            return Err(LookupError::NotFound { kind: "volume", reference: name.to_owned() }.into());
        }
        let node = source_node(view, name, named).map_err(|reason| cannot(verb, name, &reason))?;
        let pauses = users(view, name).into_iter().filter_map(|(spec, mount)| {
            let labels = mount.volume.as_ref().map(|volume| volume.labels.clone()).unwrap_or_default();
            Policy::of(&labels, &spec.labels).ok()?.max_pause
        });
        Ok(Reading {
            name: name.to_owned(),
            marker: volume_on(view, &node, name).and_then(|local| local.marker.clone()),
            node,
            max_pause: pauses.min().unwrap_or(DEFAULT_MAX_PAUSE),
        })
    }

    fn destination(
        &self,
        verb: &str,
        to: &Destination,
        source: Option<Reading>,
        staged_on: Option<&NodeId>,
    ) -> Result<TransferPlan> {
        let (view, name) = (self.view, &to.name);
        let refuse = |reason: String| cannot(verb, name, &reason);
        self.authorize(name)?;
        if source.as_ref().is_some_and(|source| source.name == *name) {
            return Err(refuse("it is the source; choose another name".to_owned()));
        }
        check_fillable(view, to).map_err(refuse)?;
        let labels = self.labels(to, source.as_ref())?;
        check_labels(&labels).map_err(refuse)?;
        let node = staged_on
            .or(self.named(&to.node)?)
            .or(home_of(view, name))
            .or(holders(view, name).first().copied())
            .or(source.as_ref().map(|source| &source.node))
            .or_else(|| choose_node(view, labels.get(STACK_LABEL)))
            .ok_or_else(|| {
                refuse("no node is active, has room and runs this release; name one with --node".to_owned())
            })?
            .clone();
        check_node(view, &node).map_err(|reason| refuse(format!("{reason}; --node chooses another node")))?;
        Ok(TransferPlan { source, name: name.clone(), node, labels })
    }

    /// A volume keeps its stack. A new one gets the labels with which a service would create it.
    fn labels(&self, to: &Destination, source: Option<&Reading>) -> Result<Labels> {
        let (view, name) = (self.view, &to.name);
        let of_mount = users(view, name).into_iter().find_map(|(_, mount)| Some(&mount.volume.as_ref()?.labels));
        let recorded = view.get::<Volume>(name).map(|volume| &volume.spec.labels);
        let mut labels = recorded.or(of_mount).cloned().unwrap_or_default();
        labels.remove(former_names::LABEL);
        let asked_for = labels.remove(STACK_LABEL);
        let of_operator = self.operator.as_ref().and_then(|operator| operator.stack_in_name(name));
        let of_source = source.and_then(|source| stack_on(view, &source.node, &source.name));
        let stack = stack_at_home(view, name)
            .or(holders(view, name).first().and_then(|node| stack_on(view, node, name)))
            .or(of_operator.or(asked_for.as_ref()).map(String::as_str))
            .or(of_source.filter(|stack| name.starts_with(&format!("{stack}_"))));
        if let Some(stack) = stack.filter(|stack| !stack.is_empty()) {
            labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
        }
        labels.extend(to.labels.clone());
        if let Some(operator) = &self.operator {
            operator.owns(&labels).and_then(|()| operator.may_name_owners(&to.labels)).map_err(Denied::Forbidden)?;
            if home_of(view, name).is_none() {
                labels.insert(CONFINED_LABEL.to_owned(), "true".to_owned());
            }
        }
        Ok(labels)
    }
}

fn check_owner(operator: &Operator<'_>, name: &str) -> Verdict {
    let view = operator.view;
    match (home_of(view, name), view.get::<Volume>(name)) {
        (Some(home), _) => operator.may_move(name, home).map(drop)?,
        (None, Some(volume)) => operator.may_name(name).and_then(|()| operator.owns(&volume.spec.labels))?,
        (None, None) => operator.may_name(name)?,
    }
    if let Some((node, _)) = namesakes(view, name).iter().find(|(_, local)| !operator.stacks.contains(&local.stack)) {
        return Err(format!("{} has a volume {name} that belongs to no stack of the role", hostname(view, node)));
    }
    users(view, name).iter().try_for_each(|(spec, _)| {
        operator.owns(&spec.labels).map_err(|reason| format!("the service {} uses {name}, and {reason}", spec.name))
    })
}

fn source_node(view: &View, name: &str, named: Option<&NodeId>) -> std::result::Result<NodeId, String> {
    check_plain(view, name)?;
    let home = home_of(view, name);
    let node = match (home.or(named), &holders(view, name)[..]) {
        (Some(node), _) | (None, &[node]) => node,
        (None, []) => return Err("it has no data".to_owned()),
        (None, several) => {
            let hosts = list(several.iter().map(|node| hostname(view, node)));
            return Err(format!(
                "{hosts} each have a volume of this name; choose one with `skep volume export --node`"
            ));
        }
    };
    let host = hostname(view, node);
    if named.is_some_and(|named| named != node) {
        return Err(format!("its data is on {host}; leave --node out"));
    }
    check_node(view, node)?;
    let is_missing = home.is_some() && view.get::<Volume>(name).is_some_and(|volume| !is_at_home(view, &volume));
    if is_missing || volume_on(view, node, name).is_none() {
        return Err(format!("{host} does not have its data; `skep volume inspect {name}` says more"));
    }
    Ok(node.clone())
}

/// Checks that the volume's files are in a folder of the engine.
fn check_plain(view: &View, name: &str) -> Verdict {
    if let Some(folder) = view.get::<Volume>(name).and_then(|volume| volume.spec.labels.get(FOLDER_LABEL)) {
        return Err(format!("it only stands for the folder {folder} of its host; copy that folder yourself"));
    }
    let backing = view.get::<VolumeClaim>(name).map(|claim| &claim.spec.backing);
    if matches!(backing, Some(Backing::Folder { .. } | Backing::Share { .. })) {
        return Err("its claim is bound to a folder of a host or to a file server; copy the files there".to_owned());
    }
    match namesakes(view, name).iter().find(|(_, local)| local.is_homeless) {
        Some((node, _)) => Err(format!(
            "on {} it has a driver, options or the label {SCOPE_LABEL}=node; use `docker run -v {name}:/data` there",
            hostname(view, node)
        )),
        None => Ok(()),
    }
}

/// Checks that no other work is about to give the volume another home.
fn check_resting(view: &View, name: &str) -> Verdict {
    let mut open = view.all::<BackupRun>().filter(|run| !run.status.stage.has_ended());
    if open.any(|run| matches!(&run.spec.work, Work::Restore { volumes, .. } if volumes.contains_key(name))) {
        return Err(format!("it is being restored; wait, or run `skep volume cancel {name}`"));
    }
    let Some(volume) = view.get::<Volume>(name) else { return Ok(()) };
    if volume.status.moving.is_some() || volume.spec.move_to.is_some() {
        return Err("it is being moved; wait until that move has ended".to_owned());
    }
    match &volume.status.home {
        Home::Node { node, origin: Some(Origin::SetAside(_)), .. } if report_of(view, node).is_ok() => {
            Err(format!("another copy is becoming its data; `skep volume inspect {name}` says more"))
        }
        _ => Ok(()),
    }
}

fn check_renamable(view: &View, name: &str) -> Verdict {
    if home_of(view, name).is_none() {
        return Err("it has no home in the swarm; use `skep volume copy`, and then `docker volume rm`".to_owned());
    }
    if view.get::<VolumeClaim>(name).is_some() {
        return Err("it belongs to a PersistentVolumeClaim; use `skep volume copy`".to_owned());
    }
    check_resting(view, name)?;
    former_names::check_unmounted(view, name)
}

fn check_fillable(view: &View, to: &Destination) -> Verdict {
    let name = &to.name;
    check_plain(view, name)?;
    check_resting(view, name)?;
    for service in view.services() {
        let is_mounted = service.spec.task.mounts().any(|mount| mount.source == *name);
        if is_mounted && !mounts::of_slot(service, 1).iter().any(|mount| mount.name == *name) {
            return Err(format!(
                "the service {} has its own volume of this name on each node, so it would not get the files; choose \
                 another name, or remove that mount first",
                service.spec.name
            ));
        }
    }
    let holders = holders(view, name);
    let is_repeated = to.is_provisional && is_provisional(view, name);
    if !holders.is_empty() && !to.replaces && !is_repeated {
        return Err(format!(
            "it has data on {}, or a running container there may write some. Choose another name, or add --give-up \
             {name}, which restarts its tasks and sets any data aside",
            list(holders.iter().map(|node| hostname(view, node)))
        ));
    }
    Ok(())
}

fn check_labels(labels: &Labels) -> Verdict {
    if labels.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_LABEL_BYTES {
        return Err(format!("its labels exceed {MAX_LABEL_BYTES} bytes"));
    }
    if mounts::is_node_scoped(labels) {
        return Err(format!("with the label {SCOPE_LABEL}=node it can have no home; leave that label out"));
    }
    match [FOLDER_LABEL, former_names::LABEL].into_iter().find(|key| labels.contains_key(*key)) {
        Some(key) => Err(format!("only skep sets the label {key}; leave it out")),
        None => Ok(()),
    }
}

fn check_node(view: &View, id: &NodeId) -> Verdict {
    report_of(view, id)?;
    if view.node(id).is_some_and(|node| node.description.engine_version.starts_with("0.2.")) {
        return Err(format!("{} runs skep 0.2, and must be upgraded first", hostname(view, id)));
    }
    Ok(())
}

/// Prefers the node with the stack's other volumes, which the same tasks may need, and then the one with the fewest
/// tasks. The leader moves the volume if a service cannot run there.
fn choose_node<'a>(view: &'a View, stack: Option<&String>) -> Option<&'a NodeId> {
    let takes_tasks = |node: &Node| {
        node.status.state == NodeState::Ready && node.spec.availability == Availability::Active && !is_nearly_full(node)
    };
    let has_stack = |id: &NodeId| {
        let mut homed = view.all::<Volume>().filter(|volume| volume.status.home.node() == Some(id));
        stack.is_some() && homed.any(|volume| volume.spec.labels.get(STACK_LABEL) == stack)
    };
    let able = view.nodes().filter(|node| takes_tasks(node) && check_node(view, &node.id).is_ok());
    able.map(|node| &node.id)
        .min_by_key(|id| (!has_stack(id), view.tasks_of_node(id).filter(|task| task.is_live()).count()))
}
