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

/// The project's files and a shell, which record what the loader asks them for.
struct Recording {
    files: MemoryFiles,
    /// The deploy may find a file where the trial finds none, so missing paths count too.
    paths: RefCell<BTreeSet<String>>,
    variables: RefCell<BTreeSet<String>>,
}

impl Files for Recording {
    fn read(&self, path: &str, limit: u64) -> std::result::Result<Vec<u8>, FileError> {
        self.paths.borrow_mut().insert(path.to_owned());
        self.files.read(path, limit)
    }

    fn entry(&self, path: &str) -> std::result::Result<Entry, FileError> {
        let entry = self.files.entry(path);
        // The loader looks for links in the folders above the project. Nothing else exists outside the project.
        if entry.is_err() {
            self.paths.borrow_mut().insert(path.to_owned());
        }
        entry
    }

    fn list(&self, path: &str) -> std::result::Result<Vec<String>, FileError> {
        self.paths.borrow_mut().insert(path.to_owned());
        self.files.list(path)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.borrow_mut().insert(name.to_owned());
        self.files.variable(name)
    }
}

/// `folder` is an absolute path whose last part the template cannot know, so that no path can leave it and come back.
pub(crate) fn load(texts: &BTreeMap<String, String>, folder: &str) -> Result<Loaded> {
    let empty = MemoryFiles::new().with_variable("HOME", "/$HOME");
    let files = texts.iter().fold(empty, |files, (name, text)| files.with_file(&path::join(folder, name), text));
    let files = Recording { files, paths: RefCell::default(), variables: RefCell::default() };
    let options =
        Options { name: Some(STACK.to_owned()), profiles: vec!["*".to_owned()], ..Options::in_folder(folder) };
    let project = skep_compose::load(&files, &options);
    let mut paths = files.paths.into_inner();
    paths.extend(project.as_ref().map(local_paths).unwrap_or_default());
    if let Some(outside) = paths.iter().find(|local| path::inside(folder, &path::clean(local)).is_none()) {
        return Err(format!("it reads {}, which is outside its folder", path::file_name(outside)));
    }
    let project = project.map_err(|problem| problem.message)?;
    // Only these two files have been searched for variables of the shell.
    if let Some(other) = project.files.iter().find(|file| !["compose.yaml", ".env"].contains(&file.name.as_str())) {
        return Err(format!("it loads {}, but a template may only have one Compose file and .env", other.name));
    }
    if project.services().any(|(_, service)| service.find(&["build", "ssh"]).is_some()) {
        return Err("one of its builds uses your SSH keys".to_owned());
    }
    let mut shell_variables = files.variables.into_inner();
    shell_variables.retain(|name| !name.starts_with("COMPOSE_"));
    Ok(Loaded { project, shell_variables })
}

/// Whether a deploy takes the source of a bind mount from the user's machine, and not from the host.
///
/// This must stay the rule of `source` in `translate/src/local/paths.rs`.
pub(crate) fn is_local_source(project: &Project, source: &Node) -> bool {
    let uses_pwd = || {
        let line = project.problem(&source.at, "").excerpt.unwrap_or_default();
        line.contains("$PWD") || line.contains("${PWD")
    };
    source.was_relative || (source.is_private && uses_pwd())
}

/// Returns the paths that a deploy reads on the user's machine.
fn local_paths(project: &Project) -> Vec<String> {
    let mut paths = project.private_files.clone();
    paths.extend(project.root.map("configs").filter_map(|(_, config)| config.text("file")).map(str::to_owned));
    for (_, service) in project.services() {
        let binds = service.list("volumes").iter().filter(|mount| mount.text("type") == Some("bind"));
        let sources = binds.filter_map(|mount| mount.get("source")).filter(|source| is_local_source(project, source));
        paths.extend(sources.filter_map(Node::as_str).map(str::to_owned));
        let watched = service.get("develop").into_iter().flat_map(|develop| develop.list("watch"));
        paths.extend(watched.filter_map(|rule| rule.text("path")).map(str::to_owned));
        let Some(build) = service.get("build") else { continue };
        let others = build.map("additional_contexts").filter_map(|(_, context)| context.as_str());
        let is_local = |context: &&str| context.starts_with('/');
        paths.extend(others.filter(is_local).map(str::to_owned));
        if let Some(context) = build.text("context").filter(is_local) {
            paths.extend([context.to_owned(), path::join(context, build.text("dockerfile").unwrap_or_default())]);
        }
    }
    paths
}
