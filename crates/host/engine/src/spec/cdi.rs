//! Implements `--gpus` and `--device vendor/class=name` with the Container Device Interface (CDI).
//!
//! A vendor's tool writes a CDI file that says which device nodes, mounts, variables and hooks each device needs. skep
//! rereads the CDI files at each start that needs a device.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skep_model::containers::container::{DeviceMapping, DeviceRequest};
use skep_model::nodes::inventory::GPUS;

use super::devices::{self, Device};
use super::mounts::SpecMount;
use crate::error::{EngineError, Result};

/// Hooks that the runtime runs.
const HOOKS: [&str; 5] = ["prestart", "createRuntime", "createContainer", "startContainer", "poststart"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpecFile {
    kind: String,
    devices: Vec<NamedDevice>,
    /// Needed once for any of the devices.
    #[serde(default)]
    container_edits: Edits,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NamedDevice {
    name: String,
    container_edits: Edits,
}

/// Additions to a container.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Edits {
    env: Vec<String>,
    device_nodes: Vec<Node>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
    pub(crate) additional_gids: Vec<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Node {
    path: String,
    host_path: Option<String>,
    #[serde(rename = "type")]
    kind: Option<char>,
    major: Option<u32>,
    minor: u32,
    file_mode: Option<u32>,
    permissions: Option<String>,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Mount {
    host_path: PathBuf,
    container_path: PathBuf,
    #[serde(rename = "type")]
    kind: Option<String>,
    options: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Hook {
    #[serde(skip_serializing)]
    hook_name: String,
    path: PathBuf,
    args: Option<Vec<String>>,
    env: Option<Vec<String>>,
    timeout: Option<u32>,
}

/// All spec files of this host.
#[derive(Default)]
pub(crate) struct Registry {
    files: Vec<SpecFile>,
    /// Errors of the files that could not be read.
    errors: Vec<String>,
}

impl Registry {
    /// Blocks. A later directory overrides an earlier one.
    pub(crate) fn read(directories: &[PathBuf]) -> Self {
        let mut registry = Self::default();
        for directory in directories {
            let mut paths: Vec<PathBuf> =
                std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
            paths.sort();
            for path in paths.iter().filter(|path| path.extension().is_some_and(|e| e == "json" || e == "yaml")) {
                match parse(path) {
                    Ok(file) => registry.files.push(file),
                    Err(error) => registry.errors.push(format!("; cannot read {}: {error}", path.display())),
                }
            }
        }
        registry
    }

    /// Edits of each device's file and of the device itself, by `vendor/class=name`.
    pub(crate) fn devices(&self) -> BTreeMap<String, [&Edits; 2]> {
        let all = self.files.iter().flat_map(|file| file.devices.iter().map(move |device| (file, device)));
        all.map(|(file, device)| {
            (format!("{}={}", file.kind, device.name), [&file.container_edits, &device.container_edits])
        })
        .collect()
    }

    pub(crate) fn resolve(&self, requests: &[DeviceRequest]) -> Result<Edits> {
        let (known, mut all) = (self.devices(), Edits::default());
        let failed =
            |why: String| EngineError::Internal(format!("CDI device injection failed: {why}{}", self.errors.concat()));
        for request in requests {
            for name in self.names(request)? {
                let edits = known.get(&name).ok_or_else(|| failed(format!("unresolvable CDI devices {name}")))?;
                edits.iter().for_each(|edits| all.add(edits));
            }
        }
        match all.hooks.iter().find(|hook| !HOOKS.contains(&hook.hook_name.as_str())) {
            Some(hook) => Err(failed(format!("{} hooks are not supported", hook.hook_name))),
            None => Ok(all),
        }
    }

    /// Returns the qualified names of a request's devices.
    fn names(&self, request: &DeviceRequest) -> Result<Vec<String>> {
        let DeviceRequest { driver, count, capabilities, .. } = request;
        if driver == "cdi" {
            return Ok(request.device_ids.clone());
        }
        let any_gpu = driver.is_empty() && capabilities.iter().flatten().any(|capability| capability == "gpu");
        let mut kinds = GPUS.iter().filter(|(vendor, _)| any_gpu || vendor == driver);
        let Some(file) = kinds.find_map(|(_, kind)| self.files.iter().rfind(|file| file.kind == *kind)) else {
            let capabilities: Vec<String> = capabilities.iter().map(|set| format!("[{}]", set.join(" "))).collect();
            return Err(EngineError::Internal(format!(
                "could not select device driver {driver:?} with capabilities: [{}]: no CDI file describes such a GPU. For \
                 NVIDIA, run `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml`{}",
                capabilities.join(" "),
                self.errors.concat()
            )));
        };
        let names = match usize::try_from(*count) {
            _ if !request.device_ids.is_empty() => request.device_ids.clone(),
            // One more than there are is enough to fail.
            Ok(count) => (0..count.min(file.devices.len() + 1)).map(|index| index.to_string()).collect(),
            Err(_) => vec!["all".to_owned()],
        };
        Ok(names.iter().map(|name| format!("{}={name}", file.kind)).collect())
    }
}

fn parse(path: &Path) -> std::result::Result<SpecFile, Box<dyn std::error::Error>> {
    // JSON is YAML, too.
    Ok(serde_saphyr::from_str(&std::fs::read_to_string(path)?)?)
}

impl Edits {
    fn add(&mut self, other: &Self) {
        fn new_ones<T: Clone + PartialEq>(to: &mut Vec<T>, from: &[T]) {
            for item in from {
                if !to.contains(item) {
                    to.push(item.clone());
                }
            }
        }
        new_ones(&mut self.env, &other.env);
        new_ones(&mut self.device_nodes, &other.device_nodes);
        new_ones(&mut self.mounts, &other.mounts);
        new_ones(&mut self.hooks, &other.hooks);
        new_ones(&mut self.additional_gids, &other.additional_gids);
    }

    pub(crate) fn set_variables(&self, env: &mut Vec<String>) {
        for variable in &self.env {
            env.retain(|other| other.split('=').next() != variable.split('=').next());
            env.push(variable.clone());
        }
    }

    pub(crate) fn mounts(&self) -> impl Iterator<Item = SpecMount> {
        self.mounts.iter().cloned().map(|mount| SpecMount {
            destination: mount.container_path,
            kind: mount.kind.unwrap_or_else(|| "bind".to_owned()),
            source: mount.host_path,
            options: mount.options,
        })
    }

    /// Blocks. A node without numbers has those of the host's node.
    pub(crate) fn devices(&self) -> Result<Vec<Device>> {
        let mut all = Vec::new();
        for node in self.device_nodes.iter().cloned() {
            let access = node.permissions.unwrap_or_else(|| "rwm".to_owned());
            let found = match (node.kind, node.major) {
                (Some(kind), Some(major)) => vec![Device {
                    path: node.path.into(),
                    kind,
                    major,
                    minor: node.minor,
                    mode: 0o666,
                    uid: 0,
                    gid: 0,
                    access,
                }],
                _ => devices::mapped(&DeviceMapping {
                    path_on_host: node.host_path.unwrap_or_else(|| node.path.clone()),
                    path_in_container: node.path,
                    cgroup_permissions: access,
                })?,
            };
            all.extend(found.into_iter().map(|device| Device {
                mode: node.file_mode.unwrap_or(device.mode) & 0o7777,
                uid: node.uid.unwrap_or(device.uid),
                gid: node.gid.unwrap_or(device.gid),
                ..device
            }));
        }
        Ok(all)
    }

    /// Adds the hooks to a runtime spec.
    pub(crate) fn add_hooks(&self, spec: &mut Value) {
        for name in HOOKS {
            let hooks: Vec<&Hook> = self.hooks.iter().filter(|hook| hook.hook_name == name).collect();
            if !hooks.is_empty() {
                spec["hooks"][name] = json!(hooks);
            }
        }
    }
}
