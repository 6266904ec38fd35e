//! Identifies one of the swarm's two backup targets: the first or the second. Each target gets its own backups, so that
//! neither target depends on the other.

use serde::{Deserialize, Serialize};

/// No volume's name has a colon.
const SECOND_PREFIX: &str = "second:";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TargetSlot {
    #[default]
    First,
    Second,
}

impl TargetSlot {
    pub const BOTH: [Self; 2] = [Self::First, Self::Second];

    pub fn second_if(is_second: bool) -> Self {
        if is_second { Self::Second } else { Self::First }
    }

    pub fn is_first(&self) -> bool {
        *self == Self::First
    }

    #[must_use]
    pub fn other(self) -> Self {
        Self::second_if(self.is_first())
    }

    /// Name of a volume's [`super::BackupHistory`] in this target.
    pub fn history_name(self, volume: &str) -> String {
        if self.is_first() { volume.to_owned() } else { format!("{SECOND_PREFIX}{volume}") }
    }

    /// The volume of a history, if that is one of this target.
    pub fn volume_of(self, history: &str) -> Option<&str> {
        match history.strip_prefix(SECOND_PREFIX) {
            Some(volume) => (!self.is_first()).then_some(volume),
            None => self.is_first().then_some(history),
        }
    }
}
