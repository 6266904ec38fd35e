//! Makes the relative paths in a Compose project absolute. A path that is already absolute stays as it was written.

use super::Scope;
use crate::files::follow_links;
use crate::path;
use crate::problem::Problem;
use crate::reader::Reader;
use crate::syntax::volume::drive_length;
use crate::tree::{Node, Value};

pub(super) fn make_absolute(reader: &mut Reader, scope: Scope, model: &mut Node) -> Result<(), Problem> {
    let mut resolver = Resolver { reader, scope };
    for (_, service) in model.map_mut("services") {
        resolver.service(service)?;
    }
    for section in ["secrets", "configs"] {
        for (_, resource) in model.map_mut(section) {
            resolver.host_path(resource.get_mut("file"))?;
        }
    }
    for (_, volume) in model.map_mut("volumes") {
        let option = volume.get("driver_opts").and_then(|options| options.text("o"));
        if volume.text("driver") == Some("local") && option == Some("bind") {
            resolver.host_path(volume.find_mut(&["driver_opts", "device"]))?;
        }
    }
    Ok(())
}

/// Returns the absolute path of a file that `include` or `extends` names.
pub(super) fn local_file(directory: &str, file: &Node) -> Result<Node, Problem> {
    let written = file.printed();
    if is_remote(&written) {
        return Err(file.problem("Compose files are not fetched from git or a registry: put a copy into the project"));
    }
    Ok(file.derive_text(&path::join(directory, &written)))
}

fn is_remote(location: &str) -> bool {
    location.contains("://") || location.starts_with("git@") || location.starts_with("github.com/")
}

fn is_windows_absolute(path: &str) -> bool {
    let drive = drive_length(path);
    (drive > 0 && path[drive..].starts_with(['\\', '/'])) || path.starts_with(r"\\")
}

struct Resolver<'a, 'r> {
    reader: &'a mut Reader<'r>,
    scope: Scope<'a>,
}

impl Resolver<'_, '_> {
    fn service(&mut self, service: &mut Node) -> Result<(), Problem> {
        if let Some(build) = service.get_mut("build") {
            self.context(build.get_mut("context"))?;
            for (_, context) in build.map_mut("additional_contexts") {
                self.context(Some(context))?;
            }
            for (_, key) in build.map_mut("ssh") {
                self.host_path(Some(key))?;
            }
        }
        for file in service.list_mut("env_file") {
            self.path(file.get_mut("path"))?;
        }
        for file in service.list_mut("label_file") {
            self.path(Some(file))?;
        }
        self.context(service.find_mut(&["extends", "file"]))?;
        for rule in service.find_mut(&["develop", "watch"]).map_or(&mut [][..], Node::items_mut) {
            self.path(rule.get_mut("path"))?;
            if let Some(Value::Text(path)) = rule.get_mut("path").map(|path| &mut path.value)
                && let Ok((real, _)) = follow_links(self.reader.files, path)
            {
                *path = real;
            }
        }
        for mount in service.list_mut("volumes").iter_mut().filter(|mount| mount.text("type") == Some("bind")) {
            if mount.get("source").is_none() {
                return Err(mount.problem("a mount of the type bind needs the key source"));
            }
            self.host_path(mount.get_mut("source"))?;
        }
        Ok(())
    }

    /// Resolves the context of a build, which may also be a URL or another service.
    fn context(&mut self, node: Option<&mut Node>) -> Result<(), Problem> {
        let is_path = |text: &str| !is_remote(text) && !text.starts_with("service:");
        self.path(node.filter(|node| node.as_str().is_some_and(is_path)))
    }

    /// Resolves a path that may be one of Windows.
    fn host_path(&mut self, node: Option<&mut Node>) -> Result<(), Problem> {
        self.path(node.filter(|node| !node.as_str().is_some_and(is_windows_absolute)))
    }

    fn path(&mut self, node: Option<&mut Node>) -> Result<(), Problem> {
        let Some(Node { value: Value::Text(written), at, was_relative, .. }) = node else { return Ok(()) };
        if let Some(rest) = written.strip_prefix('~') {
            match self.scope.variables.of_caller("HOME").filter(|home| !home.is_empty()) {
                Some(home) => *written = path::clean(&format!("{home}/{rest}")),
                None => {
                    self.reader.warn_of_unset_variable(at, "~ is not expanded, because the variable HOME is not set")
                }
            }
        }
        if !written.starts_with('/') {
            *written = path::join(self.scope.directory, written);
            *was_relative = true;
        }
        self.reader.spend(0, written.len(), at)
    }
}
