//! A manager's queries about images: which image a name refers to in the swarm, and which images services use.

use std::collections::BTreeMap;
use std::collections::BTreeSet;

use futures_util::future::join_all;
use skep_cluster::message::Question;
use skep_control::large_swarm::offering_nodes;
use skep_control::logins::Logins;
use skep_control::sharing::{Trust, choose_image, trust};
use skep_control::stacks::{ImageOrders, kept_images};
use skep_control::volumes::awaits_image;
use skep_image::{Distribution, Filters, ImageError, ImageId, RegistryAuth, Unpublished};
use skep_model::NodeId;
use skep_model::containers::reference::Reference;
use skep_model::worker::images::{ImageOrder, pin_of};
use skep_store::View;

use super::Sharing;
use super::peer::{ANSWER_DEADLINE, NoAnswer, Peer, ask_managers};
use super::private::{find_copy, readable};
use crate::member::Member;

/// A node's answer to [`Question::Name`].
pub(super) struct Offer {
    trust: Trust,
    /// The node's own, as uname has it.
    pub(super) architecture: String,
    pub(super) hostname: String,
    /// `None` if it has answered.
    pub(super) silence: Option<NoAnswer>,
    pub(super) image: Option<Unpublished>,
}

pub(super) async fn offers(member: &Member, view: &View, name: &Reference) -> Vec<Offer> {
    let question = &Question::Name(name.to_string());
    let asked = BTreeMap::from_iter(offering_nodes(view).map(|node| (&node.id, node)));
    let peers = &Peer::all(member, |id| asked.contains_key(id));
    let offers = asked.into_values().map(|node| async move {
        let answer = match peers.iter().find(|peer| peer.id == node.id) {
            Some(peer) => peer.ask::<Option<_>>(question, ANSWER_DEADLINE).await,
            None => Err(NoAnswer::Absent),
        };
        let hostname = node.description.hostname.clone();
        let architecture = node.description.architecture.clone();
        Offer {
            trust: trust(node),
            architecture,
            hostname,
            silence: answer.as_ref().err().copied(),
            image: answer.ok().flatten(),
        }
    });
    join_all(offers).await
}

/// Returns the id of the image that a service's name for it means, if a node has it and no registry is known to.
pub(crate) async fn only_on_nodes(
    member: &Member,
    view: &View,
    name: &Reference,
) -> Result<Option<ImageId>, ImageError> {
    let offers = offers(member, view, name).await;
    match choose(name, offers.iter(), Registry::LacksName) {
        Some(image) => Ok(Some(image.id)),
        None => require_all(name, &offers).map(|()| None),
    }
}

/// Fails if a node was too slow. It may have the image, or a newer one, so the other answers decide nothing.
pub(super) fn require_all(name: &Reference, offers: &[Offer]) -> Result<(), ImageError> {
    let Some(slow) = offers.iter().find(|offer| offer.silence == Some(NoAnswer::Slow)) else { return Ok(()) };
    let (host, name) = (&slow.hostname, name.familiar());
    Err(ImageError::Unavailable(format!("{host} is too busy to say whether it has the image {name}")))
}

/// The registry's part in the choice of an image.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Registry {
    /// It has answered that it has no such image for this caller, or the swarm does without Docker Hub.
    LacksName,
    /// It may have the image: it was not asked, was not reached, or failed.
    Unknown,
    /// No node's image counts: see [`Sharing::awaits_registry`].
    Awaited,
}

impl Registry {
    pub(super) fn after(error: &ImageError, is_without_hub: bool) -> Self {
        match error {
            ImageError::NotFound(_) | ImageError::Unauthorized(_) => Self::LacksName,
            // Such a swarm gets no public image anyway.
            _ if is_without_hub => Self::LacksName,
            _ => Self::Unknown,
        }
    }
}

