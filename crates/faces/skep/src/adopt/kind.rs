//! The kinds of object that `skep adopt` creates through skep's API: volumes, networks and containers. Each kind has
//! its API path, and a rule for when two objects count as equal.

use std::path::Path;

use anyhow::{Context, anyhow};
use serde_json::Value;
use skep_cli::escaped;

use super::compare;
use super::source::{Object, text};

/// A kind of object that a request creates.
pub(super) struct Kind {
    pub(super) name: &'static str,
    /// End of the path that inspects one.
    pub(super) inspection: &'static str,
    /// Member of the inspection that names the directory for its files.
    files_at: &'static str,
    /// The members of the request that are compared with the inspection.
    settings: &'static [&'static str],
}

pub(super) const VOLUME: Kind = Kind { name: "volume", inspection: "", files_at: "/Mountpoint", settings: &[] };
pub(super) const NETWORK: Kind = Kind {
    name: "network",
    inspection: "",
    files_at: "",
    settings: &["/Internal", "/Labels", "/Options", "/IPAM/Config"],
};
pub(super) const CONTAINER: Kind = Kind {
    name: "container",
    inspection: "/json",
    files_at: "/GraphDriver/Data/UpperDir",
    settings: &[
        "/Entrypoint",
        "/Cmd",
        "/Env",
        "/User",
        "/Labels",
        "/HostConfig/Binds",
        "/HostConfig/Mounts",
        "/HostConfig/PortBindings",
    ],
};

impl Kind {
    pub(super) fn path(&self, name: &str) -> String {
        format!("/{}s/{}", self.name, escaped(name))
    }

    pub(super) fn conflict(&self, name: &str, difference: &str) -> anyhow::Error {
        let kind = self.name;
        anyhow!("skep has another {kind} with this name ({difference}): remove that, or add `--skip {kind}/{name}`")
    }

    /// Compares `object` with the inspection of skep's.
    pub(super) fn difference(&self, object: &Object, found: &Value) -> anyhow::Result<Option<String>> {
        for setting in self.settings {
            let present = found["Config"].pointer(setting).or(found.pointer(setting)).unwrap_or(&Value::Null);
            if object.request.pointer(setting).is_some_and(|wanted| !compare::has_setting(present, wanted)) {
                return Ok(Some(format!("{} differs", setting.trim_start_matches('/'))));
            }
        }
        object.files.as_ref().map_or(Ok(None), |files| compare::files(files, self.directory(found)?))
    }

    pub(super) fn directory<'a>(&self, found: &'a Value) -> anyhow::Result<&'a Path> {
        found.pointer(self.files_at).map(text).map(Path::new).context("the daemon named no directory")
    }
}
