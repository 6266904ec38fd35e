//! `Catalogue`: reads the templates' files, and searches them. No symbolic link is followed below the catalogue's root.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde::Deserialize;
use skep_compose::{FileError, Files, Kind, path, read_text};
use skep_model::Timestamp;

use crate::Result;
use crate::bodies::{CatalogueList, CatalogueRow, TemplateAnswers, TemplateProject};
use crate::convert::{Template, convert};
use crate::generator::Generator;
use crate::limits::{self, shown};

const MAX_TAGS: usize = 20;

/// Two catalogues are equal if they have the same source and templates.
#[derive(PartialEq)]
pub struct Catalogue {
    source: String,
    entries: BTreeMap<String, Result<Entry>>,
}

struct Entry {
    template: Template,
    /// The result of a trial conversion, which is made when the template is first listed.
    trial: OnceLock<Result<CatalogueRow>>,
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.template == other.template
    }
}

/// The part of `meta.json` that is shown.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Meta {
    name: String,
    description: String,
    version: String,
    tags: Vec<String>,
}

impl Catalogue {
    /// Reads the catalogue in the absolute folder `root`. `source` is the catalogue's name in messages.
    pub fn read(files: &dyn Files, root: &str, source: &str) -> Result<Self> {
        let folder = path::join(root, "blueprints");
        let names = match files.entry(&folder).map(|entry| entry.kind) {
            Ok(Kind::Folder) => files.list(&folder),
            Ok(_) => Err(FileError::Missing),
            Err(error) => Err(error),
        };
        let names = names.map_err(|error| match error {
            FileError::Missing => format!("{source} is no catalogue in Dokploy's format: it has no folder blueprints"),
            _ => format!("cannot read the catalogue {source}: {error}"),
        })?;
        if names.len() > limits::TEMPLATES {
            return Err(format!("the catalogue {source} has more than {} templates", limits::TEMPLATES));
        }
        let mut entries = BTreeMap::new();
        let mut bytes = 0;
        for name in names {
            let folder = path::join(&folder, &name);
            let template = match files.entry(&folder).map(|entry| entry.kind) {
                Ok(Kind::File) => continue,
                Ok(Kind::Folder) => read_template(files, &folder, &name, &mut bytes),
                _ => Err("it is no plain folder".to_owned()),
            };
            if bytes > limits::CATALOGUE_BYTES {
                return Err(format!("the catalogue {source} has more than {} MiB", limits::CATALOGUE_BYTES >> 20));
            }
            // With quotes, an invalid name such as "umami " cannot take the place of a valid name.
            let key = if shown(&name) == name { name } else { shown(&format!("{name:?}")) };
            let entry = template.map(|template| Entry { template, trial: OnceLock::new() });
            entries.insert(key, entry.map_err(|reason| shown(&reason)));
        }
        Ok(Self { source: source.to_owned(), entries })
    }

    /// Lists the templates that have all words of `search` in their name, title, description or tags.
    pub fn list(&self, search: &str) -> CatalogueList {
        let search = search.to_lowercase();
        let mut list = CatalogueList { source: self.source.clone(), ..CatalogueList::default() };
        for (name, entry) in &self.entries {
            let described = entry.as_ref().map(|entry| &entry.template.row);
            let about = described.map(|row| format!("{} {} {}", row.title, row.description, row.tags.join(" ")));
            let text = format!("{name} {}", about.unwrap_or_default()).to_lowercase();
            if !search.split_whitespace().all(|word| text.contains(word)) {
                continue;
            }
            match entry.as_ref().and_then(|entry| entry.trial.get_or_init(|| try_out(&entry.template)).as_ref()) {
                Ok(row) => list.templates.push(row.clone()),
                Err(reason) => drop(list.skipped.insert(name.clone(), reason.clone())),
            }
        }
        list
    }

    /// Makes a project from a template. Returns `None` if the catalogue has no template of that name.
    pub fn project(
        &self,
        name: &str,
        answers: &TemplateAnswers,
        generator: &Generator<'_>,
    ) -> Option<Result<TemplateProject>> {
        let project = match self.entries.get(name)? {
            Ok(entry) => convert(&entry.template, answers, generator),
            Err(reason) => Err(reason.clone()),
        };
        Some(project.map_err(|reason| format!("cannot use the template {name}: {}", shown(&reason))))
    }
}

/// Converts a template without answers and with fixed secrets, to learn whether it is valid and what it asks for.
fn try_out(template: &Template) -> Result<CatalogueRow> {
    let generator = Generator { now: Timestamp::ZERO, random: &|| 16 };
    convert(template, &TemplateAnswers::default(), &generator)
        .map(|project| project.template)
        .map_err(|reason| shown(&reason))
}

fn read_template(files: &dyn Files, folder: &str, name: &str, bytes_read: &mut usize) -> Result<Template> {
    // The name becomes that of a folder on the user's machine.
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
        && name.len() <= limits::NAME_BYTES;
    if !is_valid {
        return Err(format!("its name must be up to {} letters, digits and . _ -", limits::NAME_BYTES));
    }
    let meta: Meta = match read_file(files, folder, "meta.json", bytes_read)? {
        Some(text) => serde_json::from_str(&text).map_err(|error| format!("meta.json is invalid: {error}"))?,
        None => Meta::default(),
    };
    let row = CatalogueRow {
        name: name.to_owned(),
        title: shown(if meta.name.is_empty() { name } else { &meta.name }),
        description: shown(&meta.description),
        version: shown(&meta.version),
        tags: meta.tags.iter().take(MAX_TAGS).map(|tag| shown(tag)).collect(),
        host_access: Vec::new(),
    };
    let mut required =
        |file: &str| read_file(files, folder, file, bytes_read)?.ok_or_else(|| format!("it has no {file}"));
    Ok(Template { row, compose: required("docker-compose.yml")?, config: required("template.toml")? })
}

/// Returns `None` if the file does not exist. Adds the bytes that it has read to `bytes_read`.
fn read_file(files: &dyn Files, folder: &str, name: &str, bytes_read: &mut usize) -> Result<Option<String>> {
    let path = path::join(folder, name);
    let bytes = match files.entry(&path).map(|entry| entry.kind) {
        Ok(Kind::File) => files.read(&path, limits::FILE_BYTES),
        Ok(_) => return Err(format!("{name} is no plain file")),
        Err(error) => Err(error),
    };
    *bytes_read += match &bytes {
        Ok(bytes) => bytes.len(),
        Err(FileError::TooLarge) => limits::FILE_BYTES as usize,
        Err(_) => 0,
    };
    match bytes {
        Ok(bytes) => read_text(&bytes).map(Some).ok_or_else(|| format!("{name} is no text")),
        Err(FileError::Missing) => Ok(None),
        Err(FileError::TooLarge) => Err(format!("{name} has more than {} MiB", limits::FILE_BYTES >> 20)),
        Err(error) => Err(format!("cannot read {name}: {error}")),
    }
}
