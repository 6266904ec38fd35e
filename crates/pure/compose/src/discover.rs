//! Chooses a project's Compose files, env files, name and profiles. The choice depends on command-line flags,
//! environment variables and the files that exist.

use crate::interpolate::substitute;
use crate::options::Options;
use crate::problem::{Position, Problem};
use crate::reader::Reader;
use crate::tree::{Node, Value};
use crate::variables::{Values, Variables};
use crate::{env_files, path};

/// Default names, of which the first that exists is taken.
const NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

pub(crate) struct Found {
    /// Absolute paths of the Compose files.
    pub(crate) files: Vec<Node>,
    pub(crate) directory: String,
}

/// Finds the Compose files, and adds the env files to `variables`.
pub(crate) fn find(reader: &mut Reader, options: &Options, variables: &mut Variables) -> Result<Found, Problem> {
    let here = path::clean(&options.working_directory);
    variables.add_defaults(Values::from([("PWD".to_owned(), here.clone())]));
    let absolute = |file: &str| if file == "-" { file.to_owned() } else { path::join(&here, file) };
    let directory_of = |files: &[String]| match options.project_directory.as_deref().filter(|folder| !folder.is_empty())
    {
        Some(folder) => path::join(&here, folder),
        None => files.iter().find(|file| *file != "-").map_or(here.as_str(), |file| path::parent(file)).to_owned(),
    };
    let mut files: Vec<String> = options.files.iter().map(|file| absolute(file)).collect();

    // `.env` is read before the files are known, since it may name them, and again beside the files.
    let start = directory_of(&files);
    let mut named = options.env_files.clone();
    if named.is_empty() {
        let list = variables.of_caller("COMPOSE_ENV_FILES").unwrap_or_default();
        named.extend(list.split(',').filter(|file| !file.is_empty()).map(str::to_owned));
    }
    let named: Vec<Node> = named.iter().map(|file| unplaced(path::join(&here, file))).collect();
    let reads_default = named.is_empty() && !is_default_env_file_disabled(variables)?;
    env_files::add_to_variables(reader, &named, variables)?;
    if reads_default {
        let file = env_files::default_file(reader, &start);
        env_files::add_to_variables(reader, file.as_slice(), variables)?;
    }

    if files.is_empty() {
        files = match variables.get("COMPOSE_FILE") {
            Some(list) => {
                let separator = variables.get("COMPOSE_PATH_SEPARATOR").filter(|separator| !separator.is_empty());
                let files: Vec<String> = list.split(separator.as_deref().unwrap_or(":")).map(absolute).collect();
                if let Some(place) = files.iter().position(|file| file != "-" && reader.kind(file).is_none()) {
                    return Err(Problem::new(format!("file {} of COMPOSE_FILE does not exist", place + 1)));
                }
                files
            }
            None => search(reader, &start)?,
        };
    }
    let directory = directory_of(&files);
    if reads_default && directory != start {
        let file = env_files::default_file(reader, &directory);
        env_files::add_to_variables(reader, file.as_slice(), variables)?;
    }
    Ok(Found { files: files.into_iter().map(unplaced).collect(), directory })
}

/// Returns a path that no file names.
fn unplaced(path: String) -> Node {
    Node::new(Value::Text(path), &Position::default())
}

fn is_default_env_file_disabled(variables: &Variables) -> Result<bool, Problem> {
    match variables.of_caller("COMPOSE_DISABLE_ENV_FILE").as_deref() {
        Some("1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true),
        None | Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false),
        Some(_) => Err(Problem::new("invalid value of COMPOSE_DISABLE_ENV_FILE: use true or false")),
    }
}

/// Returns the file of a default name in `start` or the nearest folder above it, and its override file.
fn search(reader: &mut Reader, start: &str) -> Result<Vec<String>, Problem> {
    let mut folder = start;
    loop {
        if let Some(file) = first_of(reader, folder, NAMES) {
            return Ok([file].into_iter().chain(first_of(reader, folder, OVERRIDE_NAMES)).collect());
        }
        if path::parent(folder) == folder {
            let message =
                format!("no Compose file found in {start} or above it: add compose.yaml, or name one with -f");
            return Err(Problem::new(message));
        }
        folder = path::parent(folder);
    }
}

fn first_of(reader: &mut Reader, folder: &str, names: [&str; 4]) -> Option<String> {
    let mut paths = names.map(|name| path::join(folder, name)).to_vec();
    paths.retain(|path| reader.kind(path).is_some());
    if let [taken, ignored, ..] = &paths[..] {
        let (taken, ignored) = (reader.name_of(taken), reader.name_of(ignored));
        reader.warn(&Position::default(), format!("{ignored} is not read, because {taken} exists: remove one"));
    }
    paths.into_iter().next()
}

/// Returns the project's name if a flag, a variable or a file has one.
pub(crate) fn given_name(
    reader: &mut Reader,
    options: &Options,
    variables: &Variables,
    documents: &[Node],
) -> Result<Option<String>, Problem> {
    const RULE: &str = "use lower-case letters, digits, '-' and '_', and begin with a letter or digit";
    if let Some(name) = options.name.clone().filter(|name| !name.is_empty()) {
        let is_valid = simplified(&name) == name;
        return if is_valid {
            Ok(Some(name))
        } else {
            Err(Problem::new(format!("invalid project name {name:?}: {RULE}")))
        };
    }
    if let Some(name) = variables.get("COMPOSE_PROJECT_NAME").filter(|name| !name.is_empty()) {
        let is_valid = simplified(&name) == name;
        return if is_valid {
            Ok(Some(name))
        } else {
            Err(Problem::new(format!("invalid COMPOSE_PROJECT_NAME: {RULE}")))
        };
    }
    let mut written = documents.iter().filter_map(|document| document.get("name"));
    let Some(mut written) = written.rfind(|name| !name.printed().is_empty()).cloned() else { return Ok(None) };
    substitute(reader, variables, &mut written)?;
    let name = Some(simplified(&written.printed())).filter(|name| !name.is_empty());
    name.map(Some).ok_or_else(|| written.problem(format!("the project name must not be empty: {RULE}")))
}

pub(crate) fn name_of_folder(directory: &str) -> Result<String, Problem> {
    let name = Some(simplified(path::file_name(directory))).filter(|name| !name.is_empty());
    name.ok_or_else(|| Problem::new("the name of the folder gives no project name: name the project with -p"))
}

/// Returns `name` without the characters that a project's name cannot have.
fn simplified(name: &str) -> String {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | '-');
    name.to_lowercase().replace(|character| !is_allowed(character), "").trim_start_matches(['_', '-']).to_owned()
}

pub(crate) fn profiles(options: &Options, variables: &Variables) -> Vec<String> {
    if !options.profiles.is_empty() {
        return options.profiles.clone();
    }
    let list = variables.get("COMPOSE_PROFILES").unwrap_or_default();
    list.split(',').map(str::trim).filter(|profile| !profile.is_empty()).map(str::to_owned).collect()
}
