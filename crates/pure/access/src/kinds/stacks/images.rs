//! Pins the images of each service in a deploy to their digests. A tag keeps its digest until the Compose file names
//! another tag, or until the user asks for a newer image.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::containers::reference::{Reference, is_digest};
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::chores::PulledTags;
use skep_model::services::extras::volumes;

use skep_model::data::volume::database::{self, Database};
use skep_model::deploys::stack::StackService;
use skep_model::deploys::stack::request::{Built, Pull, ServiceRequest};
use skep_model::nodes::node::normal_architecture;
use skep_model::services::task::{ContainerSpec, Platform, TaskSpec};
use skep_store::View;

use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, Facts, ImageQuery, MissingImage};
use crate::intent::Deployment;

pub(super) struct Pin {
    pub(super) declared: String,
    pub(super) image: String,
    /// Paths of the image's `VOLUME`s.
    pub(super) volumes: Vec<String>,
    pub(super) credentials: Option<SecretBytes>,
}

pub(super) struct Pins<'a> {
    deployment: &'a Deployment,
    view: &'a View,
    facts: &'a Facts,
    /// The lookups that the facts lack, with their credentials.
    lacking: BTreeMap<ImageQuery, Option<SecretBytes>>,
}

/// Returns the container's credentials only if `image` is in the same repository.
pub(super) fn credentials_for(image: &Reference, container: &ContainerSpec) -> Option<SecretBytes> {
    let credentials = container.pull_auth.as_ref()?;
    container.image.parse::<Reference>().is_ok_and(|own| own.name() == image.name()).then(|| credentials.clone())
}

/// Returns a further sentence for the error about a missing image, if nodes are down.
fn unasked_nodes(view: &View) -> String {
    const MAX_NAMED: usize = 5;
    let down = view.nodes().filter(|node| view.is_down(&node.id)).take(MAX_NAMED);
    let names = Vec::from_iter(down.map(|node| node.description.hostname.as_str())).join(", ");
    if names.is_empty() { names } else { format!(". A node that is down may have it: {names}") }
}

pub(super) fn not_found(view: &View, query: &ImageQuery, missing: &MissingImage) -> Denied {
    match missing {
        MissingImage::Unavailable(reason) => Denied::Internal(format!(
            "cannot look up the image {} now: {reason}. Nothing was changed; try again later",
            query.image.familiar()
        )),
        MissingImage::WithoutRegistry(reason) => Denied::MissingImage(format!(
            "cannot find the image {} on the nodes, and cannot ask its registry: {reason}. Check its name, and \
             that this manager reaches the registry{}",
            query.image.familiar(),
            unasked_nodes(view)
        )),
        MissingImage::NotFound(reason) => Denied::MissingImage(format!(
            "cannot find the image {}: {reason}. Check its name; a private one needs `skep registry login` or \
             --with-registry-auth{}",
            query.image.familiar(),
            unasked_nodes(view)
        )),
    }
}

impl<'a> Pins<'a> {
    pub(super) fn new(deployment: &'a Deployment, view: &'a View, facts: &'a Facts) -> Self {
        Self { deployment, view, facts, lacking: BTreeMap::new() }
    }

