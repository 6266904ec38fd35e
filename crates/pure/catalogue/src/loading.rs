//! Loads a converted project as `skep deploy` will, and refuses it if the deploy would read the user's other files.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use skep_compose::{Entry, FileError, Files, MemoryFiles, Node, Options, Project, path};

use crate::Result;

/// The name of the stack in the loaded project.
pub(crate) const STACK: &str = "stack";

pub(crate) struct Loaded {
    pub(crate) project: Project,
    /// The variables that the loader has looked for in the shell.
    pub(crate) shell_variables: BTreeSet<String>,
}

/// The project's files, with a shell that records the variables that it is asked for.
struct Recording {
    files: MemoryFiles,
    asked: RefCell<BTreeSet<String>>,
}

impl Files for Recording {
    fn read(&self, path: &str, limit: u64) -> std::result::Result<Vec<u8>, FileError> {
        self.files.read(path, limit)
    }

    fn entry(&self, path: &str) -> std::result::Result<Entry, FileError> {
        self.files.entry(path)
    }

    fn list(&self, path: &str) -> std::result::Result<Vec<String>, FileError> {
        self.files.list(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.asked.borrow_mut().insert(name.to_owned());
        self.files.variable(name)
    }
}

/// `folder` is an absolute path that the template cannot know, so that no path can leave the folder and come back.
pub(crate) fn load(texts: &BTreeMap<String, String>, folder: &str) -> Result<Loaded> {
    let empty = MemoryFiles::new().with_variable("HOME", "/$HOME");
    let files = texts.iter().fold(empty, |files, (name, text)| files.with_file(&path::join(folder, name), text));
    let files = Recording { files, asked: RefCell::default() };
    let options =
        Options { name: Some(STACK.to_owned()), profiles: vec!["*".to_owned()], ..Options::in_folder(folder) };
    let project = skep_compose::load(&files, &options).map_err(|problem| problem.message)?;
    if let Some(outside) = local_paths(&project).find(|local| path::inside(folder, &path::clean(local)).is_none()) {
        return Err(format!("it reads {}, which is outside its folder", path::file_name(&outside)));
    }
    if project.services().any(|(_, service)| service.find(&["build", "ssh"]).is_some()) {
        return Err("one of its builds uses your SSH keys".to_owned());
    }
    let mut shell_variables = files.asked.into_inner();
    shell_variables.retain(|name| !name.starts_with("COMPOSE_"));
    Ok(Loaded { project, shell_variables })
}

/// Returns the paths that a deploy reads on the user's machine.
fn local_paths(project: &Project) -> impl Iterator<Item = String> {
    let mut paths = project.private_files.clone();
    paths.extend(project.root.map("configs").filter_map(|(_, config)| config.text("file")).map(str::to_owned));
    for (_, service) in project.services() {
        let sources = service.list("volumes").iter().filter_map(|mount| mount.get("source"));
        paths.extend(sources.filter(|source| source.was_relative).filter_map(Node::as_str).map(str::to_owned));
        let Some(build) = service.get("build") else { continue };
        let others = build.map("additional_contexts").filter_map(|(_, context)| context.as_str());
        let is_local = |context: &&str| context.starts_with('/');
        paths.extend(others.filter(is_local).map(str::to_owned));
        if let Some(context) = build.text("context").filter(is_local) {
            paths.extend([context.to_owned(), path::join(context, build.text("dockerfile").unwrap_or_default())]);
        }
    }
    paths.into_iter()
}
