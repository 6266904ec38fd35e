//! The parser of `template.toml`, which has a template's variables, domains, environment and files.
//!
//! Like Dokploy, it ignores keys that it does not know, and entries of `mounts` that describe no file.

use std::collections::BTreeMap;

use toml::de::{DeTable, DeValue};

use crate::env_file::EnvLine;
use crate::{Result, limits};

/// The texts may have `${…}` in them.
pub(crate) struct Config {
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) domains: Vec<Domain>,
    pub(crate) env: Vec<EnvLine>,
    pub(crate) files: Vec<File>,
}

pub(crate) struct Domain {
    pub(crate) service: String,
    pub(crate) port: u16,
    pub(crate) host: String,
    /// A prefix such as `/api`; empty for the whole site.
    pub(crate) path: String,
    /// The service gets the requests without the prefix.
    pub(crate) strips_path: bool,
}

pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) content: String,
}

pub(crate) fn parse(text: &str) -> Result<Config> {
    let mended;
    let root = match DeTable::parse(text) {
        Ok(root) => root,
        Err(_) => {
            mended = mend(text);
            DeTable::parse(&mended).map_err(|error| {
                let offset = error.span().map_or(0, |span| span.start);
                let line = 1 + mended.bytes().take(offset).filter(|byte| *byte == b'\n').count();
                format!("template.toml:{line}: invalid TOML: {}", error.message())
            })?
        }
    };
    let root = DeValue::Table(root.into_inner());
    let section = |key: &str| get(&root, "config").and_then(|config| get(config, key));
    let (domains, mounts) = (items(section("domains")), items(section("mounts")));
    if domains.len().max(mounts.len()) > limits::ITEMS {
        return Err(format!("it has more than {} domains or files", limits::ITEMS));
    }
    let file = |mount| Some(File { path: text_of(mount, "filePath")?, content: text_of(mount, "content")? });
    Ok(Config {
        variables: get(&root, "variables").map(scalars).unwrap_or_default().into_iter().collect(),
        domains: domains.into_iter().filter_map(|entry| domain(entry).transpose()).collect::<Result<_>>()?,
        env: section("env").map(env_lines).transpose()?.unwrap_or_default(),
        files: mounts.into_iter().filter_map(file).collect(),
    })
}

/// Mends two mistakes that published templates have: a backslash that begins no escape, and `mounts = []` before
/// `[[config.mounts]]`. The numbers of the lines stay the same.
fn mend(text: &str) -> String {
    const MAX_BACKSLASHES: usize = 100;
    let mut text = match text.contains("[[config.mounts]]") {
        true => text.replacen("\nmounts = []\n", "\n\n", 1),
        false => text.to_owned(),
    };
    for _ in 0..MAX_BACKSLASHES {
        let offset = DeTable::parse(&text).err().and_then(|error| error.span()).map(|span| span.start);
        match offset {
            Some(offset) if text.get(..offset).is_some_and(|before| before.ends_with('\\')) => {
                text.insert(offset, '\\')
            }
            _ => break,
        }
    }
    text
}

fn domain(entry: &DeValue<'_>) -> Result<Option<Domain>> {
    let Some(service) = text_of(entry, "serviceName") else { return Ok(None) };
    let port = text_of(entry, "port").and_then(|port| port.parse().ok()).filter(|port| *port > 0);
    let port = port.ok_or_else(|| format!("the domain of {service} needs a port from 1 to 65535"))?;
    let path = text_of(entry, "path").unwrap_or_default().trim_end_matches('/').to_owned();
    // A comma or a backquote would add a route to the label.
    let is_in_path = |letter: char| letter.is_ascii_alphanumeric() || "/._~-".contains(letter);
    if !path.is_empty() && (!path.starts_with('/') || !path.chars().all(is_in_path)) {
        return Err(format!("the domain of {service} has the invalid path {path:?}"));
    }
    let host = text_of(entry, "host").unwrap_or_else(|| "${domain}".to_owned());
    let strips_path = !path.is_empty() && get(entry, "stripPath").and_then(DeValue::as_bool) == Some(true);
    Ok(Some(Domain { service, port, host, path, strips_path }))
}

/// `env` is a table, or a list of `NAME=value` and of tables.
fn env_lines(env: &DeValue<'_>) -> Result<Vec<EnvLine>> {
    let mut lines = Vec::new();
    for item in [env].into_iter().chain(items(Some(env))) {
        match item.as_str() {
            Some(line) => lines.push(EnvLine::parse(line)),
            None => lines.extend(scalars(item).iter().map(|(name, value)| EnvLine::of_table(name, value))),
        }
    }
    lines.into_iter().collect()
}

fn get<'a, 'i>(table: &'a DeValue<'i>, key: &str) -> Option<&'a DeValue<'i>> {
    table.get(key).map(toml::Spanned::get_ref)
}

fn items<'a, 'i>(list: Option<&'a DeValue<'i>>) -> Vec<&'a DeValue<'i>> {
    list.and_then(DeValue::as_array).into_iter().flat_map(|list| list.iter()).map(toml::Spanned::get_ref).collect()
}

fn text_of(table: &DeValue<'_>, key: &str) -> Option<String> {
    get(table, key).and_then(scalar)
}

/// Returns the entries of a table that are no list or table, in the order of the file.
fn scalars(table: &DeValue<'_>) -> Vec<(String, String)> {
    let mut entries = Vec::from_iter(table.as_table().into_iter().flat_map(|table| table.iter()));
    entries.sort_by_key(|(key, _)| key.span().start);
    entries.iter().filter_map(|(key, value)| Some((key.get_ref().to_string(), scalar(value.get_ref())?))).collect()
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix()).ok().map(|it| it.to_string()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        DeValue::Datetime(time) => Some(time.to_string()),
        DeValue::Array(_) | DeValue::Table(_) => None,
    }
}
