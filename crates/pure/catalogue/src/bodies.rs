//! The inputs and results of a catalogue, which are also the JSON bodies of the routes below `/skep/catalogue`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The templates of a catalogue that match a search.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CatalogueList {
    /// The catalogue's git URL or folder; empty if the swarm has no catalogue.
    pub source: String,
    pub templates: Vec<CatalogueRow>,
    /// The reasons why templates cannot be used, by their names.
    pub skipped: BTreeMap<String, String>,
}

/// The description of a template, as its authors wrote it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct CatalogueRow {
    pub name: String,
    pub title: String,
    pub description: String,
    pub version: String,
    pub tags: Vec<String>,
    /// A line for each thing that the template asks of the host, such as the daemon's socket or a published port.
    pub host_access: Vec<String>,
}

/// The user's answers to the questions of a template. It has no `Debug`, which would show secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "PascalCase")]
pub struct TemplateAnswers {
    /// The domain of the site. Further sites of the template get names below it.
    pub domain: String,
    /// The values of variables that the template requires and does not set.
    pub values: BTreeMap<String, String>,
}

/// A Compose project that was made from a template, or the questions that must be answered first.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TemplateProject {
    pub template: CatalogueRow,
    pub lacks_domain: bool,
    /// The variables that need a value, each with the template's explanation, which may be empty.
    pub lacks_values: BTreeMap<String, String>,
    /// Texts by path; empty while an answer is lacking. Each reply has new secrets.
    pub files: BTreeMap<String, String>,
    /// Paths of the files that have secrets.
    pub private_files: Vec<String>,
    #[serde(rename = "URLs")]
    pub urls: Vec<String>,
    /// The variables that a deploy would take from the user's shell, if the shell has them.
    pub shell_variables: Vec<String>,
}
