//! Reads a tree of options from dotted keys, as in Traefik's labels. Reading an option removes it, so whatever is left
//! at the end is unknown.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use ipnet::IpNet;
use skep_model::Labels;
use skep_model::time::parse_go_duration;

use crate::{Files, Result};

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Options {
    /// The prefix that was removed from all keys. Error messages put it back.
    path: String,
    /// Values by the rest of their keys. The label that is exactly `path` has the empty key.
    values: Labels,
}

impl Options {
    /// Keys are not case-sensitive, and `list[0]` is the section `0` of `list`.
    pub(crate) fn new(labels: &Labels) -> Self {
        let key = |key: &str| key.to_lowercase().replace('[', ".").replace(']', "");
        Self { path: String::new(), values: labels.iter().map(|(name, value)| (key(name), value.clone())).collect() }
    }

    fn name(&self, key: &str) -> String {
        format!("{}.{key}", self.path).trim_matches('.').to_owned()
    }

    pub(crate) fn invalid(&self, key: &str, reason: impl Display) -> String {
        format!("{}: {reason}", self.name(key))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Passes the options to `read`, and fails if it leaves one of them unread.
    pub(crate) fn read<T>(mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let value = read(&mut self)?;
        self.finish().map(|()| value)
    }

    pub(crate) fn finish(&self) -> Result<()> {
        let names: Vec<String> = self.values.keys().map(|key| self.name(key)).collect();
        if names.is_empty() { Ok(()) } else { Err(format!("{}: unknown or unsupported option", names.join(", "))) }
    }

    pub(crate) fn section(&mut self, key: &str) -> Self {
        let prefix = format!("{key}.");
        let below = self.values.extract_if(.., |name, _| name == key || name.starts_with(&prefix));
        let values = below.map(|(name, value)| (name.get(prefix.len()..).unwrap_or_default().to_owned(), value));
        Self { values: values.collect(), path: self.name(key) }
    }

    /// Reads a section that is switched on by `key=true` or by any option in it.
    pub(crate) fn switched<T>(&mut self, key: &str, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        let mut section = self.section(key);
        let is_on = section.flag_or("", !section.is_empty())?;
        is_on.then(|| section.read(read)).transpose()
    }

    /// The sections below `key`, by the names that the user gave them.
    pub(crate) fn named(&mut self, key: &str) -> BTreeMap<String, Self> {
        self.section(key).split()
    }

    pub(crate) fn split(&mut self) -> BTreeMap<String, Self> {
        let mut sections = BTreeMap::new();
        for (key, value) in std::mem::take(&mut self.values) {
            let (name, rest) = key.split_once('.').unwrap_or((&key, ""));
            let empty = || Self { path: self.name(name), values: Labels::new() };
            sections.entry(name.to_owned()).or_insert_with(empty).values.insert(rest.to_owned(), value);
        }
        sections
    }

    pub(crate) fn map(&mut self, key: &str) -> Labels {
        self.section(key).values
    }

    pub(crate) fn set(&mut self, key: &str, value: impl Display) {
        self.values.insert(key.to_owned(), value.to_string());
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &String> {
        self.values.keys()
    }

    /// Returns an option's value, and leaves it unread.
    pub(crate) fn peek(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str)
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.values.contains_key(key)
    }

    /// An empty value counts as absent: it is what an unset variable in a stack file gives.
    pub(crate) fn text(&mut self, key: &str) -> Option<String> {
        self.values.remove(key).filter(|text| !text.is_empty())
    }

    pub(crate) fn with<T, E: Display>(
        &mut self,
        key: &str,
        parse: impl FnOnce(&str) -> std::result::Result<T, E>,
    ) -> Result<Option<T>> {
        self.text(key).map(|text| parse(text.trim()).map_err(|error| self.invalid(key, error))).transpose()
    }

    pub(crate) fn get<T: FromStr<Err: Display>>(&mut self, key: &str) -> Result<Option<T>> {
        self.with(key, str::parse)
    }

    pub(crate) fn required<T: FromStr<Err: Display>>(&mut self, key: &str) -> Result<T> {
        self.get(key)?.ok_or_else(|| self.invalid(key, "a value is required"))
    }

    pub(crate) fn choice<T: Copy>(&mut self, key: &str, choices: &[(&str, T)]) -> Result<Option<T>> {
        self.with(key, |text| {
            let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|(_, value)| *value);
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            chosen.ok_or_else(|| format!("must be one of {}", names.join(", ")))
        })
    }

    pub(crate) fn flag(&mut self, key: &str) -> Result<bool> {
        self.flag_or(key, false)
    }

    pub(crate) fn flag_or(&mut self, key: &str, default: bool) -> Result<bool> {
        Ok(self.choice(key, &[("true", true), ("false", false), ("1", true), ("0", false)])?.unwrap_or(default))
    }

    /// Reads a duration in Go's syntax. A number without a unit means seconds.
    pub(crate) fn duration(&mut self, key: &str) -> Result<Option<Duration>> {
        self.with(key, |text| {
            let nanos = parse_go_duration(text).or_else(|| parse_go_duration(&format!("{text}s")));
            nanos.and_then(|nanos| nanos.try_into().ok()).map(Duration::from_nanos).ok_or("must be a duration like 10s")
        })
    }

    pub(crate) fn words(&mut self, key: &str) -> Vec<String> {
        let text = self.text(key).unwrap_or_default();
        text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
    }

    pub(crate) fn list<T: FromStr<Err: Display>>(&mut self, key: &str) -> Result<Vec<T>> {
        self.words(key).iter().map(|word| word.parse().map_err(|error| self.invalid(key, error))).collect()
    }

    pub(crate) fn networks(&mut self, key: &str) -> Result<Vec<IpNet>> {
        self.words(key).iter().map(|word| network(word).map_err(|error| self.invalid(key, error))).collect()
    }

    /// Reads an option that lists files, and returns their joined contents. Secrets stand in for files: the last part
    /// of each path is a secret's name.
    pub(crate) fn files(&mut self, key: &str, files: &Files) -> Result<String> {
        let paths = self.words(key);
        let contents = paths.iter().map(|path| {
            let name = if files.contains_key(path) { path } else { path.rsplit('/').next().unwrap_or(path) };
            let missing = || self.invalid(key, format!("there is no secret {name} with the label skep.proxy=file"));
            files.get(name).map(|content| format!("{}\n", content.trim_start_matches('\u{feff}'))).ok_or_else(missing)
        });
        contents.collect()
    }
}

pub(crate) fn network(text: &str) -> Result<IpNet> {
    let parsed = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    parsed.map_err(|_| format!("{text} is not an IP address or a network"))
}
