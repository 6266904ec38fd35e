//! Builds the rows in which clients list the containers of pods, which are tasks with several containers, probes or
//! hooks.

use skep_model::monitoring::overview::{PodContainerRow, Tone};
use skep_model::services::pod_status::ContainerPhase;
use skep_model::services::task::Task;
use skep_model::{ServiceId, Timestamp};
use skep_store::View;

use crate::services::{is_down, node_of};

/// Returns the containers of all pods, or of one service's. In each slot the newest task comes first.
pub fn rows(view: &View, service: Option<&ServiceId>, with_ended: bool) -> Vec<PodContainerRow> {
    let is_listed = |task: &Task| {
        service.is_none_or(|id| task.service_id == *id) && (with_ended || !task.status.state.is_terminal())
    };
    let mut tasks = Vec::from_iter(view.tasks().filter(|task| task.status.pod.is_some() && is_listed(task)));
    tasks.sort_by_key(|task| (&task.service_name, task.slot, std::cmp::Reverse(task.meta.created_at)));
    tasks.into_iter().flat_map(|task| containers(view, task)).collect()
}

pub(crate) fn containers(view: &View, task: &Task) -> Vec<PodContainerRow> {
    let text = |time: Timestamp| if time.is_zero() { String::new() } else { time.to_string() };
    let rows = task.container_reports().zip(task.spec.containers()).map(|((lifecycle, report), container)| {
        let node = node_of(view, task);
        let is_unknown = task.may_be_running() && node.is_none_or(is_down);
        let tone = match report.phase {
            _ if is_unknown => Tone::Warning,
            ContainerPhase::Ready | ContainerPhase::Complete => Tone::Good,
            ContainerPhase::Waiting | ContainerPhase::Starting | ContainerPhase::Stopped => Tone::Warning,
            ContainerPhase::Unready | ContainerPhase::Restarting => Tone::Bad,
        };
        let runs = matches!(report.phase, ContainerPhase::Starting | ContainerPhase::Ready | ContainerPhase::Unready);
        PodContainerRow {
            name: format!("{}.{}", view.task_name(task), lifecycle.name),
            id: report.container_id.clone(),
            node: node.map(|node| node.description.hostname.clone()).unwrap_or_default(),
            role: lifecycle.role.as_str().to_owned(),
            image: container.image.split('@').next().unwrap_or_default().to_owned(),
            state: if is_unknown { "unknown" } else { report.phase.as_str() }.to_owned(),
            tone,
            restarts: report.restarts,
            reason: report.reason.clone(),
            started: text(report.started_at),
            ended_run_started: text(if runs { report.previous_started_at } else { report.started_at }),
        }
    });
    rows.collect()
}
