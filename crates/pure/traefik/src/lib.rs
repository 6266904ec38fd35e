//! Plans the migration from a running Traefik to skep's built-in proxy.
//!
//! Traefik's flags, variables, labels and files become settings, secrets and certificates. A report names everything
//! that is not taken over, with the reason.
//!
//! This crate must not know how files are read. When [`plan`] needs a file, it asks its caller for that file.
//!
//! Read first: [`plan`], then `sources` (what Traefik reads) and [`verify`].
#![forbid(unsafe_code)]

mod acme;
mod definitions;
mod document;
mod options;
mod sources;
#[cfg(test)]
mod tests;
pub mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Serialize;
use skep_model::Labels;
use skep_model::routing::proxy::Purpose;
use skep_model::routing::take_over::{self, ImportedCertificate, Stage};

/// A Traefik as its container shows it.
#[derive(Clone, Default)]
pub struct Installation {
    /// Name of the service or of the plain container.
    pub name: String,
    /// The container's program and arguments.
    pub command: Vec<String>,
    pub variables: Labels,
    pub working_directory: String,
    /// Labels of the service or of the plain container.
    pub labels: Labels,
    pub ports: Vec<Port>,
    /// Labels of all other services, which may name files in Traefik's container.
    pub routed: Vec<Labels>,
    /// The answers to [`Stop::Needs`], by the path that was asked for.
    pub files: BTreeMap<String, Found>,
}

/// The file at a path, or all files below it, by their own paths. It is empty if the path does not exist.
pub type Found = BTreeMap<String, Vec<u8>>;

#[derive(Clone, Copy, Debug)]
pub struct Port {
    pub target: u16,
    pub published: u16,
    pub is_tcp: bool,
    /// `None` for all addresses.
    pub address: Option<IpAddr>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    /// The caller must add this absolute path of Traefik's container to [`Installation::files`], and ask again.
    Needs(String),
    Cannot(String),
}

/// It has no `Debug`, which would show keys.
#[derive(Default)]
pub struct Plan {
    /// All settings of the proxy, in the stage [`Stage::Prepared`].
    pub settings: Labels,
    /// Secrets to make, by the path that Traefik's configuration has for them.
    pub secrets: BTreeMap<String, (Purpose, String)>,
    pub certificates: Vec<ImportedCertificate>,
    pub report: Report,
}

/// The report shows no value of an option, since some are credentials.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    pub traefik: String,
    pub ports: BTreeSet<u16>,
    pub taken: BTreeSet<String>,
    pub not_needed: BTreeSet<Remark>,
    pub left_behind: BTreeSet<Remark>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Remark {
    pub what: String,
    pub why: String,
}

impl Report {
    fn skip(&mut self, what: &str, why: &str) {
        self.not_needed.insert(Remark { what: what.to_owned(), why: why.to_owned() });
    }

    fn leave(&mut self, what: &str, why: &str) {
        self.left_behind.insert(Remark { what: what.to_owned(), why: why.to_owned() });
    }
}

impl Plan {
    /// Returns the contents of the secrets that stand in for files, by path.
    pub fn files(&self) -> BTreeMap<String, String> {
        let files = self.secrets.iter().filter(|(_, (purpose, _))| *purpose == Purpose::File);
        files.map(|(path, (_, text))| (path.clone(), text.clone())).collect()
    }
}

/// `present` has the proxy's settings. Those that Traefik's configuration does not touch are kept.
pub fn plan(traefik: &Installation, present: &Labels) -> Result<Plan, Stop> {
    let mut plan = Plan::default();
    plan.report.traefik.clone_from(&traefik.name);
    let mut settings = sources::read_static(traefik, &mut plan.report)?;
    let from_files = sources::read_dynamic(traefik, &settings, &mut plan.report)?;
    options::adopt_entry_points(traefik, &mut settings, &mut plan.report)?;
    definitions::adopt(traefik, from_files, &mut settings, &mut plan)?;
    acme::adopt(traefik, present, &mut settings, &mut plan)?;
    options::adopt_files(traefik, &mut settings, &mut plan)?;
    options::sift(&mut settings, &mut plan);
    plan.report.taken.extend(settings.keys().map(|key| options::object_of(key)));
    plan.settings = options::merge(present, settings);
    plan.settings.insert(take_over::FROM.to_owned(), traefik.name.clone());
    plan.settings.insert(take_over::STAGE.to_owned(), Stage::Prepared.name().to_owned());
    Ok(plan)
}

impl Installation {
    /// `path` is as the configuration has it, and may be relative.
    fn below(&self, path: &str) -> Result<&Found, Stop> {
        let folder = if path.starts_with('/') { "" } else { self.working_directory.trim_end_matches('/') };
        let absolute = format!("{folder}/{}", path.trim_start_matches("./").trim_matches('/'));
        self.files.get(&absolute).ok_or(Stop::Needs(absolute))
    }

    fn text(&self, path: &str) -> Result<Option<String>, Stop> {
        Ok(self.below(path)?.values().next().and_then(|bytes| skep_compose::read_text(bytes)))
    }

    /// Reads an option that has either the path of a PEM file or its content.
    fn pem(&self, value: &str) -> Result<Option<String>, Stop> {
        if value.contains("-----BEGIN") { Ok(Some(value.to_owned())) } else { self.text(value) }
    }
}

/// Removes a section, and returns its options by the rest of their keys.
fn take_section(options: &mut Labels, section: &str) -> Labels {
    let prefix = format!("{section}.");
    let below = options.extract_if(.., |key, _| key == section || key.starts_with(&prefix));
    below.map(|(key, value)| (key.get(prefix.len()..).unwrap_or_default().to_owned(), value)).collect()
}

/// Returns the names of the sections directly below `section`.
fn names(options: &Labels, section: &str) -> BTreeSet<String> {
    let rests = options.keys().filter_map(|key| key.strip_prefix(section)?.strip_prefix('.'));
    rests.filter_map(|rest| rest.split('.').next()).map(str::to_owned).collect()
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
