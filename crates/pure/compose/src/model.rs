//! Merges the Compose files of a project into one tree, the *model*. The model uses Compose's long syntax and absolute
//! paths. `normalize` later adds implied values, such as the names of resources.
//!
//! Each YAML document goes through three steps: its variables are substituted, its `include` and `extends` are
//! resolved, and it is merged into the documents before it. The result is validated and expanded to the long syntax
//! after every document. Docker Compose does the same, so that skep and Compose refuse the same files.

use crate::expand::expand;
use crate::interpolate::interpolate;
use crate::merge::{Resets, merge};
use crate::problem::Problem;
use crate::project::Role;
use crate::reader::Reader;
use crate::schema::check::{check, wrong_kind};
use crate::schema::{MAPPING, PROJECT};
use crate::tree::{Node, Value};
use crate::unique::drop_duplicates;
use crate::variables::Variables;
use crate::yaml;

mod complete;
mod extends;
mod include;
mod paths;

pub(crate) use complete::CONTENT_OF_VARIABLE;

/// The context of the files of one project: the main one, or one that is included.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    /// Folder at which relative paths begin.
    pub(crate) directory: &'a str,
    pub(crate) variables: &'a Variables<'a>,
    /// First files of the projects on the way to this one, and of this one.
    pub(crate) chain: &'a [&'a str],
}

/// Returns the documents of files, in order. Each item of `files` is an absolute path.
pub(crate) fn read_documents(reader: &mut Reader, files: &[Node]) -> Result<Vec<Node>, Problem> {
    let mut documents = Vec::new();
    for file in files {
        let text = reader.read(file, Role::Compose)?;
        documents.extend(yaml::parse(reader, &text)?);
    }
    Ok(documents)
}

pub(crate) fn build(reader: &mut Reader, scope: Scope, documents: Vec<Node>) -> Result<Node, Problem> {
    let mut model = Node::default();
    for mut document in documents {
        let resets = prepare(reader, scope, &mut document)?;
        include::apply(reader, scope, &mut document, &resets)?;
        extends::apply(reader, scope, &mut document, &resets)?;
        add(reader, &mut model, document, &resets)?;
        check(&PROJECT, &model, "the file")?;
        if let Some(version) = model.remove("version") {
            reader.warn(version.key_position(), "the key version is obsolete and has no effect: remove it");
        }
        expand_all(reader, &mut model)?;
    }
    complete::add_defaults(&mut model);
    complete::check_combinations(&model)?;
    paths::make_absolute(reader, scope, &mut model)?;
    complete::read_variables(reader, scope.variables, &mut model)?;
    Ok(model)
}

/// Interpolates a document, and returns the places of its `!reset` and `!override`.
fn prepare(reader: &mut Reader, scope: Scope, document: &mut Node) -> Result<Resets, Problem> {
    if !document.is_map() {
        return Err(document.problem("a Compose file must be a mapping with keys such as services"));
    }
    let resets = Resets::take_from(document);
    if let Some(services) = document.get("services").filter(|services| !services.is_map()) {
        return Err(wrong_kind(MAPPING, services, "services"));
    }
    interpolate(reader, scope.variables, &PROJECT, document)?;
    Ok(resets)
}

fn add(reader: &mut Reader, model: &mut Node, document: Node, resets: &Resets) -> Result<(), Problem> {
    let at = document.at.clone();
    resets.apply(model);
    merge(reader, &PROJECT, model, document)?;
    reader.spend_merge(model, &at)?;
    drop_duplicates(&PROJECT, model)
}

fn expand_all(reader: &mut Reader, model: &mut Node) -> Result<(), Problem> {
    expand(reader, &PROJECT, model)?;
    // An empty server is none, so that `dns: ${DNS:-}` can be left unset.
    for (_, service) in model.map_mut("services") {
        if let Some(Value::List(servers)) = service.get_mut("dns").map(|dns| &mut dns.value) {
            servers.retain(|server| server.as_str() != Some(""));
        }
    }
    // Long forms show more duplicates, such as a port that is also in a range.
    drop_duplicates(&PROJECT, model)
}
