//! Describes the standby copy of a volume for status output, and the last automatic failover to a standby copy.

use skep_model::Timestamp;
use skep_model::data::volume::{Failover, Volume};
use skep_model::monitoring::overview::{FailoverRow, StandbyRow};
use skep_model::nodes::node::NodeState;
use skep_model::resource::Stored;
use skep_model::time::in_words;
use skep_store::View;

use crate::rows::{hostname, report, time};

pub(super) fn row(view: &View, volume: &Stored<'_, Volume>, now: Timestamp) -> Option<StandbyRow> {
    let Some(standby) = &volume.status.standby else {
        return volume.status.lacks_standby.as_ref().map(|reason| StandbyRow {
            state: "absent".to_owned(),
            summary: format!("It has no standby: {}.", reason.trim_end_matches('.')),
            failing: true,
            ..StandbyRow::default()
        });
    };
    let host = hostname(view, &standby.node);
    let is_up = view.node(&standby.node).is_some_and(|node| node.status.state != NodeState::Down);
    let marker = volume.spec.marker(standby.epoch);
    let copy = report(view, &standby.node).and_then(|report| report.standby(volume.name, &marker));
    let moment = copy.and_then(|copy| copy.moment);
    let is_old = |since: Timestamp| now.since(since.believed(now)) > standby.stale_after();
    let (state, failing, summary) = match (copy.and_then(|copy| copy.problem.as_ref()), moment) {
        _ if !is_up => ("unreachable", true, format!("Its standby is on {host}, which is down.")),
        (Some(problem), _) => {
            ("failing", true, format!("Its standby on {host} cannot be updated: {}.", problem.trim_end_matches('.')))
        }
        _ if let Some(reason) = &volume.status.lacks_standby => {
            ("failing", true, format!("Its tasks could not start on its standby on {host}: {reason}."))
        }
        (None, Some(moment)) if is_old(moment) => {
            let every = in_words(standby.every);
            let since = moment.whole_seconds();
            ("stale", true, format!("Its standby on {host} is from {since}, but is due every {every}."))
        }
        (None, Some(_)) => ("ready", false, format!("Its standby is on {host}.")),
        // The first round of a large volume may take any time.
        (None, None) if copy.is_none() && is_old(standby.since) => {
            ("stale", true, format!("{host} has not begun to copy its standby; see that daemon's log."))
        }
        (None, None) => ("copying", false, format!("Its standby is being copied to {host}, and is not whole yet.")),
    };
    Some(StandbyRow {
        state: state.to_owned(),
        summary,
        failing,
        usable: is_up && moment.is_some(),
        node: host,
        node_id: standby.node.to_string(),
        moment: time(moment),
        every_seconds: standby.every.as_secs(),
        bytes: copy.and_then(|copy| copy.bytes),
        done_bytes: copy.and_then(|copy| copy.done_bytes),
        pause_seconds: copy.and_then(|copy| copy.pause).map(|pause| pause.as_secs_f64()),
        group: standby.group.iter().cloned().collect(),
    })
}

pub(super) fn failover(view: &View, failover: &Failover) -> FailoverRow {
    let from = hostname(view, &failover.from);
    let summary = format!(
        "Its standby was promoted at {}, because {from} was down. The writes after {} are only on {from}, which sets \
         its data aside when it returns.",
        failover.at.whole_seconds(),
        failover.moment.whole_seconds()
    );
    FailoverRow { at: failover.at.to_string(), from, moment: failover.moment.to_string(), summary }
}