/// An ordinary worker's offer counts only if the registry lacks the name, or if a digest proves the content. Otherwise
/// the worker could replace a public image on all nodes whenever Docker Hub fails.
pub(super) fn choose<'a>(
    name: &Reference,
    offers: impl Iterator<Item = &'a Offer>,
    registry: Registry,
) -> Option<Unpublished> {
    if registry == Registry::Awaited {
        return None;
    }
    let needs_trust = registry == Registry::Unknown && name.digest.is_none();
    let credible = offers.filter(|offer| !needs_trust || offer.trust == Trust::Everything);
    let images = credible.filter_map(|offer| Some((offer.trust, offer.image.clone()?)));
    let fitting = images.filter(|(_, image)| name.digest.iter().all(|digest| digest == image.id.as_str()));
    choose_image(name, fitting.map(|(trust, image)| (trust, image.tagged, image)))
}

/// Whether each node uses its own image of that name, as in Docker: they are for different architectures, or every
/// node has loaded one.
pub(super) fn is_per_node(name: &Reference, chosen: &Unpublished, offers: &[Offer]) -> bool {
    let mut images = offers.iter().flat_map(|offer| &offer.image);
    images.any(|image| image.platform.architecture != chosen.platform.architecture)
        || !chosen.is_built && name.digest.is_none() && offers.iter().all(|offer| offer.image.is_some())
}

/// Logs the reason if only the registry's silence keeps a worker's image from being used.
fn warn_of_ignored(name: &Reference, offers: &[Offer]) {
    if choose(name, offers.iter(), Registry::LacksName).is_some() {
        tracing::warn!(
            image = name.familiar(),
            "ignoring a worker's image, because Docker Hub may have one of that name and does not answer; to trust the \
             worker, run `docker node update --label-add skep.builder=true NODE`"
        );
    }
}

/// Returns the ids of the images that a service has now or would have after a rollback, or that a kept revision names.
/// A name of the form `NAME@DIGEST` counts for revisions only.
pub(super) fn in_use(view: &View, images: Vec<(String, Vec<String>)>) -> Vec<String> {
    let specs =
        view.services().flat_map(|service| std::iter::once(&service.spec).chain(service.previous_spec.as_deref()));
    let key = |image: &str| match pin_of(image) {
        Some(digest) => Some(digest.to_owned()),
        None => image.parse::<Reference>().ok().map(|name| name.digest.clone().unwrap_or_else(|| name.familiar())),
    };
    let of_services: BTreeSet<_> = specs.flat_map(|spec| spec.task.images()).filter_map(key).collect();
    let of_revisions: BTreeSet<_> = kept_images(view).into_iter().filter_map(key).collect();
    let is_used = |name: &String| of_services.contains(name) || of_revisions.contains(pin_of(name).unwrap_or(name));
    images.into_iter().filter(|(id, names)| names.iter().chain([id]).any(is_used)).map(|(id, _)| id).collect()
}

/// Same as [`in_use`], on any member. Returns `None` if no manager answers.
pub(crate) async fn used_by_services(member: &Member, images: Vec<(String, Vec<String>)>) -> Option<Vec<ImageId>> {
    match member.manager() {
        Some(manager) => Some(in_use(&manager.view(), images).iter().flat_map(|id| id.parse()).collect()),
        None => ask_managers(member, &Question::InUse(images), ANSWER_DEADLINE).await,
    }
}

