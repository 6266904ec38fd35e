//! Describes for status output how the move of a volume to another node is progressing, or why the move has failed.

use skep_model::data::volume::{ArrivalState, MoveCause, MoveFailure, Volume};
use skep_model::monitoring::overview::{FailedMove, MoveRow};
use skep_model::resource::Stored;
use skep_model::size::format_bytes;
use skep_store::View;

use super::replication::copied_bytes;
use crate::rows::{hostname, pause_in_words, report, time};

pub(super) fn row(view: &View, volume: &Stored<'_, Volume>) -> Option<MoveRow> {
    let Some(moving) = &volume.status.moving else {
        return volume.spec.move_to.as_ref().map(|to| MoveRow {
            to: hostname(view, to),
            cause: cause_word(MoveCause::Request).to_owned(),
            phase: "requested".to_owned(),
            progress: "waiting to begin".to_owned(),
            ..MoveRow::default()
        });
    };
    let arrival = report(view, &moving.to).and_then(|report| report.arrival(volume.name, moving.epoch));
    let pair = volume.status.replication.pair.as_ref().filter(|pair| pair.second_node() == Some(&moving.to));
    let (round, done_bytes, total_bytes, pause) = match arrival {
        _ if let Some(pair) = pair => (0, copied_bytes(view, pair).unwrap_or(0), pair.bytes, None),
        Some(&ArrivalState::Copying { round, done_bytes, total_bytes, expected_pause }) => {
            (round, done_bytes, total_bytes, expected_pause)
        }
        Some(&ArrivalState::CaughtUp { total_bytes, expected_pause }) => {
            (0, total_bytes, total_bytes, Some(expected_pause))
        }
        Some(ArrivalState::Failed(_)) | None => (0, 0, 0, None),
    };
    let amount = format!("{} of {}", format_bytes(done_bytes), format_bytes(total_bytes));
    let (phase, mut progress) = match arrival {
        _ if moving.is_finishing() => ("finishing", "final copy, with its tasks stopped".to_owned()),
        _ if pair.is_some() => ("copying", format!("its second copy has {amount}")),
        Some(ArrivalState::CaughtUp { .. }) => ("caught-up", format!("{amount}, ready for the final copy")),
        Some(ArrivalState::Copying { total_bytes: 0, .. }) => ("copying", format!("round {round}")),
        Some(ArrivalState::Copying { .. }) => ("copying", format!("round {round}, {amount}")),
        Some(ArrivalState::Failed(reason)) => ("copying", format!("failed: {reason}")),
        None => ("copying", "beginning to copy".to_owned()),
    };
    progress.extend(pause.map(|pause| format!(", expected pause {}", pause_in_words(pause))));
    Some(MoveRow {
        to: hostname(view, &moving.to),
        cause: cause_word(moving.cause).to_owned(),
        phase: phase.to_owned(),
        started_at: moving.started_at.to_string(),
        round,
        done_bytes,
        total_bytes,
        expected_pause_seconds: pause.map(|pause| pause.as_secs_f64()),
        progress,
    })
}

pub(super) fn failure(failure: &MoveFailure) -> FailedMove {
    FailedMove {
        at: failure.at.to_string(),
        reason: failure.reason.clone(),
        attempts: failure.attempts,
        retry_at: time(failure.retry_at),
    }
}

fn cause_word(cause: MoveCause) -> &'static str {
    match cause {
        MoveCause::Request => "request",
        MoveCause::Drain => "drain",
        MoveCause::Constraint => "constraint",
        MoveCause::Companion => "companion",
    }
}
