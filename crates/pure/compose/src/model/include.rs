//! `include`: loads other projects, each with its own folder and `.env`, and adds their resources to a document.

use super::{Scope, build, read_documents};
use crate::expand::expand;
use crate::merge::{Resets, merge};
use crate::problem::Problem;
use crate::reader::Reader;
use crate::schema::check::{check, wrong_kind};
use crate::schema::{INCLUDE, LIST, MAPPING, PROJECT};
use crate::tree::Node;
use crate::{env_files, limits, path};

const SECTIONS: [&str; 6] = ["services", "volumes", "networks", "secrets", "configs", "models"];

pub(super) fn apply(reader: &mut Reader, scope: Scope, document: &mut Node, resets: &Resets) -> Result<(), Problem> {
    let Some(mut includes) = document.remove("include").filter(|includes| !includes.is_null()) else { return Ok(()) };
    if !includes.is_list() {
        return Err(wrong_kind(LIST, &includes, "include"));
    }
    for mut include in includes.take_items() {
        check(&INCLUDE, &include, "an item of include")?;
        expand(reader, &INCLUDE, &mut include)?;
        let model = load(reader, scope, &include)?;
        import(reader, model, document, resets)?;
    }
    Ok(())
}

fn load(reader: &mut Reader, scope: Scope, include: &Node) -> Result<Node, Problem> {
    let absolute = |file: &Node| super::paths::local_file(scope.directory, file);
    let files = include.list("path").iter().map(absolute).collect::<Result<Vec<Node>, Problem>>()?;
    let first = files.first().ok_or_else(|| include.problem("an item of include needs a path"))?;
    let first_path = first.printed();
    if scope.chain.contains(&first_path.as_str()) {
        return Err(first.problem("include cycle: this file is already being included"));
    }
    if scope.chain.len() > limits::CHAIN {
        return Err(first.problem(format!("files include each other more than {} levels deep", limits::CHAIN)));
    }
    let documents = read_documents(reader, &files)?;

    let directory = match include.text("project_directory").filter(|directory| !directory.is_empty()) {
        Some(directory) => path::join(scope.directory, directory),
        None => path::parent(&first_path).to_owned(),
    };
    let mut variable_files = include.list("env_file").iter().map(absolute).collect::<Result<Vec<Node>, Problem>>()?;
    if variable_files.is_empty() {
        variable_files.extend(env_files::default_file(reader, &directory));
    }
    variable_files.retain(|file| file.as_str() != Some("/dev/null"));
    if let Some(unread) = &mut reader.unread_files {
        unread.extend(variable_files.drain(..).map(|file| file.printed()));
    }
    let mut variables = scope.variables.inner();
    env_files::add_to_variables(reader, &variable_files, &mut variables)?;

    let chain = [scope.chain, &[&first_path]].concat();
    build(reader, Scope { directory: &directory, variables: &variables, chain: &chain }, documents)
}

/// Adds the resources of `model` to `document`. Where both have one, the document overrides it.
fn import(reader: &mut Reader, mut model: Node, document: &mut Node, resets: &Resets) -> Result<(), Problem> {
    for section in SECTIONS {
        let Some(mut imported) = model.remove(section) else { continue };
        let mut own = document.remove(section).filter(|own| !own.is_null()).unwrap_or_else(|| imported.empty_map());
        if !own.is_map() {
            return Err(wrong_kind(MAPPING, &own, section));
        }
        for (name, mut resource) in imported.take_entries() {
            match own.remove(&name) {
                Some(over) if over == resource => {}
                Some(over) => {
                    if let Some(resets) = resets.of(section, &name) {
                        resets.apply(&mut resource);
                    }
                    merge(reader, PROJECT.child(section).child(&name), &mut resource, over)?;
                }
                None => {}
            }
            own.insert(&name, resource);
        }
        document.insert(section, own);
    }
    Ok(())
}
