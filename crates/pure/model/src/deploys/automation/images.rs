//! The policy and state of automatic image updates, which update a service when its registry has a newer image.

use std::time::Duration;

use semver::{Version, VersionReq};
use serde::{Deserialize, Serialize};

use super::policy::{DAY, Policy, duration, value};
use crate::error::Invalid;
use crate::schedule::Schedule;
use crate::{Labels, Timestamp};

pub const LABEL: &str = "skep.image.update";
pub(super) const TAGS_LABEL: &str = "skep.image.tags";
pub(super) const ACTION_LABEL: &str = "skep.image.action";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageUpdates {
    pub schedule: Schedule,
    /// Time for which the swarm must have known an image. The image's own date is its maker's choice.
    pub min_age: Duration,
    pub tags: Option<VersionReq>,
    /// A new image only raises an alert.
    pub only_notifies: bool,
}

impl Policy for ImageUpdates {
    fn read(labels: &Labels) -> Result<Option<Self>, Invalid> {
        let Some(text) = labels.get(LABEL) else { return Ok(None) };
        let min_age = value(labels, "skep.image.min-age", "a duration up to 365d, such as 12h or 3d", |text| {
            duration(text, Duration::ZERO..=DAY * 365)
        })?;
        let only_notifies = value(labels, ACTION_LABEL, "update or notify", |text| {
            matches!(text, "update" | "notify").then_some(text == "notify")
        })?;
        Ok(Some(Self {
            schedule: Schedule::unchecked(text, None),
            min_age: min_age.unwrap_or(Duration::ZERO),
            tags: value(labels, TAGS_LABEL, "a range such as ^1.4, ~1.4 or >=1.4,<3", |text| text.parse().ok())?,
            only_notifies: only_notifies.unwrap_or(false),
        }))
    }
}

/// Whether `tag` is a higher version than `present`, and is written like it.
pub fn is_newer_version(present: &str, tag: &str) -> bool {
    let both = VersionTag::parse(present).zip(VersionTag::parse(tag));
    both.is_some_and(|(present, tag)| tag.shape == present.shape && tag.version > present.version)
}

/// A tag such as `v1.4.2-alpine`.
pub(super) struct VersionTag<'a> {
    version: Version,
    /// The text before the numbers, their count, and the text after them.
    shape: (&'a str, usize, &'a str),
}

impl<'a> VersionTag<'a> {
    pub(super) fn parse(tag: &'a str) -> Option<Self> {
        let (prefix, rest) = tag.split_at(tag.find(|letter: char| letter.is_ascii_digit())?);
        let end = rest.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(rest.len());
        let (numbers, suffix) = rest.split_at(end);
        let numbers: Vec<u64> = numbers.split('.').map(|number| number.parse().ok()).collect::<Option<_>>()?;
        let [major, minor, patch] = [0, 1, 2].map(|place| numbers.get(place).copied().unwrap_or(0));
        let version = Version::new(major, minor, patch);
        (numbers.len() <= 3).then_some(Self { version, shape: (prefix, numbers.len(), suffix) })
    }
}

impl ImageUpdates {
    /// Chooses the highest tag in the range that is written like the present one, and never a lower one.
    pub fn choose_tag<'a>(&self, present: &'a str, offered: &'a [String]) -> &'a str {
        let Some(range) = &self.tags else { return present };
        let higher = offered.iter().filter(|tag| is_newer_version(present, tag));
        let higher = higher.filter_map(|tag| Some((VersionTag::parse(tag)?, tag)));
        let allowed = higher.filter(|(tag, _)| range.matches(&tag.version));
        allowed.map(|(tag, text)| (tag.version, text)).max().map_or(present, |(_, text)| text)
    }
}

/// Images are named with tag and digest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ImageWatch {
    /// Due time of the last look at the registry.
    pub checked_at: Timestamp,
    /// The service's image at that time.
    pub running: String,
    /// The registry's image at that time.
    pub newest: String,
    /// The reason why the registry could not be asked.
    pub error: String,
    /// A newer image that waits for its age, or is being installed.
    pub candidate: Option<ImageCandidate>,
    /// Number of candidates in a row that the registry replaced before they were old enough.
    pub outrun: u32,
    pub stage: ImageStage,
    /// The reason why the last update failed, until the service gets another image.
    pub failure: String,
    /// The [`ImageCandidate::content`] of the last images that failed or were rolled back. None is tried again.
    pub refused: Vec<String>,
    /// The last image that was installed, with the one that it replaced.
    pub installed: Option<(ImageCandidate, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageCandidate {
    pub image: String,
    /// The digests of its manifests for the nodes' platforms.
    pub content: String,
    pub first_seen: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageStage {
    #[default]
    Watching,
    /// The nodes of the service's tasks pull the candidate. The number tells attempts apart.
    Fetching(u64),
    /// The backup run of this name saves the service's volumes.
    BackingUp(String),
    /// The candidate was written: as this revision of the stack, or else to the service.
    Installing(Option<u64>),
}
