//! Reads where a PersistentVolume has its data.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::Labels;
use skep_model::data::volume::claims::Backing;
use skep_model::kubernetes::scheduling::NodeChoice;

use crate::json::Json;
use crate::names::short_hash;
use crate::write::Write;
use crate::{placement, selectors};

pub(super) const SOURCES: [&str; 3] = ["hostPath", "local", "nfs"];

pub(super) fn of(write: &Write<'_>, volume: &Value) -> Result<(Backing, NodeChoice), Status> {
    let spec = &volume["spec"];
    let nodes = placement::node_choice(write, &spec["nodeAffinity"]["required"], "spec.nodeAffinity.required")?;
    let flags = spec["mountOptions"].texts();
    let backing = match Vec::from_iter(SOURCES.into_iter().filter(|key| spec[*key].is_object()))[..] {
        ["nfs"] => {
            let (volume, options) = nfs_volume(write, "spec.nfs", &spec["nfs"], &flags)?;
            Backing::Share { volume, options, is_read_only: spec["nfs"]["readOnly"].is_true() }
        }
        [_] if !flags.is_empty() => return Err(write.invalid("spec.mountOptions", "only nfs takes mount options")),
        ["local"] if nodes.0.is_empty() => {
            return Err(write.invalid("spec.nodeAffinity", "Local volume requires node affinity"));
        }
        [key] => {
            let path = absolute_path(write, &format!("spec.{key}"), &spec[key])?.to_owned();
            let is_created = key == "hostPath" && spec[key]["type"] != "Directory";
            // A PersistentVolume that is made again finds the host that has the folder.
            let terms = Vec::from_iter(nodes.0.iter().map(selectors::to_text)).join(";");
            let marker = format!("pv.{:.100}-{}", volume.name(), short_hash(&format!("{path} {terms}")));
            Backing::Folder { path, is_created, marker }
        }
        _ => return Err(write.invalid("spec", "must have exactly one of hostPath, local and nfs")),
    };
    Ok((backing, nodes))
}

/// Returns the name and the options of a local volume. Other options give another name, since a volume keeps its first.
pub(super) fn nfs_volume(
    write: &Write<'_>,
    field: &str,
    nfs: &Value,
    flags: &[String],
) -> Result<(String, Labels), Status> {
    let server = nfs["server"].text().trim_matches(['[', ']']);
    if server.is_empty() || !server.chars().all(|letter| letter.is_ascii_alphanumeric() || ".-:".contains(letter)) {
        return Err(write.invalid(format!("{field}.server"), "must be a host's name or address"));
    }
    let device = format!(":{}", absolute_path(write, field, nfs)?);
    let mut all = vec![format!("addr={server}")];
    // The kernel's own default is version 3, whose locks need a daemon on the host.
    if !flags.iter().any(|flag| flag.contains("vers=")) {
        all.push("nfsvers=4".to_owned());
    }
    all.extend_from_slice(flags);
    let flags = all.join(",");
    let name = format!("nfs.{}", short_hash(&format!("{flags} {device}")));
    Ok((name, Labels::from([("type".into(), "nfs".into()), ("o".into(), flags), ("device".into(), device)])))
}

fn absolute_path<'a>(write: &Write<'_>, field: &str, source: &'a Value) -> Result<&'a str, Status> {
    let path = source["path"].text();
    if !path.starts_with('/') || path.contains("{{") || path.split('/').any(|part| part == "..") {
        return Err(write.invalid(format!("{field}.path"), "must be an absolute path without '..' and '{{'"));
    }
    Ok(path)
}
