//! Looks up the images of a deploy, in their registries or on the swarm's nodes.

use std::collections::BTreeSet;

use skep_access::{ImageOnNodes, NodeImageQuery};
use skep_control::stacks::kept_images;
use skep_image::{ImageError, LookedUp, RegistryAuth, Unpublished};
use skep_model::containers::reference::Reference;
use skep_store::View;

use super::Sharing;
use super::names::{Registry, offers, require_all};
use super::private::registry_auth;
use crate::member::Member;

impl Sharing {
    /// Follows the rules of [`Self::resolve`], but also succeeds for an image that must stay unpinned.
    pub(crate) async fn look_up(&self, name: &Reference, auth: Option<RegistryAuth>) -> Result<LookedUp, ImageError> {
        if self.is_own_build(name)
            && let Some(image) = self.among_nodes(name, Registry::Unknown).await?
        {
            return Ok(image);
        }
        match self.images.look_up(name, auth).await {
            Err(error) if self.awaits_registry(name, &error) => Err(ImageError::Unavailable(format!(
                "{error} (with `pull_policy: never`, a node's image of that name would be used)"
            ))),
            Err(error) => match self.registry_after(name, &error) {
                Some(registry) => self.among_nodes(name, registry).await?.ok_or(error),
                None => Err(error),
            },
            found => found,
        }
    }

    pub(crate) async fn find_on_nodes(&self, view: &View, query: &NodeImageQuery) -> Result<ImageOnNodes, ImageError> {
        let (Some(member), Ok(name)) = (self.member(), query.image.parse::<Reference>()) else {
            return Ok(ImageOnNodes::default());
        };
        let tag = Reference { digest: None, ..name.clone() };
        let named = images_on_nodes(&member, view, &tag).await?;
        let ids_of_name = BTreeSet::from_iter(named.iter().map(|image| image.id.to_string()));
        let built = named.iter().filter(|image| image.is_built).map(|image| image.id.to_string()).collect();
        let is_id = match &name.digest {
            Some(digest) if ids_of_name.contains(digest) => true,
            Some(digest) => {
                images_on_nodes(&member, view, &name).await?.iter().any(|image| image.id.as_str() == digest)
            }
            None => false,
        };
        let login = registry_auth(query.credentials.as_ref());
        let is_denied =
            query.asks_registry && ids_of_name.is_empty() && self.images.look_up(&name, login).await.is_err();
        Ok(ImageOnNodes { ids_of_name, built, is_id, is_denied })
    }

    /// Asks no registry.
    pub(crate) async fn look_up_on_nodes(&self, name: &Reference) -> Result<LookedUp, ImageError> {
        let found = match &name.digest {
            Some(id) => self.built(name, id).await?,
            None => self.among_nodes(name, Registry::LacksName).await?,
        };
        found.or_else(|| self.images.look_up_here(name)).ok_or_else(|| {
            let name = name.familiar();
            ImageError::NotFound(format!("no node has the image {name}: build, load or pull it on a manager"))
        })
    }

    async fn among_nodes(&self, name: &Reference, registry: Registry) -> Result<Option<LookedUp>, ImageError> {
        let Some((image, is_pinned)) = self.choose_among_nodes(name, registry).await? else { return Ok(None) };
        Ok(Some(LookedUp {
            digest: is_pinned.then(|| image.id.to_string()),
            volumes: image.volumes,
            database_variables: image.database_variables,
            architectures: Vec::from_iter(is_pinned.then_some(image.platform.architecture)),
        }))
    }

    /// The id must have this name on a node or in a kept revision. Otherwise an operator could pin the image of another
    /// stack.
    async fn built(&self, name: &Reference, id: &str) -> Result<Option<LookedUp>, ImageError> {
        let Some(member) = self.member() else { return Ok(None) };
        let Some(view) = member.manager().map(|manager| manager.view()) else { return Ok(None) };
        let is_kept = kept_images(&view).iter().any(|image| image.parse().as_ref() == Ok(name));
        let asked = Reference { digest: name.digest.clone().filter(|_| is_kept), ..name.clone() };
        // Most builds are made on this host, and a node that has just died would delay the answers.
        let image = match self.images.unpublished(&asked).filter(|image| image.id.as_str() == id) {
            Some(image) => image,
            None => {
                let offers = offers(&member, &view, &asked).await;
                let mut images = offers.iter().filter_map(|offer| offer.image.as_ref());
                match images.find(|image| image.id.as_str() == id) {
                    Some(image) => image.clone(),
                    None => return require_all(name, &offers).map(|()| None),
                }
            }
        };
        Ok(Some(LookedUp {
            digest: Some(id.to_owned()),
            volumes: image.volumes,
            database_variables: image.database_variables,
            architectures: vec![image.platform.architecture],
        }))
    }
}

async fn images_on_nodes(member: &Member, view: &View, name: &Reference) -> Result<Vec<Unpublished>, ImageError> {
    let offers = offers(member, view, name).await;
    require_all(name, &offers)?;
    Ok(offers.into_iter().filter_map(|offer| offer.image).collect())
}
