//! Shows the progress of a volume's move to another node, and waits until the move has ended.

use anyhow::{Context, anyhow};
use skep_model::monitoring::overview::VolumeRow;
use skep_model::text::plain;

use super::progress::{Display, Poller, Step};
use crate::api::Api;

/// Fails with the leader's reason unless the volume at `path` ends up on the node with the id `target`.
pub(super) async fn follow(api: &Api, path: String, target: &str, quiet: bool) -> anyhow::Result<String> {
    let mut poller = Poller::new(api, path);
    let mut display = Display::new(quiet);
    loop {
        let lost = "cannot follow the move, which may still be under way: see `skep volume inspect`";
        let volume: VolumeRow = poller.next().await.context(lost)?;
        let Some(moving) = &volume.moving else { return outcome(&volume, target) };
        display.show(&[Step {
            phase: format!("{} {}", moving.phase, moving.round),
            text: format!("to {}: {}", moving.to, moving.progress),
            done_bytes: moving.done_bytes,
            total_bytes: moving.total_bytes,
        }]);
    }
}

fn outcome(volume: &VolumeRow, target: &str) -> anyhow::Result<String> {
    let name = &volume.name;
    if volume.home_id == target {
        return Ok(plain(&format!("{name} is on {} now.", volume.home)));
    }
    let reason = volume.failure.as_ref().map_or("the move was called off", |failure| &failure.reason);
    Err(anyhow!(plain(&format!("volume {name} was not moved: {}. {}", reason.trim_end_matches('.'), volume.summary))))
}

#[cfg(test)]
mod tests {
    use skep_model::monitoring::overview::FailedMove;

    use super::*;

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
