//! Follows a move until it has ended: with a bar on a terminal, and otherwise with a line for each step.

use std::io::{self, IsTerminal};
use std::time::Duration;

use anyhow::{Context, anyhow};
use crossterm::terminal::{self, Clear, ClearType};
use skep_model::overview::{MoveRow, VolumeRow};
use skep_model::text::plain;

use crate::api::Api;

const POLL_PERIOD: Duration = Duration::from_millis(200);
const BAR_WIDTH: u64 = 20;
/// Without a terminal, a round has at most this many lines.
const LINES_PER_ROUND: u64 = 10;

/// Fails with the leader's reason unless the volume ends up on the node with the id `target`.
pub(super) async fn await_move(api: &Api, name: &str, target: &str, quiet: bool) -> anyhow::Result<()> {
    let mut display = Display { is_terminal: io::stderr().is_terminal(), shown_step: None };
    let ended = loop {
        let volume = super::inspect(api, name).await;
        match &volume {
            Ok(VolumeRow { moving: Some(_), .. }) if quiet => {}
            Ok(VolumeRow { moving: Some(moving), .. }) => display.show(moving),
            _ => break volume,
        }
        tokio::time::sleep(POLL_PERIOD).await;
    };
    display.clear();
    let volume = ended.with_context(|| format!("cannot follow the move of {name}, which may still be under way"))?;
    println!("{}", outcome(&volume, target)?);
    Ok(())
}

fn outcome(volume: &VolumeRow, target: &str) -> anyhow::Result<String> {
    let name = &volume.name;
    if volume.home_id == target {
        return Ok(plain(&format!("{name} is on {} now.", volume.home)));
    }
    let reason = volume.failure.as_ref().map_or("the move was called off", |failure| &failure.reason);
    Err(anyhow!(plain(&format!("volume {name} was not moved: {}. {}", reason.trim_end_matches('.'), volume.summary))))
}

struct Display {
    is_terminal: bool,
    /// Phase, round and tenth of the round that were shown last.
    shown_step: Option<(String, u32, u64)>,
}

impl Display {
    fn show(&mut self, moving: &MoveRow) {
        let step = Some((moving.phase.clone(), moving.round, share(moving, LINES_PER_ROUND)));
        if self.is_terminal {
            // A line that wraps cannot be overwritten.
            let columns = terminal::size().ok().map(|(columns, _)| usize::from(columns)).filter(|columns| *columns > 0);
            let line = format!("{} {}", bar(moving), plain(&moving.progress));
            eprint!("\r{line:.*}{}", columns.unwrap_or(80) - 1, Clear(ClearType::UntilNewLine));
        } else if step != self.shown_step {
            eprintln!("{}", plain(&format!("to {}: {}", moving.to, moving.progress)));
        }
        self.shown_step = step;
    }

    fn clear(&self) {
        if self.is_terminal && self.shown_step.is_some() {
            eprint!("\r{}", Clear(ClearType::UntilNewLine));
        }
    }
}

/// Returns how many of `parts` equal parts of the round are done.
fn share(moving: &MoveRow, parts: u64) -> u64 {
    moving.done_bytes.saturating_mul(parts).checked_div(moving.total_bytes).unwrap_or(0).min(parts)
}

fn bar(moving: &MoveRow) -> String {
    let done = share(moving, BAR_WIDTH);
    format!("[{}]", String::from_iter((0..BAR_WIDTH).map(|cell| if cell < done { '=' } else { ' ' })))
}

#[cfg(test)]
mod tests {
    use skep_model::overview::FailedMove;

    use super::*;

    #[test]
    fn the_bar_keeps_its_width_when_the_volume_is_empty_or_grows() {
        let bar = |done_bytes, total_bytes| bar(&MoveRow { done_bytes, total_bytes, ..MoveRow::default() });
        assert_eq!(bar(0, 0), "[                    ]");
        assert_eq!(bar(1, 4), "[=====               ]");
        assert_eq!(bar(u64::MAX, 4), "[====================]");
    }

    #[test]
    fn a_move_that_ends_elsewhere_is_an_error_with_the_leaders_reason() {
        let volume = VolumeRow {
            name: "data".into(),
            home: "node1".into(),
            home_id: "one".into(),
            summary: "Its data is on node1.".into(),
            failure: Some(FailedMove { reason: "node2 has no room".into(), ..FailedMove::default() }),
            ..VolumeRow::default()
        };
        assert_eq!(outcome(&volume, "one").unwrap(), "data is on node1 now.");
        let error = outcome(&volume, "two").unwrap_err().to_string();
        assert_eq!(error, "volume data was not moved: node2 has no room. Its data is on node1.");
    }
}
