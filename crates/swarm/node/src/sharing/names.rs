//! A manager's knowledge of images: what a name means in the swarm, and which images services use.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use skep_cluster::message::Question;
use skep_control::sharing::{Trust, choose_image, trust};
use skep_image::{Distribution, Filters, ImageError, ImageId, ProgressSender, PullOptions, RegistryAuth, Unpublished};
use skep_model::NodeId;
use skep_model::node::NodeState;
use skep_model::reference::Reference;
use skep_store::View;

use super::Sharing;
use super::peer::{ANSWER_DEADLINE, Peer, ask_managers};
use crate::member::Member;

/// A node's answer to [`Question::Name`].
struct Claim {
    trust: Trust,
    /// The node's own, as uname has it.
    architecture: String,
    has_answered: bool,
    image: Option<Unpublished>,
}

async fn claims(member: &Member, view: &View, name: &Reference) -> Vec<Claim> {
    let question = &Question::Name(name.to_string());
    let claims = view.nodes().filter(|node| node.status.state != NodeState::Down).map(|node| async move {
        let answer = match Peer::all(member, |id| *id == node.id).pop() {
            Some(peer) => peer.ask::<Option<_>>(question, ANSWER_DEADLINE).await,
            None => None,
        };
        let architecture = node.description.architecture.clone();
        Claim { trust: trust(node), architecture, has_answered: answer.is_some(), image: answer.flatten() }
    });
    join_all(claims).await
}

fn choose<'a>(name: &Reference, claims: impl Iterator<Item = &'a Claim>) -> Option<Unpublished> {
    let fits = |image: &Unpublished| name.digest.iter().all(|digest| digest == image.id.as_str());
    choose_image(
        name,
        claims.filter_map(|claim| claim.image.clone().filter(fits).map(|it| (claim.trust, it.tagged, it))),
    )
}

/// Returns the ids of the images that a service has now, or would have after a rollback.
pub(super) fn in_use(view: &View, images: Vec<(String, Vec<String>)>) -> Vec<String> {
    let specs =
        view.services().flat_map(|service| std::iter::once(&service.spec).chain(service.previous_spec.as_deref()));
    let names = specs.flat_map(|spec| spec.task.container.image.parse::<Reference>());
    let used: BTreeSet<_> = names.map(|name| name.digest.clone().unwrap_or_else(|| name.familiar())).collect();
    images
        .into_iter()
        .filter(|(id, tags)| tags.iter().chain([id]).any(|name| used.contains(name)))
        .map(|(id, _)| id)
        .collect()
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
        // Nobody can push such a name, so the registry cannot have a newer build.
        let is_own = name.name().starts_with("docker.io/library/")
            && self.images.unpublished(name).is_some_and(|it| it.is_built);
        if is_own && let Some(image) = self.pin(name).await {
            return Ok(image.into());
        }
        match self.images.distribution_inspect(&name.to_string(), auth).await {
            // A registry that the user named keeps the last word: scripts ask it whether an image has been pushed.
            Err(error) if name.domain == "docker.io" || matches!(error, ImageError::Registry(_)) => {
                self.pin(name).await.map(Into::into).ok_or(error)
            }
            answer => answer,
        }
    }

    /// Returns the image to which services with this name are pinned.
    async fn pin(&self, name: &Reference) -> Option<Unpublished> {
        let member = self.member()?;
        let claims = claims(&member, &member.manager()?.view(), name).await;
        let image = choose(name, claims.iter())?;
        // In these cases each node uses its own image of that name, as in Docker. One that does not answer has an older
        // release or a closed port, and could not fetch the pinned one.
        let stays_local = claims.iter().any(|claim| !claim.has_answered)
            || claims
                .iter()
                .flat_map(|claim| &claim.image)
                .any(|it| it.platform.architecture != image.platform.architecture)
            || !image.is_built && name.digest.is_none() && claims.iter().all(|claim| claim.image.is_some());
        (!stays_local).then_some(image)
    }

    /// Finds an image for a node that has a task with it and could not pull it.
    pub(super) async fn provide(
        &self,
        member: &Member,
        node_id: &NodeId,
        name: &Reference,
        may_pull: bool,
    ) -> Option<ImageId> {
        let view = member.manager()?.view();
        let mut containers = view
            .tasks()
            .filter(|task| task.node_id.as_ref() == Some(node_id) && task.is_live())
            .map(|task| &task.spec.container);
        let auth = containers.find(|container| container.image.parse().as_ref() == Ok(name))?.pull_auth.clone();
        let architecture = &view.node(node_id)?.description.architecture;
        let claims = claims(member, &view, name).await;
        if may_pull && architecture == std::env::consts::ARCH {
            let auth = auth.and_then(|header| RegistryAuth::from_header(&String::from_utf8_lossy(&header.0)).ok()?);
            // A pull would take the name from this host's own image.
            if self.images.unpublished(name).is_none()
                && let Ok(id) = self
                    .images
                    .pull(&name.to_string(), PullOptions { auth, platform: None }, ProgressSender::silent())
                    .await
            {
                return Some(id);
            }
        }
        choose(name, claims.iter().filter(|claim| claim.architecture == *architecture)).map(|image| image.id)
    }

    /// Returns the images of this host that services need and no registry has.
    pub(crate) async fn images_of_services(&self) -> Vec<ImageId> {
        let Some(member) = self.member() else { return Vec::new() };
        let all = self.images.list(&Filters::new(), true).unwrap_or_default();
        let is_unpublished = |tag: &String| tag.parse().is_ok_and(|name| self.images.unpublished(&name).is_some());
        let names = all
            .iter()
            .map(|it| (it.id.to_string(), it.repo_tags.iter().filter(|tag| is_unpublished(tag)).cloned().collect()));
        used_by_services(&member, names.collect()).await.unwrap_or_else(|| {
            tracing::warn!("no manager answers on port 7946: images that no registry has are not pruned");
            let has_no_registry =
                all.into_iter().filter(|it| it.repo_digests.iter().all(|name| name.ends_with(it.id.as_str())));
            has_no_registry.map(|image| image.id).collect()
        })
    }
}
