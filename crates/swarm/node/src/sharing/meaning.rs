//! Finds out which image a name such as `app:latest` refers to now. The answer is needed for `docker run`, and for a
//! service whose image the user has not pinned to a digest.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use skep_access::{Meaning, NameQuery};
use skep_control::sharing::{Trust, pin_of_own_task, trust};
use skep_image::{Digest, ImageError, ImageId, RegistryAuth};
use skep_model::NodeId;
use skep_model::containers::reference::Reference;
use skep_os::locked;
use tokio::time::{Instant, timeout};

use super::Sharing;
use super::names::{Registry, choose, is_per_node, offers, require_all};
use super::private::registry_auth;
use crate::member::Member;

/// Time limit for a registry to name a tag's digest.
const REGISTRY_DEADLINE: Duration = Duration::from_secs(20);
/// The same for Docker Hub on a host that has never reached it. Its firewall may drop the packets.
const UNSEEN_HUB_DEADLINE: Duration = Duration::from_secs(3);
/// Time limit for a manager that asks the nodes and a registry.
pub(super) const LOOKUP_DEADLINE: Duration = Duration::from_secs(40);
/// Longest time between a client's look at an image and the write that uses it.
const PIN_REMEMBERED_FOR: Duration = Duration::from_mins(10);
const MAX_RECENT_PINS: usize = 1000;

/// The origins of the pins that clients have asked about. The docker CLI sends `app:latest@sha256:…` whether it or its
/// user added the digest; only its request for `/distribution` just before shows which.
#[derive(Default)]
pub(super) struct RecentPins(Mutex<BTreeMap<Reference, (Instant, Meaning)>>);

impl RecentPins {
    fn note(&self, pinned: Reference, origin: Meaning) {
        let mut pins = locked(&self.0);
        pins.retain(|_, (since, _)| since.elapsed() < PIN_REMEMBERED_FOR);
        if pins.len() >= MAX_RECENT_PINS {
            pins.pop_first();
        }
        pins.insert(pinned, (Instant::now(), origin));
    }

    /// A user's pin counts for one write, so that it does not fix other services that have the same image.
    fn take(&self, pinned: &Reference) -> Meaning {
        let mut pins = locked(&self.0);
        let recent = pins.get(pinned).filter(|(since, _)| since.elapsed() < PIN_REMEMBERED_FOR);
        let origin = recent.map_or(Meaning::Unknown, |(_, origin)| origin.clone());
        if origin != Meaning::PinOfTag {
            pins.remove(pinned);
        }
        origin
    }
}

impl Sharing {
    pub(super) fn note_pin_of_tag(&self, name: &Reference, id: &ImageId) {
        let tag = name.tag_or_latest().map(str::to_owned);
        self.recent_pins.note(Reference { tag, digest: Some(id.to_string()), ..name.clone() }, Meaning::PinOfTag);
    }

    pub(crate) fn note_users_pin(&self, name: &Reference) {
        self.recent_pins.note(name.clone(), Meaning::PinOfUser);
    }

    /// Follows the rules of [`Self::resolve`], but costs a registry only a HEAD request.
    pub(crate) async fn meaning(&self, query: &NameQuery) -> Meaning {
        let Ok(name) = query.image.parse::<Reference>() else { return Meaning::Unknown };
        if name.digest.is_some() {
            return self.recent_pins.take(&name);
        }
        if let Some(id) = self.images.by_short_id(&query.image).filter(|_| query.may_be_short_id) {
            return Meaning::Digest(id.to_string());
        }
        let mut answer = self.ask_registry(&name, registry_auth(query.credentials.as_ref())).await;
        if answer == Err(Registry::LacksName) && query.stored_login.is_some() && query.stored_login != query.credentials
        {
            answer = self.ask_registry(&name, registry_auth(query.stored_login.as_ref())).await;
        }
        let registry = match answer {
            Ok(digest) => return digest.map_or(Meaning::PerNode, |digest| Meaning::Digest(digest.to_string())),
            Err(registry) => registry,
        };
        let Some(member) = self.member() else { return Meaning::Unknown };
        let Some(view) = member.manager().map(|manager| manager.view()) else { return Meaning::Unknown };
        let offers = offers(&member, &view, &name).await;
        match choose(&name, offers.iter(), registry) {
            _ if require_all(&name, &offers).is_err() => Meaning::Unknown,
            Some(image) if is_per_node(&name, &image, &offers) => Meaning::PerNode,
            Some(image) if query.is_pinned || offers.iter().all(|offer| offer.silence.is_none()) => {
                Meaning::Digest(image.id.to_string())
            }
            Some(_) | None => Meaning::Unknown,
        }
    }

    /// Returns the time that a user waits for a registry, before a service is written without its answer.
    pub(crate) fn registry_deadline(&self, name: &Reference) -> Duration {
        let may_be_blocked = name.domain == "docker.io" && self.images.is_without_hub() && !self.is_own_build(name);
        if may_be_blocked { UNSEEN_HUB_DEADLINE } else { REGISTRY_DEADLINE }
    }

    /// Returns the registry's digest, or `None` for the built-in image. After an error the nodes decide.
    async fn ask_registry(&self, name: &Reference, auth: Option<RegistryAuth>) -> Result<Option<Digest>, Registry> {
        if self.is_own_build(name) {
            return Err(Registry::Unknown);
        }
        let answer = timeout(self.registry_deadline(name), self.images.digest_in_registry(name, auth)).await;
        let answer = answer.unwrap_or_else(|_| Err(ImageError::Unavailable("the registry does not answer".into())));
        answer.map_err(|error| match self.awaits_registry(name, &error) {
            true => Registry::Awaited,
            false => Registry::after(&error, self.images.is_without_hub()),
        })
    }

    /// Returns the image that a node gets for `docker run NAME`; `None` leaves the name to its registry. A worker
    /// without an admin's trust learns only the images of its own tasks.
    pub(super) async fn image_to_run(&self, member: &Member, node_id: &NodeId, name: &Reference) -> Option<Digest> {
        let view = member.manager()?.view();
        let node = view.node(node_id)?;
        if trust(node) != Trust::Everything && node.manager.is_none() {
            return match pin_of_own_task(&view, node_id, name) {
                Some(pin) => pin.parse().ok(),
                None => self.provide(member, node_id, name, false).await,
            };
        }
        let offers = offers(member, &view, name).await;
        let suitable = || offers.iter().filter(|offer| offer.architecture == node.description.architecture);
        // No node has most names, and those cost the registry nothing.
        choose(name, suitable(), Registry::LacksName)?;
        let registry = self.ask_registry(name, None).await.err()?;
        choose(name, suitable(), registry).map(|image| image.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_tags_pin_counts_for_a_while_and_a_users_for_one_write() {
        let pins = RecentPins::default();
        let name: Reference = format!("app:latest@{}", Digest::of(b"app")).parse().unwrap();
        pins.note(name.clone(), Meaning::PinOfUser);
        assert_eq!([pins.take(&name), pins.take(&name)], [Meaning::PinOfUser, Meaning::Unknown]);
        pins.note(name.clone(), Meaning::PinOfTag);
        assert_eq!([pins.take(&name), pins.take(&name)], [Meaning::PinOfTag, Meaning::PinOfTag]);
        tokio::time::advance(PIN_REMEMBERED_FOR).await;
        assert_eq!(pins.take(&name), Meaning::Unknown);
    }
}
