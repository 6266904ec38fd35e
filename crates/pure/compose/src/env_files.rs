//! Reads env files. A project's `.env` supplies the variables for interpolation, and a service's `env_file` and
//! `label_file` supply its environment and labels.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::files::Kind;
use crate::options::Options;
use crate::problem::Problem;
use crate::project::Role;
use crate::reader::{Reader, Text};
use crate::tree::{Node, Value};
use crate::variables::{Values, Variables};
use crate::{dotenv, path};

/// Returns the path of `.env` in `directory` if it is there. Python projects often have a folder of that name.
pub(crate) fn default_file(reader: &Reader, directory: &str) -> Option<Node> {
    let path = path::join(directory, ".env");
    reader
        .kind(&path)
        .filter(|kind| *kind != Kind::Folder)
        .map(|_| Node { value: Value::Text(path), ..Node::default() })
}

/// Adds the variables of files below those that are set.
pub(crate) fn add_to_variables(reader: &mut Reader, files: &[Node], variables: &mut Variables) -> Result<(), Problem> {
    let values = read(reader, files, variables)?;
    variables.add_defaults(values);
    Ok(())
}

/// Returns the variables of files, of which the last one wins.
pub(crate) fn read(reader: &mut Reader, files: &[Node], variables: &Variables) -> Result<Values, Problem> {
    let mut values = Values::new();
    for file in files {
        let text = reader.read(file, Role::Variables)?;
        dotenv::parse(reader, &text, &|name| variables.get(name), &mut values)?;
    }
    Ok(values)
}

/// Carries out `env_file` and `label_file` of every service. Returns [`crate::Project::lacks_env_file`].
pub(crate) fn add_to_services(
    reader: &mut Reader,
    variables: &Variables,
    options: &Options,
    directory: &str,
    root: &mut Node,
) -> Result<bool, Problem> {
    let named = options.env_files.iter().map(|file| path::join(&options.working_directory, file));
    let stand_ins = options.replaces_env_files.then(|| {
        let paths = named.clone().map(|path| root.derive_text(&path));
        root.derive(Value::List(paths.collect()))
    });
    let of_project = named.chain([path::join(directory, ".env")]).collect();
    let of_secrets =
        root.map("secrets").filter_map(|(_, secret)| secret.text("environment")).map(str::to_owned).collect();
    let mut loader = Loader {
        reader,
        variables,
        texts: BTreeMap::new(),
        of_project,
        lines: &options.env_lines,
        of_secrets,
        lacks_file: false,
        takes_all: options.replaces_env_files,
    };
    for (_, service) in root.map_mut("services") {
        if let Some(files) = service.remove("env_file") {
            loader.add(service, "environment", stand_ins.as_ref().unwrap_or(&files))?;
        }
        if let Some(files) = service.get("label_file").cloned() {
            loader.add(service, "labels", &files)?;
        }
    }
    Ok(loader.lacks_file)
}

/// Returns the paths of the services' env files and of the secrets.
pub(crate) fn private_files(root: &Node) -> BTreeSet<String> {
    let env_files = root.map("services").flat_map(|(_, service)| service.list("env_file"));
    let secrets = root.map("secrets").filter_map(|(_, secret)| secret.get("file"));
    env_files
        .map(|file| file.get("path").unwrap_or(file))
        .chain(secrets)
        .map(|file| path::clean(&file.printed()))
        .collect()
}

struct Loader<'a, 'r> {
    reader: &'a mut Reader<'r>,
    variables: &'a Variables<'a>,
    /// Files by path. Many services share one, and it may be a pipe that can be read only once.
    texts: BTreeMap<String, Rc<Text>>,
    /// Paths of the env files that get all overrides.
    of_project: Vec<String>,
    lines: &'a Values,
    /// Names of the variables that are the contents of secrets.
    of_secrets: BTreeSet<String>,
    lacks_file: bool,
    /// Every env file gets all overrides.
    takes_all: bool,
}

impl Loader<'_, '_> {
    /// Adds the values of `files` to the mapping under `key`, in which the service's own values win.
    fn add(&mut self, service: &mut Node, key: &str, files: &Node) -> Result<(), Problem> {
        let mut own = service.remove(key).unwrap_or_else(|| files.empty_map());
        let mut values = Values::new();
        let mut last = files;
        let overrides = if key == "environment" { &self.variables.overrides } else { &Values::new() };
        let mut takes_all = self.takes_all;
        for file in files.items() {
            let path = file.get("path").unwrap_or(file);
            let is_optional = file.get("required").and_then(Node::as_bool) == Some(false);
            let clean = path::clean(&path.printed());
            let has_overrides =
                key == "environment" && overrides.len() + self.lines.len() > 0 && self.of_project.contains(&clean);
            takes_all |= has_overrides;
            if (is_optional || has_overrides) && self.reader.kind(&clean).is_none() {
                self.lacks_file |= !is_optional;
                if has_overrides {
                    self.add_lines(path, &mut values)?;
                }
                continue;
            }
            let text = self.text(path)?;
            let parse = match file.get("format") {
                None => dotenv::parse,
                Some(format) if format.as_str() == Some("raw") => dotenv::parse_raw,
                Some(format) => return Err(format.problem(format!("unknown format {}: use raw", format.shown()))),
            };
            if key == "environment" {
                let lookup = |name: &str| self.variables.get(name).or_else(|| own.text(name).map(str::to_owned));
                parse(self.reader, &text, &lookup, &mut values)?;
            } else {
                // A file of labels sees no variables, only the labels of the files before it.
                let mut labels = Values::new();
                parse(self.reader, &text, &|name| values.get(name).cloned(), &mut labels)?;
                values.extend(labels);
            }
            if has_overrides {
                self.add_lines(path, &mut values)?;
            }
            last = path;
        }
        if files.items().is_empty() && self.takes_all {
            self.add_lines(files, &mut values)?;
        }
        // With several files, values point at the key that names them all.
        let at = if files.items().len() == 1 { &last.at } else { files.key_position() };
        for (name, value) in overrides {
            if takes_all || values.contains_key(name) {
                self.reader.spend(1, value.len(), at)?;
                values.insert(name.clone(), value.clone());
            }
        }
        for (name, value) in values {
            if own.get(&name).is_none() {
                own.insert(&name, Node { is_private: true, ..Node::new(Value::Text(value), at) });
            }
        }
        if own.entries().next().is_some() {
            service.insert(key, own);
        }
        Ok(())
    }

    fn add_lines(&mut self, file: &Node, values: &mut Values) -> Result<(), Problem> {
        for (name, value) in self.lines {
            if values.contains_key(name) || !self.of_secrets.contains(name) {
                self.reader.spend(1, value.len(), &file.at)?;
                values.insert(name.clone(), value.clone());
            }
        }
        Ok(())
    }

    fn text(&mut self, path: &Node) -> Result<Rc<Text>, Problem> {
        if let Some(text) = self.texts.get(&path.printed()) {
            self.reader.spend(0, text.content.len(), &path.at)?;
            return Ok(text.clone());
        }
        let text = Rc::new(self.reader.read(path, Role::Variables)?);
        self.texts.insert(path.printed(), text.clone());
        Ok(text)
    }
}
