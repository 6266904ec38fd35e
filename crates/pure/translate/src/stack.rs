//! Runs the steps that translate a Compose project to a swarm stack, in their order.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use skep_compose::{Node, Problem};
use skep_model::data::volume::database::Database;
use skep_model::deploys::stack::MAX_SERVICES;
use skep_model::deploys::stack::request::{ServiceRequest, StackRequest};
use skep_model::deploys::validate;

use crate::build::{self, Build};
use crate::bundle::Bundle;
use crate::input::{Input, Result, Service};
use crate::local::LocalFiles;
use crate::reader::Reader;
use crate::values::scalar;
use crate::{
    blobs, container, edits, homes, hooks, host, keys, lifecycle, mounts, names, networks, passwords, pods, ports,
    previews, resources, source, steps, variables, volumes_from,
};

/// Shorter values of variables are not hidden in the model's messages, in which they would match by chance.
const SHORTEST_HIDDEN: usize = 4;

/// A project as a stack.
#[derive(Clone, Debug)]
pub struct Translation {
    pub requested: StackRequest,
    /// Builds whose images are not in [`Bundle::images`] yet. Each comes after those that it needs.
    pub builds: Vec<Build>,
    /// Names of the Compose files and env files that were read, in that order.
    pub files: Vec<String>,
    /// Absolute paths of the data that was left out of the bundle.
    pub withheld: Vec<String>,
    /// Absolute paths of the mounted files and folders that are shipped to the nodes.
    pub shipped: Vec<String>,
    /// Warnings of the load and of the translation.
    pub warnings: Vec<Problem>,
}

impl Translation {
    /// Returns a digest of each variable of the env files and the shell, and of each secret, by name.
    pub fn digests_of_values(&self) -> std::collections::BTreeMap<String, String> {
        edits::digests(&self.requested)
    }

    /// Refuses a stack whose images are not built yet. Such a stack can be planned, but not deployed.
    pub fn require_images(&self) -> Result<()> {
        let Some(build) = self.builds.first() else { return Ok(()) };
        let message = format!(
            "the image of {} is not built: deploy with `skep deploy` or from git, or replace `build` by an `image`",
            build.service
        );
        Err(Problem::at(&build.at, message))
    }
}

pub(crate) fn translate(reader: &Reader<'_>, bundle: &Bundle, monitor: Option<Duration>) -> Result<Translation> {
    let mut project =
        skep_compose::load(reader, &bundle.options()).map_err(|problem| previews::advise(problem, bundle))?;
    if let Some(preview) = &bundle.preview {
        previews::separate(&mut project, reader, bundle, preview);
    }
    let warnings = RefCell::new(project.warnings.clone());
    let input = Input { project: &project, reader, bundle, warnings, kept: RefCell::default() };
    check_project(&input)?;
    keys::check(&input)?;
    variables::check_places(&input)?;

    let mut requested = StackRequest { name: project.name.clone(), ..StackRequest::default() };
    let local = LocalFiles::read(&input)?;
    let mut services = services(&input, &local, &mut requested)?;
    let shipped = local.shipped();
    let withheld;
    (requested.trees, withheld) = local.finish();
    let mut images = build::assign_images(&input, &mut services)?;
    if bundle.preview.is_some() {
        images.builds.iter_mut().for_each(|build| build.hidden_files = Some(project.unread_files.clone()));
    }
    if bundle.preview.is_some() || bundle.named_service.is_some() {
        build::drop_tags(&mut images.builds);
    }
    networks::add_links(&input, &mut services)?;
    networks::add_container_names(&input, &mut services);
    networks::warn_of_split_host(&input, &services);
    requested.networks = networks::of_stack(&input, &services)?;
    requested.external_volumes = mounts::external_volumes(&input);
    ports::publish(&input, &mut services)?;
    pods::group(&input, &mut services)?;
    volumes_from::inherit(&input, &mut services)?;
    steps::add(&input, &images, &mut services)?;
    homes::assign(&input, &mut services);
    services.iter_mut().try_for_each(|service| lifecycle::set_updates(&input, service, monitor))?;
    pods::merge(&input, &mut services)?;
    for service in services {
        check_service(&input, &service)?;
        let name = service.requested.spec.name.clone();
        if requested.services.insert(name.clone(), service.requested).is_some() {
            return Err(input.refuse_key(service.node, format!("two services would be named {name}: rename one")));
        }
    }
    variables::reveal(&input, &mut requested, &mut images.builds)?;
    requested.source = source::encode(&project, reader, bundle, input.kept.take(), &requested.trees, monitor)?;
    variables::warn(&input, &requested.source);
    requested.lost_variables = variables::lost(&input, &requested.source);
    requested.empty_passwords = passwords::left_empty(&input);
    requested.remarks = bundle.promotion_remarks();
    requested.rebuilds = bundle.rebuilds();
    edits::note(&input, &mut requested);
    if let Some(project) = &bundle.project {
        project.check().map_err(|invalid| Problem::new(invalid.0))?;
        requested.project = Some(project.clone());
    }
    let files = project.files.iter().map(|file| file.name.clone()).collect();
    Ok(Translation { requested, builds: images.builds, files, withheld, shipped, warnings: input.warnings.take() })
}

