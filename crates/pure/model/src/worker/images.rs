//! The messages in which the leader tells a host to fetch a stack's images, and in which the host reports the images
//! that it has (ADR 0033).
//!
//! Both kinds of messages describe a state and not an event, so they may be sent any number of times.
//!
//! The messages name an image in the same way as a container's spec does. A deploy can also pack files of the Compose
//! project into an image, and such an image is named by its id.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::containers::secret::SecretBytes;

/// Limit of a failure's text in a report.
const MAX_REASON_BYTES: usize = 500;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageOrder {
    /// Report the image while it is here.
    Watch,
    /// Get the image, and try again until that works.
    Fetch {
        /// Rises with each deploy, so that a deploy does not take an earlier one's failure for its own.
        attempt: u64,
        /// The base64 `X-Registry-Auth` of a service that this host is likely to run.
        auth: Option<SecretBytes>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImageState {
    /// The host has the image, by a tag or by a registry's digest.
    Present,
    /// The host has the image, and its name pins it by its id. So only nodes can supply it.
    Unpublished,
    Failed {
        attempt: u64,
        reason: String,
    },
}

impl ImageState {
    /// The state of an image that the host has, where `name` leads to the image `id`.
    pub fn found(name: &str, id: &str) -> Self {
        if pin_of(name) == Some(id) { Self::Unpublished } else { Self::Present }
    }

    pub fn failed(attempt: u64, reason: &str) -> Self {
        Self::Failed { attempt, reason: reason[..reason.floor_char_boundary(MAX_REASON_BYTES)].to_owned() }
    }

    pub fn is_held(&self) -> bool {
        matches!(self, Self::Present | Self::Unpublished)
    }
}

/// A host's report. The resource has the node's id as its name, and exists only while it has an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostImages {
    /// The ordered images by name, without those that are absent or on their way.
    pub images: BTreeMap<String, ImageState>,
}

impl HostImages {
    /// Makes the report for these orders.
    pub fn of(orders: &BTreeMap<String, ImageOrder>, state_of: impl Fn(&str) -> Option<ImageState>) -> Self {
        Self { images: orders.keys().filter_map(|name| Some((name.clone(), state_of(name)?))).collect() }
    }
}

/// Returns the digest or id that an image's name ends with.
pub fn pin_of(name: &str) -> Option<&str> {
    name.rsplit('@').next().filter(|last| last.starts_with("sha256:"))
}

/// Whether the name is an id alone, which no registry can look up.
pub fn is_bare_id(name: &str) -> bool {
    pin_of(name) == Some(name)
}

/// A node that builds a stack's images for its architecture.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct BuildHost {
    pub architecture: String,
    /// Its id; null for the manager that answers.
    pub node: Option<String>,
    pub hostname: String,
    /// The names of the request whose services may run on that architecture.
    pub services: BTreeSet<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_unpublished_if_its_name_pins_its_id() {
        let states =
            ["app@sha256:1", "sha256:1", "app@sha256:2", "app"].map(|name| ImageState::found(name, "sha256:1"));
        assert_eq!(
            states,
            [ImageState::Unpublished, ImageState::Unpublished, ImageState::Present, ImageState::Present]
        );
    }
}
