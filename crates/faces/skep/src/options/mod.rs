//! The daemon's options, merged from dockerd's flags and `daemon.json`.
//!
//! [`table`] lists every option and how skep handles it. An option that skep does not obey needs no other code. One
//! that it obeys has a field in [`DaemonConfig`], too.

mod builder;
mod config;
mod file;
mod flags;
mod parts;
mod table;
mod value_type;

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use serde_json::{Map, Value};

pub(crate) use config::{DEFAULT_HOST, DaemonConfig};
pub(crate) use flags::OptionFlags;
use table::{DaemonOption, Effect, OPTIONS};

/// Files that are tried in this order without `--config-file`. None of them has to exist.
const DEFAULT_FILES: [&str; 2] = ["/etc/skep/daemon.json", "/etc/docker/daemon.json"];

/// The options in force.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) config: DaemonConfig,
    /// Sentences for the log about options that have no effect.
    pub(crate) warnings: Vec<String>,
    flags: OptionFlags,
    /// By name, merged from flags and file.
    values: Map<String, Value>,
}

/// Result of a reload.
#[derive(Debug)]
pub(crate) struct Reload {
    /// The options now in force: the earlier ones with the changes that need no restart.
    pub(crate) options: Options,
    /// Names of options whose new value is in force.
    pub(crate) changed: Vec<&'static str>,
    /// Names of options whose new value waits for a restart of the daemon.
    pub(crate) need_restart: Vec<&'static str>,
}

impl Options {
    /// Configuration file that is read if no flag names another.
    pub(crate) fn default_file() -> Option<PathBuf> {
        DEFAULT_FILES.iter().map(PathBuf::from).find(|path| path.exists())
    }

    pub(crate) fn read(flags: OptionFlags) -> anyhow::Result<Self> {
        let path = match flags.text("config-file") {
            Some(path) => Some(PathBuf::from(path)),
            None => Self::default_file(),
        };
        let file = match &path {
            Some(path) => read_file(path, &flags)
                .with_context(|| format!("unable to configure the Docker daemon with file {}", path.display()))?,
            None => Map::new(),
        };
        Self::merge(flags, file, Path::new("/sys/fs/selinux/enforce").exists())
    }

    /// `selinux` says whether SELinux is enabled on the host.
    fn merge(flags: OptionFlags, file: Map<String, Value>, selinux: bool) -> anyhow::Result<Self> {
        let mut values = file;
        for (name, value) in &flags.0 {
            match (values.get_mut(name), value) {
                // Runtimes may be in both places.
                (Some(Value::Object(there)), Value::Object(more)) => there.extend(more.clone()),
                _ => drop(values.insert(name.clone(), value.clone())),
            }
        }
        let mut warnings = Vec::new();
        for option in OPTIONS {
            let Some(value) = values.get(option.name()) else { continue };
            match check(option, value, selinux) {
                OptionCheck::Fine => {}
                OptionCheck::Ignored(reason) => warnings.push(format!("{} has no effect: {reason}", option.title())),
                OptionCheck::Refused(reason) => bail!("{}: {reason}", option.title()),
            }
        }
        Self::new(flags, values, warnings)
    }

    fn new(flags: OptionFlags, values: Map<String, Value>, warnings: Vec<String>) -> anyhow::Result<Self> {
        let given = values.iter().filter(|(_, value)| !is_unset(value));
        let given = Value::Object(given.map(|(name, value)| (name.clone(), value.clone())).collect());
        let config: DaemonConfig = serde_json::from_value(given.clone()).with_context(|| {
            // The error does not say where it is, so each option is read alone.
            let is_invalid = |(name, value): &(&String, &Value)| {
                serde_json::from_value::<DaemonConfig>(serde_json::json!({ name.as_str(): value })).is_err()
            };
            let invalid = given.as_object().into_iter().flatten().find(is_invalid);
            format!("cannot read {}", invalid.map_or("the configuration", |(name, _)| name.as_str()))
        })?;
        config.check()?;
        Ok(Self { config, warnings, flags, values })
    }

    /// All values, with the defaults of the options that skep obeys.
    fn effective(&self) -> anyhow::Result<Map<String, Value>> {
        let mut values = self.values.clone();
        values.retain(|_, value| !is_unset(value));
        if let Value::Object(config) = serde_json::to_value(&self.config)? {
            values.extend(config);
        }
        Ok(values)
    }

    /// Reads the configuration file again, after a SIGHUP. After an error the earlier options stay in force.
    pub(crate) fn reload(&self) -> anyhow::Result<Reload> {
        Self::read(self.flags.clone()).and_then(|new| self.take(&new))
    }

    fn take(&self, new: &Self) -> anyhow::Result<Reload> {
        let (before, after) = (self.effective()?, new.effective()?);
        let differing = OPTIONS.iter().filter(|option| before.get(option.name()) != after.get(option.name()));
        let (reloadable, fixed): (Vec<&'static DaemonOption>, Vec<_>) = differing.partition(|option| option.reloadable);
        let mut values = self.values.clone();
        for option in &reloadable {
            match new.values.get(option.name()) {
                Some(value) => values.insert(option.name().to_owned(), value.clone()),
                None => values.remove(option.name()),
            };
        }
        let names = |options: Vec<&'static DaemonOption>| options.iter().map(|option| option.name()).collect();
        let options = Self::new(self.flags.clone(), values, new.warnings.clone())?;
        Ok(Reload { options, changed: names(reloadable), need_restart: names(fixed) })
    }
}

fn read_file(path: &Path, flags: &OptionFlags) -> anyhow::Result<Map<String, Value>> {
    file::parse(&file::decode(&std::fs::read(path)?)?, &flags.0)
}

/// dockerd treats an empty value as unset.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(_) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum OptionCheck {
    Fine,
    Ignored(&'static str),
    Refused(&'static str),
}

fn check(option: &DaemonOption, value: &Value, selinux: bool) -> OptionCheck {
    let is_among = |known: &[&str]| {
        let is_known = |value: &Value| known.contains(&value_type::as_go_prints(value).as_str());
        match value {
            Value::Array(list) => list.iter().all(is_known),
            value => is_known(value),
        }
    };
    if is_unset(value) || is_among(option.neutral) {
        return OptionCheck::Fine;
    }
    match option.effect {
        Effect::Obeyed | Effect::Inherent(_) => OptionCheck::Fine,
        Effect::Ignored(reason) => OptionCheck::Ignored(reason),
        Effect::Refused(_) if option.key == "selinux-enabled" && !selinux => {
            OptionCheck::Ignored("this host does not use SELinux")
        }
        Effect::Refused(reason) if is_among(option.tolerated) => OptionCheck::Ignored(reason),
        Effect::Refused(reason) => OptionCheck::Refused(reason),
    }
}

#[cfg(test)]
mod tests;
