//! Translates a service's Compose key `volumes`: named and anonymous volumes, bind mounts, tmpfs and images.

use std::collections::{BTreeMap, BTreeSet};

use skep_compose::Node;
use skep_model::names::is_volume_name;
use skep_model::services::extras::volumes::anonymous;
use skep_model::services::task::{BindOptions, Mount, MountKind, TmpfsOptions, VolumeOptions};

use crate::input::{Input, Result, Service};
use crate::local::{self, LocalFiles};
use crate::template::{escape, has_action};
use crate::values::{creates_source, given, int, scalar, string, string_map};

pub(crate) fn translate(input: &Input<'_>, local: &LocalFiles<'_>, service: &mut Service<'_>) -> Result<()> {
    const TYPES: [(&str, MountKind); 4] = [
        ("volume", MountKind::Volume),
        ("bind", MountKind::Bind),
        ("tmpfs", MountKind::Tmpfs),
        ("image", MountKind::Image),
    ];
    for item in service.node.list("volumes") {
        let target = string(item, "target");
        if !target.starts_with('/') {
            return Err(
                input.refuse(item, "the path in the container must be absolute; a volume's name needs two letters")
            );
        }
        let base = Mount {
            target: escape(&target),
            read_only: item.flag("read_only"),
            consistency: string(item, "consistency"),
            ..Mount::default()
        };
        let mount = match input.choice(item, "type", &TYPES)?.unwrap_or(MountKind::Volume) {
            MountKind::Bind if local::source(input, item).is_some() => {
                local.mount(input, item, service)?;
                continue;
            }
            MountKind::Bind => bind(input, item, base)?,
            MountKind::Tmpfs => Mount { kind: MountKind::Tmpfs, tmpfs: item.get("tmpfs").map(tmpfs), ..base },
            MountKind::Image => image(item, base),
            MountKind::Volume => volume(input, item, &service.requested.spec.name, base)?,
        };
        service.requested.spec.task.container.mounts.push(mount);
    }
    Ok(())
}

/// Returns the names of the external volumes that services mount. A name with a template differs for each task.
pub(crate) fn external_volumes(input: &Input<'_>) -> BTreeSet<String> {
    let items = input.project.services().flat_map(|(_, service)| service.list("volumes"));
    let keys = items.filter(|item| item.text("type") == Some("volume")).filter_map(|item| item.text("source"));
    let definitions = keys.filter_map(|key| input.project.root.find(&["volumes", key]));
    let names = definitions.filter(|volume| volume.flag("external")).map(|volume| string(volume, "name"));
    names.filter(|name| is_volume_name(name)).collect()
}

fn image(item: &Node, base: Mount) -> Mount {
    let image_subpath = item.get("image").map_or_else(String::new, |options| string(options, "subpath"));
    Mount { kind: MountKind::Image, source: string(item, "source"), read_only: true, image_subpath, ..base }
}

fn tmpfs(options: &Node) -> TmpfsOptions {
    let mode = options.get("mode").and_then(Node::as_mode).unwrap_or(0);
    TmpfsOptions { size_bytes: int(options, "size"), mode, options: Vec::new() }
}

fn bind(input: &Input<'_>, item: &Node, base: Mount) -> Result<Mount> {
    const PROPAGATIONS: [&str; 6] = ["rprivate", "private", "rshared", "shared", "rslave", "slave"];
    let source = string(item, "source");
    if !source.starts_with('/') {
        return Err(
            input.refuse(item, "the path on the host must begin with / or ./, and a volume's name needs two letters")
        );
    }
    let is_socket = source.ends_with(".sock") || source.ends_with(".socket");
    if source.ends_with("/docker.sock") {
        input.warn(item, "docker.sock shows only the containers of the node on which the task runs");
    }
    let absent = Node::default();
    let options = item.get("bind").unwrap_or(&absent);
    let recursion = options.text("recursive");
    let options = BindOptions {
        propagation: input.word(options, "propagation", &PROPAGATIONS)?.unwrap_or("rprivate").to_owned(),
        non_recursive: recursion == Some("disabled"),
        // A folder in the place of a socket would keep its server from starting.
        create_mountpoint: creates_source(item) && !is_socket,
        read_only_non_recursive: recursion == Some("writable"),
        read_only_force_recursive: recursion == Some("readonly"),
    };
    Ok(Mount { kind: MountKind::Bind, source: escape(&source), bind: Some(options), ..base })
}

fn volume(input: &Input<'_>, item: &Node, service: &str, base: Mount) -> Result<Mount> {
    let (source, mut options) = match given(item, "source") {
        Some(key) => named_volume(input, key)?,
        None => {
            let mount = anonymous(input.stack(), service, &string(item, "target"));
            (mount.source, mount.volume.unwrap_or_default())
        }
    };
    if let Some(own) = item.get("volume") {
        options.no_copy = own.flag("nocopy");
        options.subpath = string(own, "subpath");
        for (key, value) in escaped(string_map(own, "labels")) {
            options.labels.entry(key).or_insert(value);
        }
    }
    Ok(Mount { kind: MountKind::Volume, source, volume: Some(options), ..base })
}

fn named_volume(input: &Input<'_>, key: &Node) -> Result<(String, VolumeOptions)> {
    let definition = input.project.root.find(&["volumes", &scalar(key)]);
    let definition = definition.ok_or_else(|| input.refuse(key, "this volume is not defined under `volumes`"))?;
    let name = escape(&string(definition, "name"));
    if !is_volume_name(&name) && !has_action(&name) {
        let rule = "the name of a volume has 2 to 255 letters, digits, `_`, `.` and `-`: change it";
        return Err(input.refuse(definition.get("name").unwrap_or(key), rule));
    }
    if definition.flag("external") {
        return Ok((name, VolumeOptions::default()));
    }
    let (driver, driver_options) =
        (escape(&string(definition, "driver")), escaped(string_map(definition, "driver_opts")));
    let driver = (!driver.is_empty() || !driver_options.is_empty()).then_some((driver, driver_options));
    Ok((name, VolumeOptions { labels: escaped(input.labels(definition)), driver, ..VolumeOptions::default() }))
}

fn escaped(mut values: BTreeMap<String, String>) -> BTreeMap<String, String> {
    values.values_mut().for_each(|value| *value = escape(value));
    values
}