fn check_project(input: &Input<'_>) -> Result<()> {
    let root = &input.project.root;
    let place = root.get("services").unwrap_or(root);
    match input.project.services().count() {
        0 if input.project.disabled_services.is_empty() => Err(input.refuse_key(place, "the project has no services")),
        0 => Err(input.refuse_key(place, "no service is in an active profile: choose one with --profile")),
        1..=MAX_SERVICES => Ok(()),
        _ => Err(input.refuse_key(place, format!("a stack may have {MAX_SERVICES} services: split the project"))),
    }
}

/// Translates the keys that concern only their own service. Adds the secrets and configs that they use to `stack`.
fn services<'a>(input: &Input<'a>, local: &LocalFiles<'_>, stack: &mut StackRequest) -> Result<Vec<Service<'a>>> {
    let awaited = lifecycle::awaited(input);
    let mut services = Vec::new();
    for (key, node) in input.project.services() {
        let mut service = Service { key, node, requested: ServiceRequest::default() };
        service.requested.spec.name = names::scoped(input.stack(), key);
        container::translate(input, &mut service)?;
        host::translate(input, &mut service)?;
        resources::translate(input, &mut service)?;
        lifecycle::translate(input, &mut service, awaited.contains(key))?;
        hooks::translate(&mut service);
        networks::attach(input, &mut service)?;
        mounts::translate(input, local, &mut service)?;
        blobs::translate(input, &mut service, stack)?;
        services.push(service);
    }
    Ok(services)
}

/// Runs the checks of the swarm's API here, where a refusal can have a place: the key that it names, else the service.
fn check_service(input: &Input<'_>, service: &Service<'_>) -> Result<()> {
    let spec = &service.requested.spec;
    let Err(invalid) = validate::service(spec) else { return Ok(()) };
    // A label may need a volume or a database that only the image has. The swarm knows the image, and checks again.
    let mut with_volume = spec.clone();
    skep_model::services::extras::volumes::add_of_image(&mut with_volume, input.stack(), &["/of-the-image".to_owned()]);
    if let Some(database) = Database::guessed(&spec.task.container) {
        database.key().clone_into(&mut with_volume.task.container.extras.get_or_insert_default().database);
    }
    if validate::service(&with_volume).is_ok() {
        return Ok(());
    }
    let words: Vec<&str> = invalid.0.split([' ', ':', ',']).collect();
    let keys: BTreeMap<&str, &Node> = service.node.entries().collect();
    let place = words.iter().find_map(|word| keys.get(word).copied()).unwrap_or(service.node);
    let mut message = invalid.0.clone();
    hide_variables(service.node, &mut message);
    Err(input.refuse_key(place, format!("{}: {message}", service.key)))
}

fn hide_variables(node: &Node, message: &mut String) {
    let value = scalar(node);
    if node.is_private && value.len() >= SHORTEST_HIDDEN {
        *message = message.replace(&value, skep_model::deploys::stack::plan::HIDDEN);
    }
    for inner in node.items().iter().chain(node.entries().map(|(_, entry)| entry)) {
        hide_variables(inner, message);
    }
}
