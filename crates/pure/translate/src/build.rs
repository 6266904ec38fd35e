//! Translates the Compose keys `image`, `pull_policy` and `build`. The result is each service's image, and the builds
//! that the caller must run first.

use std::collections::BTreeMap;

use skep_compose::{FileError, Kind, Node, Position, path};
use skep_model::Labels;
use skep_model::containers::container::Ulimit;
use skep_model::containers::reference::Reference;
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::request::{Built, Pull, ServiceRequest};

use crate::input::{Input, Result, Service};
use crate::source::recipe;
use crate::values::{extra_hosts, given, int, scalar, string, string_map, strings, ulimits};
use crate::{blobs, names};

const MAX_ARCHITECTURES: usize = 8;

/// Service label with the image as the file names it. `docker stack services` shows it.
const IMAGE_LABEL: &str = "com.docker.stack.image";

/// A build of one service's image. The caller puts the resulting id into [`crate::Bundle::images`] under `service`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Build {
    /// Name of the service in the Compose file.
    pub service: String,
    /// Name that the result must get: `skep.internal/STACK/SERVICE:latest`.
    pub image: String,
    /// More names for the result, from `image` and `build.tags`. No task depends on them.
    pub tags: Vec<String>,
    /// For a preview: absolute paths of files that no context has, beside every `.env`.
    pub hidden_files: Option<Vec<String>>,
    /// Contents that a context has in place of these files, by absolute path: `--env-file` stands for `.env`.
    pub replaced_files: BTreeMap<String, SecretBytes>,
    pub context: Context,
    /// Path of the Dockerfile: absolute if the context is a folder, and it may be outside of it; else relative to the
    /// context. Empty if there is `dockerfile_inline`.
    pub dockerfile: String,
    pub dockerfile_inline: String,
    /// Contexts that `FROM` and `COPY --from` find by name.
    pub additional_contexts: BTreeMap<String, Context>,
    pub args: BTreeMap<String, String>,
    pub target: String,
    pub labels: Labels,
    /// Contents for `RUN --mount=type=secret`, by id. Only [`crate::collect`] gives them: no bundle has them.
    pub secrets: BTreeMap<String, SecretBytes>,
    /// Such as `linux/arm64`. Empty for that of the node that builds.
    pub platform: String,
    pub no_cache: bool,
    /// Base images are pulled again.
    pub pull: bool,
    /// Names of images.
    pub cache_from: Vec<String>,
    /// Network of `RUN`: empty, `default`, `host` or `none`.
    pub network: String,
    /// Each as `name:address`.
    pub extra_hosts: Vec<String>,
    /// Bytes of /dev/shm; 0 is the default.
    pub shm_size: i64,
    pub ulimits: Vec<Ulimit>,
    /// Place of the key `build`, for errors.
    pub at: Position,
}

/// A source of files for a build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Context {
    /// Absolute path of a folder that exists among the caller's files.
    Folder(String),
    /// URL of a git repository or an archive, or `docker-image://NAME`.
    Remote(String),
}

impl Default for Context {
    fn default() -> Self {
        Self::Folder(String::new())
    }
}

/// The images that a stack builds.
#[derive(Default)]
pub(crate) struct Images {
    /// The builds that have yet to run.
    pub(crate) builds: Vec<Build>,
    /// The stack's name for an image and its state, by the name under which Compose would store it.
    built: BTreeMap<String, (String, Built)>,
}

impl Images {
    /// Gives a service the image that `name` names, which another service may build.
    pub(crate) fn assign(&self, input: &Input<'_>, name: &Node, requested: &mut ServiceRequest) -> Result<()> {
        let text = scalar(name);
        let reference = text.parse::<Reference>();
        let refusal =
            |_| input.refuse(name, format!("{} is not the name of an image, such as nginx:1.29", name.shown()));
        (requested.spec.task.container.image, requested.built) =
            match self.built.get(&reference.map_err(refusal)?.familiar()) {
                Some((image, built)) => (image.clone(), Some(built.clone())),
                None => (text, None),
            };
        label_image(requested);
        Ok(())
    }

