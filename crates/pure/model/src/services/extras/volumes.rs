//! Gives names to the anonymous volumes of a Compose service, so that these volumes last like any named volume.
//!
//! Docker Compose keeps the data of anonymous volumes across updates, but a Swarm task loses its anonymous volumes when
//! the task ends.

use crate::path::clean;
use crate::services::pod::labels::SHARE;
use crate::services::service::ServiceSpec;
use crate::services::task::{ContainerSpec, Mount, MountKind, VolumeOptions};
use crate::{Labels, STACK_LABEL};

/// End of every such name. Each replica has its own volume, as each container has under Compose.
pub const SLOT_SUFFIX: &str = ".{{.Task.Slot}}";
/// Characters of a path that go into a name.
const MAX_PATH_IN_NAME: usize = 100;

/// The mount of a volume that is named after the service, such as `shop_db`, and the path in its container.
pub fn anonymous(stack: &str, service: &str, target: &str) -> Mount {
    let labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
    Mount {
        kind: MountKind::Volume,
        source: name(service, target),
        target: target.to_owned(),
        volume: Some(VolumeOptions { labels, ..VolumeOptions::default() }),
        ..Mount::default()
    }
}

/// Whether an engine made up this name for an anonymous volume. Before version 23, dockerd leaves no other sign.
pub fn is_generated_name(name: &str) -> bool {
    const DIGITS: usize = 64;
    name.len() == DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The name that a deploy gives to the anonymous volume that a container of `docker compose up` has at `target`.
pub fn successor(container_labels: &Labels, target: &str) -> Option<String> {
    let label = |key: &str| container_labels.get(&format!("com.docker.compose.{key}"));
    if label("oneoff").is_some_and(|value| value == "True") {
        return None;
    }
    let service = format!("{}_{}", label("project")?, label("service")?);
    let name = name(&service, target).replace(SLOT_SUFFIX, &format!(".{}", label("container-number")?));
    crate::names::is_volume_name(&name).then_some(name)
}

/// A path that its name does not show whole gets a hash, so that `/a/b` and `/a-b` are two volumes.
fn name(service: &str, target: &str) -> String {
    let path = clean(target);
    let letters = path.trim_start_matches('/').chars().take(MAX_PATH_IN_NAME);
    let shown: String = letters.map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect();
    if path == format!("/{}", shown.replace('-', "/")) {
        return format!("{service}_{shown}{SLOT_SUFFIX}");
    }
    let fnv = path.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    format!("{service}_{shown}.{fnv:08x}{SLOT_SUFFIX}")
}

/// The paths that [`add_of_image`] was given for this spec.
pub fn of_image(spec: &ServiceSpec) -> Vec<String> {
    spec.task.container.extras.as_ref().map(|extras| extras.image_volumes.clone()).unwrap_or_default()
}

/// Mounts a named volume at each `VOLUME` of the image at which the spec mounts nothing.
pub fn add_of_image(spec: &mut ServiceSpec, stack: &str, paths: &[String]) {
    let mut paths: Vec<String> = paths.iter().map(|path| clean(&format!("/{path}"))).collect();
    // A template in an image's path must not be filled in.
    paths.retain(|path| path != "/" && !path.contains("{{"));
    paths.sort();
    paths.dedup();
    if paths.is_empty() {
        return;
    }
    let shared = spec.labels.get(SHARE).map_or("", String::as_str);
    let is_shared = |path: &str| shared.split(',').any(|folder| folder.trim() == path);
    let container = &mut spec.task.container;
    let free = paths.iter().filter(|path| !is_mounted(container, path) && !is_shared(path));
    let added: Vec<Mount> = free.map(|path| anonymous(stack, &spec.name, path)).collect();
    container.mounts.extend(added);
    container.extras.get_or_insert_default().image_volumes = paths;
}

/// Whether [`add_of_image`] made this mount of the spec.
pub fn is_of_image(spec: &ServiceSpec, mount: &Mount) -> bool {
    let mut paths = spec.task.container.extras.iter().flat_map(|extras| &extras.image_volumes);
    paths.any(|path| *path == mount.target && mount.source == name(&spec.name, path))
}

/// Whether the container has anything mounted at this clean path.
pub fn is_mounted(container: &ContainerSpec, path: &str) -> bool {
    let mounts = container.mounts.iter().map(|mount| &mount.target);
    let shipped = container.shipped.iter().map(|files| &files.target);
    let tmpfs = container.extras.iter().flat_map(|extras| extras.tmpfs.keys());
    mounts.chain(shipped).chain(tmpfs).any(|target| clean(target) == path)
}
