//! The state of one service's automation, such as autoscaling. This state is stored apart from the service's spec, so
//! deploys and rollbacks do not change the state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::canary::Trial;
use super::commands::CommandRuns;
use super::cron::Timetable;
use super::images::ImageWatch;
use super::placement::Moves;
use super::scale::Scaling;
use crate::Timestamp;

/// Number of decisions that a record keeps of each feature.
const KEPT_NOTES: usize = 10;
/// Limit of a note's text, in characters.
const MAX_NOTE: usize = 600;

/// The resource has the service's id as its name, and is owned by the service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AutomationRecord {
    pub service_name: String,
    pub timetable: Option<Timetable>,
    pub commands: Option<CommandRuns>,
    pub scaling: Option<Scaling>,
    pub moves: Option<Moves>,
    pub image: Option<ImageWatch>,
    /// The last canary.
    pub trial: Option<Trial>,
    /// The latest decisions, the oldest first.
    pub notes: Vec<Note>,
    /// Number of all decisions so far.
    pub totals: BTreeMap<Feature, u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Feature {
    Schedule,
    Scale,
    Placement,
    Image,
    Canary,
}

/// A decision, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub at: Timestamp,
    pub feature: Feature,
    /// A sentence with the numbers that led to the decision.
    pub text: String,
}

impl Feature {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Schedule => "schedule",
            Self::Scale => "scale",
            Self::Placement => "placement",
            Self::Image => "image",
            Self::Canary => "canary",
        }
    }
}

impl AutomationRecord {
    pub fn note(&mut self, feature: Feature, at: Timestamp, text: &str) {
        let is_alike = |note: &Note| note.feature == feature;
        if self.notes.iter().filter(|note| is_alike(note)).count() >= KEPT_NOTES
            && let Some(oldest) = self.notes.iter().position(is_alike)
        {
            self.notes.remove(oldest);
        }
        self.notes.push(Note { at, feature, text: format!("{text:.MAX_NOTE$}") });
        *self.totals.entry(feature).or_default() += 1;
    }

    /// Returns the notes that an earlier state of the record did not have.
    pub fn notes_since(&self, earlier: Option<&Self>) -> &[Note] {
        let total = |record: &Self| record.totals.values().sum::<u64>();
        let added = total(self).saturating_sub(earlier.map_or(0, total));
        &self.notes[self.notes.len().saturating_sub(added as usize)..]
    }
}