impl Sharing {
    /// Resolves the image of a service: at its registry, or else among the nodes.
    pub(crate) async fn resolve(
        &self,
        name: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Distribution, ImageError> {
        if self.is_own_build(name)
            && let Some(image) = self.pin(name, Registry::Unknown).await?
        {
            return Ok(image.into());
        }
        match self.images.distribution_inspect(&name.to_string(), auth).await {
            Err(error) => match self.registry_after(name, &error) {
                Some(registry) => self.pin(name, registry).await?.map(Into::into).ok_or(error),
                None => Err(error),
            },
            answer => answer,
        }
    }

    /// Whether this host has built an image with a name that nobody can push. The registry cannot have a newer build.
    pub(super) fn is_own_build(&self, name: &Reference) -> bool {
        name.name().starts_with("docker.io/library/")
            && self.images.unpublished(name).is_some_and(|image| image.is_built)
    }

    /// Returns `None` if the nodes must not be asked after this error. A registry that the user named keeps the last
    /// word, because scripts ask it whether an image has been pushed.
    pub(super) fn registry_after(&self, name: &Reference, error: &ImageError) -> Option<Registry> {
        let may_ask_nodes = name.domain == "docker.io" || error.is_without_verdict();
        (may_ask_nodes && !self.awaits_registry(name, error))
            .then(|| Registry::after(error, self.images.is_without_hub()))
    }

    /// Whether a tag's registry is only away for now. A node's image of that name may be an old one, and must not
    /// replace the registry's. A registry that has never answered may be out of this swarm's reach for good.
    pub(super) fn awaits_registry(&self, name: &Reference, error: &ImageError) -> bool {
        // Most local names are Docker Hub's, and they must work on a laptop that has gone offline.
        let is_outage = if name.domain == "docker.io" { error.is_temporary() } else { error.may_pass() };
        is_outage && name.digest.is_none() && self.images.has_reached(&name.domain)
    }

    /// Returns the image to which services with this name are pinned.
    async fn pin(&self, name: &Reference, registry: Registry) -> Result<Option<Unpublished>, ImageError> {
        let Some((image, is_pinned)) = self.choose_among_nodes(name, registry).await? else { return Ok(None) };
        if is_pinned && name.digest.is_none() {
            self.note_pin_of_tag(name, &image.id);
        }
        Ok(is_pinned.then_some(image))
    }

    /// Returns the image that a name means among the nodes, and whether services are pinned to it.
    pub(super) async fn choose_among_nodes(
        &self,
        name: &Reference,
        registry: Registry,
    ) -> Result<Option<(Unpublished, bool)>, ImageError> {
        let Some((member, manager)) = self.member().and_then(|member| Some((member.clone(), member.manager()?))) else {
            return Ok(None);
        };
        let offers = offers(&member, &manager.view(), name).await;
        require_all(name, &offers)?;
        let Some(image) = choose(name, offers.iter(), registry) else {
            warn_of_ignored(name, &offers);
            return Ok(None);
        };
        // A node that does not answer has an older release or a closed port, and could not fetch the pinned image.
        let stays_local = offers.iter().any(|offer| offer.silence.is_some()) || is_per_node(name, &image, &offers);
        Ok(Some((image, !stays_local)))
    }

    /// Finds an image for a node that could not pull it, and has a task with it, gets the volume of such a task, or
    /// is ordered to fetch it.
    pub(super) async fn provide(
        &self,
        member: &Member,
        node_id: &NodeId,
        name: &Reference,
        may_pull: bool,
    ) -> Option<ImageId> {
        let view = member.manager()?.view();
        let mut containers =
            view.tasks_of_node(node_id).filter(|task| task.is_live()).flat_map(|task| task.spec.containers());
        let has_name = |image: &str| image.parse().as_ref() == Ok(name);
        let is_awaited = || {
            let mut images = view.services().flat_map(|service| service.spec.task.images());
            images.any(|image| has_name(image) && awaits_image(&view, node_id, image))
        };
        let orders = ImageOrders::of(&view);
        let order = orders.of_node(node_id).iter().find(|(image, _)| has_name(image));
        let auth = match (containers.find(|container| container.images().any(has_name)), order) {
            (_, Some((_, ImageOrder::Fetch { auth, .. }))) => auth.clone(),
            (Some(container), _) => {
                let is_same_registry = container.image.parse::<Reference>().is_ok_and(|own| own.domain == name.domain);
                container.pull_auth.clone().filter(|_| is_same_registry)
            }
            (None, _) if is_awaited() => None,
            (None, _) => return None,
        };
        let architecture = &view.node(node_id)?.description.architecture;
        let offers = offers(member, &view, name).await;
        let mut logins = Logins::of_node(&view, node_id, name).unwrap_or_default();
        // A node of an older release has tried only its task's login.
        let has_other_login = logins.auths.iter().any(|login| Some(login) != auth.as_ref());
        auth.iter().for_each(|auth| logins.add(auth));
        let logins = readable(&logins);
        if architecture == skep_os::machine::architecture() {
            // Without a login the service has no claim to a private image, and a public one has been asked for.
            if !logins.is_empty()
                && let Some((id, _)) = find_copy(member, |id| id != node_id, name, None).await
            {
                return Some(id);
            }
            let is_worth_a_pull = may_pull || (has_other_login && *node_id != member.node_id());
            // A pull would take the name from this host's own image.
            if is_worth_a_pull
                && self.images.unpublished(name).is_none()
                && let Ok(id) = self.images.pull_with_any(&name.to_string(), &logins).await
            {
                return Some(id);
            }
        }
        // Any node can keep the second copy of a build. Its service's platforms say where it runs.
        let is_build = |name: &Reference| name.digest.is_some() && skep_access::stack_of(name).is_some();
        let suitable = || offers.iter().filter(|offer| is_build(name) || offer.architecture == *architecture);
        if let Some(image) = choose(name, suitable(), Registry::Unknown) {
            return Some(image.id);
        }
        let of_worker = choose(name, suitable(), Registry::LacksName)?;
        match self.images.distribution_inspect(&name.to_string(), logins.into_iter().next()).await {
            Err(error) if Registry::after(&error, self.images.is_without_hub()) == Registry::LacksName => {
                return Some(of_worker.id);
            }
            Err(_) => warn_of_ignored(name, &offers),
            Ok(_) => {}
        }
        None
    }

    /// Returns the images of this host that kept revisions name, or that services need and no registry has.
    pub(crate) async fn images_of_services(&self) -> Result<Vec<ImageId>, ImageError> {
        let Some(member) = self.member() else { return Ok(Vec::new()) };
        let all = self.images.list(&Filters::new(), true)?;
        let is_unpublished = |tag: &String| tag.parse().is_ok_and(|name| self.images.unpublished(&name).is_some());
        let names = all.iter().map(|image| {
            let tags = image.repo_tags.iter().filter(|tag| is_unpublished(tag));
            (image.id.to_string(), tags.chain(&image.repo_digests).cloned().collect())
        });
        Ok(used_by_services(&member, names.collect()).await.unwrap_or_else(|| {
            tracing::warn!("no manager answers on port 7946: images that no registry has are not pruned");
            let has_no_registry =
                all.into_iter().filter(|it| it.repo_digests.iter().all(|name| name.ends_with(it.id.as_str())));
            has_no_registry.map(|image| image.id).collect()
        }))
    }
}

#[cfg(test)]
mod tests {
    use skep_image::Digest;

    use super::*;

    #[test]
    fn a_worker_names_an_image_only_if_the_registry_says_that_it_lacks_it() {
        let id = Digest::of(b"image");
        let is_chosen = |name: &str, trust, error: ImageError| {
            let image = Unpublished {
                id: id.clone(),
                platform: Default::default(),
                tagged: Default::default(),
                is_built: true,
                volumes: Vec::new(),
                database_variables: Vec::new(),
            };
            let offer = Offer {
                trust,
                architecture: String::new(),
                hostname: String::new(),
                silence: None,
                image: Some(image),
            };
            choose(&name.parse().unwrap(), [offer].iter(), Registry::after(&error, false)).is_some()
        };
        let rate_limit = || ImageError::Registry("toomanyrequests".into());
        assert!(is_chosen("app", Trust::PlainNames, ImageError::NotFound("manifest unknown".into())));
        assert!(is_chosen("app", Trust::PlainNames, ImageError::Unauthorized("denied".into())));
        assert!(!is_chosen("nginx", Trust::PlainNames, rate_limit()));
        assert!(is_chosen("nginx", Trust::Everything, rate_limit()));
        assert!(is_chosen(&format!("nginx@{id}"), Trust::PlainNames, rate_limit()));
    }
}