    /// A built image has another name in the swarm, so its mount would get a registry's image instead.
    fn check_mounts(&self, input: &Input<'_>, service: &Node) -> Result<()> {
        let mounts = service.list("volumes").iter().filter(|item| item.text("type") == Some("image"));
        for source in mounts.filter_map(|item| item.get("source")) {
            let name = scalar(source);
            let is_built = name.parse::<Reference>().is_ok_and(|image| self.built.contains_key(&image.familiar()));
            if is_built || input.project.root.find(&["services", &name, "build"]).is_some() {
                let remedy = "copy its files in the Dockerfile, or push it and mount it by that name";
                return Err(
                    input.refuse(source, format!("an image that the project builds cannot be mounted: {remedy}"))
                );
            }
        }
        Ok(())
    }
}

/// Gives a service another image.
pub fn set_image(requested: &mut ServiceRequest, image: &str) {
    image.clone_into(&mut requested.spec.task.container.image);
    label_image(requested);
}

pub(crate) fn label_image(requested: &mut ServiceRequest) {
    requested.spec.labels.insert(IMAGE_LABEL.to_owned(), requested.spec.task.container.image.clone());
}

pub(crate) fn assign_images(input: &Input<'_>, services: &mut [Service<'_>]) -> Result<Images> {
    let mut images = Images::default();
    let mut pending = Vec::new();
    for Service { key, node, requested } in services.iter_mut() {
        requested.pull = pull(input, node)?;
        let Some(section) = node.get("build") else { continue };
        if !is_built(input, key, node, section)? {
            continue;
        }
        let image = image_name(input, key);
        if image.parse::<Reference>().is_err() {
            return Err(input
                .refuse_key(section, "the stack's name cannot be a part of an image's name: choose another with -p"));
        }
        requested.spec.task.container.image = image.clone();
        label_image(requested);
        if input.bundle.recipes.get(*key).is_some_and(|earlier| *earlier != recipe(section)) {
            let remedy = "deploy with `skep deploy` or from git, or undo the change";
            return Err(input.refuse_key(section, format!("the image of {key} must be built again: {remedy}")));
        }
        let built = match input.bundle.images.get(*key) {
            Some(id) if id.splitn(MAX_ARCHITECTURES, ',').all(is_image_id) => Built::Image(id.clone()),
            Some(_) => {
                return Err(input.refuse_key(section, format!("the id of the built image of {key} is not sha256:HEX")));
            }
            None if input.bundle.no_build => {
                requested.pull = Pull::Never;
                continue;
            }
            None => {
                pending.push((build(input, key, node, section)?, *node));
                Built::Pending
            }
        };
        requested.built = Some(built.clone());
        let name = given(node, "image").map_or_else(|| format!("{}-{key}", input.stack()), scalar);
        if let Ok(reference) = name.parse::<Reference>() {
            images.built.insert(reference.familiar(), (image, built));
        }
    }
    for service in services.iter_mut().filter(|service| service.requested.spec.task.container.image.is_empty()) {
        let name = given(service.node, "image")
            .ok_or_else(|| input.refuse_key(service.node, "a service needs an `image` or a `build`"))?;
        images.assign(input, name, &mut service.requested)?;
    }
    services.iter().try_for_each(|service| images.check_mounts(input, service.node))?;
    images.builds = in_order(pending);
    Ok(images)
}

/// The builds for a run have their own tag, because `--no-build` releases `latest`.
fn image_name(input: &Input<'_>, key: &str) -> String {
    names::built_image(input.stack(), key, if input.bundle.named_service.is_some() { "run" } else { "latest" })
}

