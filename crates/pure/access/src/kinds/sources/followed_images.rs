//! Pins a service's image to a digest, so that all its tasks run the same build. The pin is updated in the cases in
//! which Docker would run a newer build (ADR 0019).
//!
//! - A tag without a digest gets a pin that the API does not show. The tag is resolved again at each service update
//!   that replaces the tasks anyway.
//! - If the docker CLI has resolved the tag to an image id, the tag is resolved again only by an update with `--force`.
//! - All other digests stay as they are, and so do the pins that `skep deploy` has set.

use std::collections::BTreeMap;

use skep_model::STACK_LABEL;
use skep_model::admin::access::Role;
use skep_model::containers::reference::Reference;
use skep_model::deploys::stack::Stack;
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::TaskSpec;
use skep_model::worker::images::is_bare_id;

use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, Meaning, NameQuery};
use crate::request::Request;

/// Pins the images of `spec`, which replaces `present`. Returns warnings.
pub(in crate::kinds) fn pin(
    request: &Request<'_>,
    spec: &mut ServiceSpec,
    present: Option<&ServiceSpec>,
    is_forced: bool,
) -> Result<Vec<String>> {
    spec.followed_images.clear();
    // The record of pins needs state format 2.
    if !request.view.is_converted() {
        return Ok(Vec::new());
    }
    let is_deployed = spec.labels.get(STACK_LABEL).is_some_and(|stack| request.view.get::<Stack>(stack).is_some());
    let makes_new_tasks =
        present.is_none_or(|present| spec.mode.is_job() || !is_same_template(&spec.task, &present.task_as_sent()));
    let earlier = present.map(images_by_place).unwrap_or_default();
    let credentials = spec.task.container.pull_auth.clone();
    let stored_login = super::registries::login_for(request.view, spec, &spec.task.container);
    let own_registry = spec.task.container.image.parse::<Reference>().ok().map(|name| name.domain);
    let mut lacking = Vec::new();
    let mut warnings = Vec::new();
    for (place, image) in spec.task.container.named_images_mut() {
        let Some(name) = image.parse::<Reference>().ok().filter(|_| !is_bare_id(image)) else { continue };
        let mut sent = image.clone();
        let was_followed = present.is_some_and(|present| present.followed_images.get(place) == Some(&sent));
        let stored = earlier.get(place);
        let mut ask = |image: &str| {
            let known = request.facts.meanings.get(image);
            lacking.extend(known.is_none().then(|| NameQuery {
                image: image.to_owned(),
                credentials: credentials.clone().filter(|_| own_registry.as_ref() == Some(&name.domain)),
                stored_login: stored_login.clone().filter(|_| own_registry.as_ref() == Some(&name.domain)),
                is_pinned: was_followed,
                may_be_short_id: request.caller.role == Role::Admin,
            }));
            known
        };
        let shows_pin = name.digest.is_some();
        let mut is_followed = was_followed;
        if shows_pin && name.tag.is_some() && !is_deployed {
            match ask(&sent) {
                Some(Meaning::PinOfUser) => is_followed = false,
                // Somebody else's look at the tag must not loosen a pin that the service has.
                Some(Meaning::PinOfTag) => is_followed |= stored != Some(&sent),
                Some(_) | None => {}
            }
        }
        if let Some(stored) = stored.filter(|_| was_followed) {
            image.clone_from(stored);
        }
        let may_move = if shows_pin { is_followed && was_followed && is_forced } else { makes_new_tasks };
        if may_move && !is_deployed {
            let tag = sent.split('@').next().unwrap_or_default().to_owned();
            match ask(&tag) {
                Some(Meaning::Digest(digest)) => {
                    let tag = Some(name.tag_or_latest().unwrap_or("latest").to_owned());
                    *image = Reference { tag, digest: Some(digest.clone()), ..name }.familiar();
                    is_followed = true;
                    if shows_pin {
                        sent.clone_from(image);
                    }
                }
                Some(Meaning::PerNode) => {
                    *image = tag;
                    is_followed = false;
                }
                Some(_) if was_followed => warnings.push(format!(
                    "neither a registry nor a node named an image for {tag}, so the service keeps {image}"
                )),
                Some(_) | None => {}
            }
        }
        if is_followed {
            spec.followed_images.insert(place.to_owned(), sent);
        }
    }
    if lacking.is_empty() { Ok(warnings) } else { Err(Denied::Lacks(FactRequest::FindMeanings(lacking))) }
}

fn images_by_place(spec: &ServiceSpec) -> BTreeMap<String, String> {
    let mut container = spec.task.container.clone();
    container.named_images_mut().map(|(place, image)| (place.to_owned(), std::mem::take(image))).collect()
}

/// New credentials replace no task, and new constraints only those that break them.
fn is_same_template(new: &TaskSpec, old: &TaskSpec) -> bool {
    let mut new = new.clone();
    new.container.pull_auth.clone_from(&old.container.pull_auth);
    new.placement.clone_from(&old.placement);
    new == *old
}
