//! Volumes that a volume plugin provides. The plugin owns the data. This host keeps only a description without a
//! `_data` directory, so that the volume never turns into an empty local volume while the plugin is unavailable.

use std::path::PathBuf;

use serde_json::{Value, json};
use skep_client::plugin::{Interface, Plugin, PluginError};
use skep_model::names::is_volume_name;

use super::VolumeStore;
use crate::boxed;
use crate::volume::types::Saved;
use crate::volume::{Result, Volume, VolumeError};

/// Calls a plugin about one volume.
pub(super) async fn call(driver: &str, method: &str, name: &str, mut arguments: Value) -> Result<Value> {
    arguments["Name"] = json!(name);
    let answer = async { Plugin::find(driver, Interface::VolumeDriver).await?.call(method, &arguments).await };
    let action = method.to_lowercase();
    answer.await.map_err(|error| match error {
        PluginError::NotFound(_) => {
            VolumeError::NotFound(format!("{action} {name}: error looking up volume plugin {driver}: {error}"))
        }
        _ => VolumeError::Internal(format!("{action} {name}: {error}")),
    })
}

/// Creates the volume, unless the plugin has it: another host may have created it on shared storage.
pub(super) async fn create(driver: &str, name: &str, saved: &Saved) -> Result<()> {
    if !call(driver, "Get", name, json!({})).await.is_ok_and(|answer| answer["Volume"].is_object()) {
        call(driver, "Create", name, json!({ "Opts": saved.options })).await?;
    }
    Ok(())
}

pub(super) async fn mount(driver: &str, name: &str, container_id: &str) -> Result<PathBuf> {
    let answer = call(driver, "Mount", name, json!({ "ID": container_id })).await?;
    let path = answer["Mountpoint"].as_str().map(PathBuf::from).filter(|path| path.is_absolute());
    path.ok_or_else(|| VolumeError::Internal(format!("mount {name}: plugin {driver} returned no absolute path")))
}

struct Discovery {
    warnings: Vec<String>,
    /// The error of a plugin that has not answered in time.
    timeout: Option<String>,
}

impl VolumeStore {
    /// Registers the volumes that plugins have and this host does not know, such as those of other hosts. Returns a
    /// warning for each failure.
    #[boxed]
    pub async fn discover(&self) -> Vec<String> {
        self.ask_plugins().await.warnings
    }

    /// Like [`Self::discover`], but fails if the volume is still unknown and a plugin was too slow: it may have it.
    pub(super) async fn seek(&self, name: &str) -> Result<()> {
        match self.ask_plugins().await.timeout {
            Some(timeout) if self.entry(name).is_err() => Err(VolumeError::Internal(format!(
                "cannot tell whether the volume {name} exists: {timeout}. Try again, or name the volume's driver"
            ))),
            Some(_) | None => Ok(()),
        }
    }

    async fn ask_plugins(&self) -> Discovery {
        let (mut warnings, mut timeout) = (Vec::new(), None);
        for plugin in Plugin::all(Interface::VolumeDriver).await {
            let plugin = match plugin {
                Ok(plugin) => plugin,
                Err(error) => {
                    warnings.push(timeout.insert(error.to_string()).clone());
                    continue;
                }
            };
            let answer = plugin.call("List", &json!({})).await.unwrap_or_else(|error| {
                warnings.push(format!("list {}: {error}", plugin.name()));
                if error.is_timeout() {
                    timeout = Some(error.to_string());
                }
                serde_json::Value::Null
            });
            for name in answer["Volumes"].as_array().into_iter().flatten().filter_map(|volume| volume["Name"].as_str())
            {
                if is_volume_name(name) && self.entry(name).is_err() {
                    let saved = Saved {
                        created_at: skep_os::clock::now(),
                        plugin: Some(plugin.name().to_owned()),
                        ..Saved::default()
                    };
                    warnings.extend(self.register(name, saved, None).await.err().map(|error| error.to_string()));
                }
            }
        }
        Discovery { warnings, timeout }
    }

    /// Like [`Self::inspect`], but asks plugins for an unknown volume, and for the mount point of theirs.
    #[boxed]
    pub async fn look_up(&self, name: &str) -> Result<Volume> {
        if self.entry(name).is_err() {
            self.seek(name).await?;
        }
        let mut volume = self.inspect(name)?;
        if let Some(driver) = self.entry(name)?.saved.plugin {
            let answer = call(&driver, "Get", name, json!({})).await?;
            volume.mountpoint = answer["Volume"]["Mountpoint"].as_str().unwrap_or_default().into();
        }
        Ok(volume)
    }
}