    /// `earlier` has the service's entries whose pins may be kept, the best first. While a lookup is lacking, the
    /// result is good only to check the caller's rights.
    pub(super) fn pin(&mut self, requested: &ServiceRequest, earlier: &[&StackService]) -> Result<Pin> {
        let named = &requested.spec.task.container.image;
        let invalid = |reason: &dyn std::fmt::Display| Denied::BadRequest(format!("the image {named:?}: {reason}"));
        let mut image: Reference = named.parse().map_err(|error| invalid(&error))?;
        let sent = self.deployment.credentials.get(&image.domain).cloned();
        // Inherited credentials would also open the images that the service mounts.
        let may_inherit = requested.spec.task.container.named_images().count() == 1;
        let inherited = earlier
            .iter()
            .filter(|_| may_inherit)
            .find_map(|entry| credentials_for(&image, &entry.spec.task.container));
        let credentials =
            sent.or_else(|| self.view.registry_login(&self.deployment.requested.name, &image)).or(inherited);
        let kept = |entry: &StackService| Pin {
            declared: entry.declared_image.clone(),
            image: entry.spec.task.container.image.clone(),
            volumes: volumes::of_image(&entry.spec),
            credentials: credentials.clone(),
        };
        let unpinned = |name: String| Pin {
            declared: name.clone(),
            image: name,
            volumes: Vec::new(),
            credentials: credentials.clone(),
        };
        match &requested.built {
            Some(Built::Image(ids)) if ids.split(',').all(is_digest) => {
                image.digest = ids.split(',').next().map(str::to_owned)
            }
            Some(Built::Image(id)) => return Err(invalid(&format_args!("{id:?} is not the id of an image"))),
            Some(Built::Pending) if self.facts.is_plan => {
                let was_built = |entry: &&&StackService| entry.declared_image.starts_with(&image.familiar());
                return Ok(earlier
                    .iter()
                    .find(was_built)
                    .map_or_else(|| unpinned(image.familiar()), |entry| kept(entry)));
            }
            Some(Built::Pending) => return Err(invalid(&"it has not been built")),
            None => {}
        }
        let declared = image.familiar();
        let is_same = |entry: &&&StackService| {
            entry.declared_image == declared || (image.digest.is_some() && entry.spec.task.container.image == declared)
        };
        let last = earlier.iter().find(is_same).map(|entry| Pin { declared: declared.clone(), ..kept(entry) });
        let last = match last {
            Some(last) if !self.may_have_moved(requested, &image) => {
                let is_known = earlier.iter().any(|entry| Database::of(&entry.spec.task.container).is_some());
                return Ok(self.with_volumes(requested, last, is_known));
            }
            last => last,
        };
        let query = ImageQuery { image, is_on_nodes: requested.pull == Pull::Never || requested.built.is_some() };
        Ok(match self.look_up(query, credentials.as_ref())? {
            Some((image, volumes)) => Pin { declared, image, volumes, credentials },
            None => last.unwrap_or_else(|| unpinned(declared)),
        })
    }

    /// A pin that comes from `docker stack deploy` lacks the image's `VOLUME`s. A database must not do without them.
    /// An image that writes to a database's folder is also looked up, until it `is_known` as that server.
    fn with_volumes(&mut self, requested: &ServiceRequest, pin: Pin, is_known: bool) -> Pin {
        let container = &requested.spec.task.container;
        let may_be_server = !is_known && Database::of(container).is_none() && Database::guessed(container).is_some();
        let is_needed = may_be_server || (pin.volumes.is_empty() && database::unkept_folder(container).is_some());
        let Some(image) = pin.image.parse().ok().filter(|_| is_needed) else { return pin };
        let query = ImageQuery { image, is_on_nodes: requested.pull == Pull::Never || requested.built.is_some() };
        // The task runs already, so a registry that does not answer is no reason to refuse the deploy.
        let found = self.look_up(query, pin.credentials.as_ref()).ok().flatten();
        Pin { volumes: found.map_or(pin.volumes, |(_, volumes)| volumes), ..pin }
    }

    /// Pins the images that a container mounts, by the same rules. Call it once the container has its own pin.
    pub(super) fn pin_mounts(
        &mut self,
        requested: &ServiceRequest,
        earlier: &[&StackService],
        container: &mut ContainerSpec,
    ) -> Result<()> {
        let sources = Vec::from_iter(container.named_images().skip(1));
        let mut pinned = Vec::new();
        for source in sources {
            let image: Reference =
                source.parse().map_err(|error| Denied::BadRequest(format!("the image {source:?}: {error}")))?;
            let is_same = |pin: Reference| {
                let has_digest = image.digest.is_none() || pin.digest == image.digest;
                pin.name() == image.name() && pin.tag_or_latest() == image.tag_or_latest() && has_digest
            };
            let mut mounted = earlier.iter().flat_map(|entry| entry.spec.task.container.named_images().skip(1));
            let last = mounted.find(|pin| pin.parse().is_ok_and(is_same));
            let found = if last.is_none() || self.may_have_moved(requested, &image) {
                let query = ImageQuery { image, is_on_nodes: requested.pull == Pull::Never };
                self.look_up(query, container.credentials_for(source))?
            } else {
                None
            };
            pinned.push(found.map_or_else(|| last.unwrap_or(source).to_owned(), |(image, _)| image));
        }
        container.named_images_mut().skip(1).zip(pinned).for_each(|((_, source), pin)| *source = pin);
        Ok(())
    }