/// Keeps the names under `image` and `tags` off the builds, because production may use them.
pub(crate) fn drop_tags(builds: &mut [Build]) {
    let mut renamed = BTreeMap::<String, Context>::new();
    for build in builds {
        // A Dockerfile may begin with an earlier build of the project.
        for (name, image) in &renamed {
            build.additional_contexts.entry(name.clone()).or_insert_with(|| image.clone());
        }
        for tag in std::mem::take(&mut build.tags) {
            renamed.insert(
                tag.trim_end_matches(":latest").to_owned(),
                Context::Remote(format!("docker-image://{}", build.image)),
            );
        }
    }
}

fn is_image_id(id: &str) -> bool {
    id.strip_prefix("sha256:").is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|digit| digit.is_ascii_hexdigit()))
}

fn pull(input: &Input<'_>, node: &Node) -> Result<Pull> {
    let Some(policy) = given(node, "pull_policy") else { return Ok(Pull::IfChanged) };
    match scalar(policy).as_str() {
        "missing" | "if_not_present" | "build" => Ok(Pull::IfChanged),
        "never" => Ok(Pull::Never),
        // A swarm looks a tag up only at a deploy, so a period is met by doing it at each.
        "always" | "refresh" | "daily" | "weekly" => Ok(Pull::Always),
        period if period.starts_with("every_") => Ok(Pull::Always),
        _ => {
            Err(input
                .refuse(policy, "pull_policy must be always, never, missing, build, daily, weekly or every_DURATION"))
        }
    }
}

/// Whether a service with `build` runs a built image. With an `image` beside it, that one may be pulled instead.
fn is_built(input: &Input<'_>, key: &str, node: &Node, section: &Node) -> Result<bool> {
    if input.bundle.images.contains_key(key) || given(node, "image").is_none() {
        return Ok(true);
    }
    let policy = string(node, "pull_policy");
    if input.bundle.no_build || !matches!(policy.as_str(), "" | "build" | "never") {
        return Ok(false);
    }
    let context = string(section, "context");
    let lacks_context =
        context.starts_with('/') && input.reader.resolve(&context).is_err_and(|error| error == FileError::Missing);
    if lacks_context && policy.is_empty() {
        input.warn(section, format!("the build context of {key} does not exist, so its `image` is pulled"));
        return Ok(false);
    }
    Ok(true)
}

fn build(input: &Input<'_>, key: &str, service: &Node, section: &Node) -> Result<Build> {
    input.word(section, "isolation", &["default"])?;
    if let Some(entitlement) = section.list("entitlements").iter().find(|name| name.as_str() != Some("network.host")) {
        return Err(
            input.refuse(entitlement, "build steps are never privileged: build it yourself, and name it in `image`")
        );
    }

    let context = context(input, section.get("context").unwrap_or(section))?;
    let dockerfile_inline = string(section, "dockerfile_inline");
    let mut additional_contexts = BTreeMap::new();
    for (name, location) in section.map("additional_contexts") {
        additional_contexts.insert(name.to_owned(), self::context(input, location)?);
    }
    let args = section.map("args").filter(|(_, value)| !value.is_null());
    Ok(Build {
        service: key.to_owned(),
        image: image_name(input, key),
        tags: given(service, "image").map(scalar).into_iter().chain(strings(section, "tags")).collect(),
        hidden_files: None,
        replaced_files: BTreeMap::new(),
        dockerfile: if dockerfile_inline.is_empty() { dockerfile(input, section, &context)? } else { String::new() },
        dockerfile_inline,
        context,
        additional_contexts,
        args: args.map(|(name, value)| (name.to_owned(), scalar(value))).collect(),
        target: string(section, "target"),
        labels: string_map(section, "labels"),
        secrets: secrets(input, section)?,
        platform: given(service, "platform").or(section.list("platforms").first()).map(scalar).unwrap_or_default(),
        // The builder cannot leave the cache out for some stages alone.
        no_cache: section.flag("no_cache") || given(section, "no_cache_filter").is_some(),
        pull: section.flag("pull"),
        cache_from: strings(section, "cache_from"),
        network: string(section, "network"),
        extra_hosts: extra_hosts(section).map(|(name, address)| format!("{name}:{address}")).collect(),
        shm_size: int(section, "shm_size"),
        ulimits: ulimits(section),
        at: section.key_position().clone(),
    })
}

