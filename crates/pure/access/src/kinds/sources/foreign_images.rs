//! Keeps an operator (a user who is limited to some stacks) from running or mounting the images of other stacks, or the
//! files that were deployed with other stacks.
//!
//! Checking the image's name is not enough. In `NAME@sha256:ID`, a node goes by the image id whatever the name is, and
//! every user can list the ids. So the check looks at the service specs as they will be stored. For each image
//! reference that the operator's stacks do not use yet, it asks the nodes which image the reference resolves to.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::STACK_LABEL;
use skep_model::admin::access::Role;
use skep_model::containers::reference::Reference;
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::Revision;
use skep_model::services::service::ServiceSpec;
use skep_model::worker::images::{is_bare_id, pin_of};
use skep_store::View;

use super::registries::stored_login;
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::facts::{FactRequest, ImageOnNodes, NodeImageQuery};
use crate::images::stack_of;
use crate::request::Request;

/// The images of the swarm's services and revisions, as one operator sees them.
#[derive(Default)]
struct Known<'a> {
    /// The names that the operator's services have, and the ids of their stacks' own builds.
    own: BTreeSet<&'a str>,
    /// The ids of other stacks' builds and shipped files.
    foreign: BTreeSet<&'a str>,
    /// The names that the services of other stacks have.
    used_by_others: BTreeSet<&'a str>,
    /// The repositories that other stacks pull with a login. Their nodes would start such an image without one.
    behind_logins: BTreeSet<String>,
}

pub(crate) fn enforce(request: &Request<'_>, admitted: &Admitted) -> Result<()> {
    let Role::Operator(stacks) = &request.caller.role else { return Ok(()) };
    let specs = admitted.written_specs();
    let mut images = BTreeMap::from_iter(specs.flat_map(images_with_logins));
    if images.is_empty() {
        return Ok(());
    }
    // A preview may run the images that production pulls, but not its builds, which may hold its passwords.
    let specs = admitted.written_specs();
    let production = specs.filter_map(|spec| request.view.preview_with(spec)).map(|preview| preview.production).next();
    let known = Known::of(request.view, stacks, production);
    images.retain(|image, _| !known.own.contains(image) && !pin_of(image).is_some_and(|id| known.own.contains(id)));
    let found = &request.facts.images_on_nodes;
    let lacking = images.iter().filter(|(image, _)| !found.contains_key(**image));
    let lacking = Vec::from_iter(lacking.map(|(image, login)| NodeImageQuery {
        image: image.to_string(),
        asks_registry: repository(image).is_some_and(|name| known.behind_logins.contains(&name)),
        credentials: login.cloned(),
    }));
    if !lacking.is_empty() {
        return Err(Denied::Lacks(FactRequest::FindImagesOnNodes(lacking)));
    }
    for image in images.into_keys() {
        if let Some(reason) = known.objection(image, &found[image]) {
            return Err(Denied::Forbidden(format!(
                "an admin must first deploy the service with the image {image}, because {reason}"
            )));
        }
    }
    Ok(())
}

fn images_with_logins(spec: &ServiceSpec) -> impl Iterator<Item = (&str, Option<&SecretBytes>)> {
    spec.task
        .containers()
        .flat_map(|container| container.named_images().map(|image| (image, container.credentials_for(image))))
}

fn repository(image: &str) -> Option<String> {
    image.parse::<Reference>().ok().map(|name| name.name())
}

fn specs_of(revision: &Revision) -> impl Iterator<Item = &ServiceSpec> {
    revision.content.services.values().map(|entry| &entry.spec)
}

/// Returns the stack that has built the image, if its name says so.
fn builder(image: &str) -> Option<String> {
    stack_of(&image.parse::<Reference>().ok()?).map(str::to_owned)
}

impl<'a> Known<'a> {
    fn of(view: &'a View, stacks: &BTreeSet<String>, production: Option<&str>) -> Self {
        let mut known = Self::default();
        let of_services =
            view.services().flat_map(|service| std::iter::once(&service.spec).chain(service.previous_spec.as_deref()));
        for spec in of_services.chain(view.all::<Revision>().flat_map(|revision| specs_of(revision.spec))) {
            let is_own = spec.labels.get(STACK_LABEL).is_some_and(|stack| stacks.contains(stack));
            let is_production = production.is_some_and(|name| skep_routes::claims::owner(spec) == name);
            let names = if is_own { &mut known.own } else { &mut known.used_by_others };
            names.extend(spec.task.named_images());
            if !is_own {
                // A login that was stored after the service was written serves its pulls too.
                let has_stored =
                    |image: &str| image.parse().is_ok_and(|name| stored_login(view, spec, &name).is_some());
                let with_login = images_with_logins(spec).filter(|(image, login)| login.is_some() || has_stored(image));
                known.behind_logins.extend(with_login.filter_map(|(image, _)| repository(image)));
            }
            for image in spec.task.images() {
                match builder(image) {
                    Some(stack) if stacks.contains(&stack) && production != Some(&stack) => {
                        known.own.extend(pin_of(image).filter(|_| is_own))
                    }
                    Some(_) => known.foreign.extend(pin_of(image)),
                    None => known.foreign.extend((is_bare_id(image) && (!is_own || is_production)).then_some(image)),
                }
            }
        }
        known
    }

    /// Whether other stacks use this id or any tag of this name, and the operator's do not. A name from `docker build`
    /// does not tell its stack.
    fn only_others_use(&self, image: &str, id: &str) -> bool {
        let is_same = |other: &&str| pin_of(other) == Some(id) || repository(other) == repository(image);
        self.used_by_others.iter().any(is_same) && !self.own.iter().any(is_same)
    }

    fn objection(&self, image: &str, found: &ImageOnNodes) -> Option<&'static str> {
        let pin = pin_of(image);
        let has_name = pin.is_none_or(|id| found.ids_of_name.contains(id));
        let mut ids = pin.into_iter().chain(found.ids_of_name.iter().map(String::as_str).filter(|_| pin.is_none()));
        if image.trim_start_matches("sha256:").bytes().all(|byte| byte.is_ascii_hexdigit()) {
            Some("that can be the id of any image: give its name with a tag")
        } else if found.is_denied {
            Some(
                "another stack pulls it with a login, and its registry does not give it to you (see \
                 --with-registry-auth)",
            )
        } else if has_name && builder(image).is_some() {
            // Another stack's name is a privilege, which an admin has given if the write gets here.
            None
        } else if ids
            .any(|id| self.foreign.contains(id) || (found.built.contains(id) && self.only_others_use(image, id)))
        {
            Some("it belongs to another stack")
        } else {
            (!has_name && (found.is_id || builder(image).is_some())).then_some("that id does not have that name")
        }
    }
}