    /// Keeps the tasks on nodes that can run their image. Call it once the container has its pin.
    pub(super) fn fit_architectures(
        &mut self,
        requested: &ServiceRequest,
        earlier: &[&StackService],
        task: &mut TaskSpec,
    ) -> Result<()> {
        let Ok(pinned) = task.container.image.parse::<Reference>() else { return Ok(()) };
        let last =
            earlier.iter().map(|entry| &entry.spec.task).find(|last| last.container.image == task.container.image);
        let of_nodes = BTreeSet::from_iter(
            self.view
                .nodes()
                .map(|node| normal_architecture(&node.description.architecture))
                .filter(|name| !name.is_empty()),
        );
        let is_mixed = of_nodes.len() > 1;
        // A deploy with `--no-build` reuses the last build, and must keep its platforms.
        let keeps_last_build = last.is_some() && pinned.domain == crate::images::DOMAIN;
        let mut images = BTreeMap::new();
        match &requested.built {
            Some(Built::Image(ids)) if last.is_none() || is_mixed => {
                for id in ids.split(',') {
                    let named = requested.spec.task.container.image.parse().unwrap_or_else(|_| pinned.clone());
                    let image = Reference { digest: Some(id.to_owned()), ..named };
                    images.extend(self.by_architecture(ImageQuery { image, is_on_nodes: true }, None)?);
                }
            }
            Some(_) => {}
            None if keeps_last_build => {}
            None if is_mixed => {
                let query = ImageQuery { image: pinned, is_on_nodes: requested.pull == Pull::Never };
                // A pinned image needs no registry. Without an answer the last platforms stay.
                images = self.by_architecture(query, task.container.pull_auth.as_ref()).unwrap_or_default();
                if of_nodes.iter().all(|architecture| images.contains_key(architecture)) {
                    return Ok(());
                }
            }
            None => return Ok(()),
        }
        let linux = |architecture: &String| Platform { architecture: architecture.clone(), os: "linux".to_owned() };
        let mut platforms = Vec::from_iter(images.keys().map(linux));
        if images.is_empty()
            && let Some(last) = last
        {
            platforms.extend(last.placement.iter().flat_map(|placement| &placement.platforms).cloned());
            images.extend(
                last.container.builds().map(|(architecture, image)| (architecture.to_owned(), image.to_owned())),
            );
        }
        if (requested.built.is_some() || keeps_last_build) && images.len() > 1 {
            task.container.extras.get_or_insert_default().builds = images;
        }
        let has_one = task.placement.as_ref().is_some_and(|placement| placement.platforms.len() == 1);
        if !platforms.is_empty() && !has_one {
            task.placement.get_or_insert_default().platforms = platforms;
        }
        Ok(())
    }

    /// Returns the pinned name for each architecture that the image has.
    fn by_architecture(
        &mut self,
        query: ImageQuery,
        credentials: Option<&SecretBytes>,
    ) -> Result<BTreeMap<String, String>> {
        let found = self.facts.images.get(&query).into_iter().flatten();
        let Some((pinned, _)) = self.look_up(query, credentials)? else { return Ok(BTreeMap::new()) };
        Ok(found
            .flat_map(|found| &found.architectures)
            .map(|name| (normal_architecture(name), pinned.clone()))
            .collect())
    }

    fn may_have_moved(&self, requested: &ServiceRequest, image: &Reference) -> bool {
        let pulled = self.view.get::<PulledTags>(&self.deployment.requested.name);
        let service = requested.member_of.as_ref().unwrap_or(&requested.spec.name);
        let is_pulled = pulled.is_some_and(|pulled| pulled.spec.services.contains(service));
        let is_release = self.deployment.with_old_variables.is_none();
        is_release && image.digest.is_none() && (self.deployment.pull || is_pulled || requested.pull != Pull::IfChanged)
    }

    /// Returns the pinned name and the paths of the image's `VOLUME`s, or `None` while the facts lack them.
    fn look_up(
        &mut self,
        query: ImageQuery,
        credentials: Option<&SecretBytes>,
    ) -> Result<Option<(String, Vec<String>)>> {
        match self.facts.images.get(&query) {
            None => {
                let known = self.lacking.entry(query).or_default();
                *known = known.take().or_else(|| credentials.cloned());
                Ok(None)
            }
            Some(Err(missing)) => Err(not_found(self.view, &query, missing)),
            Some(Ok(found)) => {
                let digest = query.image.digest.clone().or_else(|| found.digest.clone());
                let tag = query.image.tag_or_latest().map(str::to_owned);
                Ok(Some((Reference { digest, tag, ..query.image }.familiar(), found.volumes.clone())))
            }
        }
    }

    /// Asks for all lacking lookups in one fact request.
    pub(super) fn require_all(self) -> Result<()> {
        if self.lacking.is_empty() { Ok(()) } else { Err(Denied::Lacks(FactRequest::LookUpImages(self.lacking))) }
    }
}