fn context(input: &Input<'_>, location: &Node) -> Result<Context> {
    let text = scalar(location);
    if let Some(key) = text.strip_prefix("service:") {
        return Ok(Context::Remote(format!("docker-image://{}", image_name(input, key))));
    }
    if text.starts_with("oci-layout://") {
        return Err(
            input.refuse(location, "a context in OCI layout is not supported: load the image, and use docker-image://")
        );
    }
    if !text.starts_with('/') {
        return Ok(Context::Remote(text));
    }
    let shown = input.shown_path(location);
    match input.reader.resolve(&text) {
        Ok((real, entry)) if entry.kind == Kind::Folder => Ok(Context::Folder(real)),
        Ok(_) => Err(input.refuse(location, format!("the build context {shown} is not a folder"))),
        Err(error) => Err(input.refuse(location, format!("cannot read the build context {shown}: {error}"))),
    }
}

/// Returns the real path, so that a link cannot lead a confined build to another file. The build reports a missing one.
fn dockerfile(input: &Input<'_>, section: &Node, context: &Context) -> Result<String> {
    let name = given(section, "dockerfile").map_or_else(|| "Dockerfile".to_owned(), scalar);
    let Context::Folder(folder) = context else { return Ok(name) };
    let path = path::join(folder, &name);
    match input.reader.off_the_record().map(|reader| reader.resolve(&path)) {
        Some(Ok((real, _))) => Ok(real),
        Some(Err(FileError::Missing)) | None => Ok(path),
        Some(Err(error)) => {
            Err(input
                .refuse(section.get("dockerfile").unwrap_or(section), format!("cannot read the Dockerfile: {error}")))
        }
    }
}

fn secrets(input: &Input<'_>, section: &Node) -> Result<BTreeMap<String, SecretBytes>> {
    let mut secrets = BTreeMap::new();
    for item in section.list("secrets") {
        if let Some(option) = ["uid", "gid", "mode"].into_iter().find_map(|key| given(item, key)) {
            input.warn(option, "uid, gid and mode of a build's secret have no effect: set them in `RUN --mount`");
        }
        let Some(reader) = input.reader.off_the_record() else { continue };
        let (content, _) = blobs::SECRETS.content(input, &reader, blobs::SECRETS.definition(input, item)?)?;
        secrets.insert(given(item, "target").map_or_else(|| string(item, "source"), scalar), content);
    }
    Ok(secrets)
}

/// Puts each build after those of the services that it depends on or uses as a context, whose images it may start from.
fn in_order(builds: Vec<(Build, &Node)>) -> Vec<Build> {
    let mut waiting: BTreeMap<String, (Build, &Node)> =
        builds.into_iter().map(|entry| (entry.0.service.clone(), entry)).collect();
    let mut ordered = Vec::new();
    while let Some(key) = waiting.keys().next().cloned() {
        add_in_order(&key, &mut waiting, &mut ordered);
    }
    ordered
}

/// The depth is at most the number of services, because a build leaves `waiting` before its needs are followed.
fn add_in_order(key: &str, waiting: &mut BTreeMap<String, (Build, &Node)>, ordered: &mut Vec<Build>) {
    let Some((build, service)) = waiting.remove(key) else { return };
    let contexts = service.get("build").into_iter().flat_map(|section| section.map("additional_contexts"));
    let of_contexts = contexts.filter_map(|(_, location)| location.as_str()?.strip_prefix("service:"));
    for needed in of_contexts.chain(service.map("depends_on").map(|(other, _)| other)) {
        add_in_order(needed, waiting, ordered);
    }
    ordered.push(build);
}
