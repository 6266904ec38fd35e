//! Runs the steps of loading a Compose project, in their order.

use std::collections::BTreeMap;
use std::mem::take;

use crate::files::Files;
use crate::model::{self, Scope};
use crate::options::Options;
use crate::problem::{Position, Problem};
use crate::project::{Project, Role, with_excerpt};
use crate::reader::Reader;
use crate::tree::Node;
use crate::variables::Variables;
use crate::{consistency, discover, dotenv, env_files, normalize, path, select};

/// Loads a project as `docker compose config` does, and stops at the first error.
pub fn load(files: &dyn Files, options: &Options) -> Result<Project, Problem> {
    let working_directory = path::clean(&options.working_directory);
    let mut reader = Reader::new(files, &working_directory);
    run(&mut reader, options).map_err(|problem| with_excerpt(problem, &reader.sources))
}

/// Returns a project's name. It reads no more than that needs, so a missing variable or env file is no error.
pub fn project_name(files: &dyn Files, options: &Options) -> Result<String, Problem> {
    locate(files, options).map(|location| location.name)
}

/// The name and the place of a project.
pub struct Location {
    pub name: String,
    /// True if no flag, variable or file names the project.
    pub is_named_after_folder: bool,
    /// Absolute path of the project's folder.
    pub directory: String,
    /// Absolute paths of the Compose files.
    pub files: Vec<String>,
}

/// Finds a project, and reads as little as [`project_name`].
pub fn locate(files: &dyn Files, options: &Options) -> Result<Location, Problem> {
    let working_directory = path::clean(&options.working_directory);
    let reader = &mut Reader::new(files, &working_directory);
    let mut variables = Variables::new(files);
    let found = discover::find(reader, options, &mut variables)?;
    let documents = model::read_documents(reader, &found.files)?;
    let given = discover::given_name(reader, options, &variables, &documents)?;
    Ok(Location {
        is_named_after_folder: given.is_none(),
        name: given.map_or_else(|| discover::name_of_folder(&found.directory), Ok)?,
        files: found.files.iter().map(Node::printed).collect(),
        directory: found.directory,
    })
}

/// Returns the variables of env files, as `--env-file` reads them. `paths` are absolute, and the last file wins.
/// The variables of `files` are used where a value names them, and are not returned.
pub fn load_variables(files: &dyn Files, paths: &[String]) -> Result<BTreeMap<String, String>, Problem> {
    let paths: Vec<Node> = paths.iter().map(|path| Node { value: path.as_str().into(), ..Node::default() }).collect();
    env_files::read(&mut Reader::new(files, "."), &paths, &Variables::new(files))
}

/// Like [`load_variables`] for one file, but it refuses a value that names a variable. A copy of such a value would not
/// follow that variable, and would show it even if it is secret.
pub fn load_literal_variables(files: &dyn Files, path: &str) -> Result<BTreeMap<String, String>, Problem> {
    let mut reader = Reader::new(files, "/");
    let text = reader.read(&Node { value: path.into(), ..Node::default() }, Role::Variables)?;
    let mut values = BTreeMap::new();
    dotenv::parse(&mut reader, &text, &|_| Some("\0".to_owned()), &mut values)?;
    let Some((name, _)) = values.iter().find(|(_, value)| value.contains('\0')) else { return Ok(values) };
    Err(Problem::new(format!(
        "{name} is made from a variable: move it to `environment` in the Compose file, or put it in single quotes if \
         its $ is meant as it is"
    )))
}

fn run(reader: &mut Reader, options: &Options) -> Result<Project, Problem> {
    let mut variables = Variables::new(reader.files);
    reader.unread_files = options.replaces_env_files.then(Vec::new);
    variables.overrides.clone_from(&options.overrides);
    let found = discover::find(reader, options, &mut variables)?;
    let documents = model::read_documents(reader, &found.files)?;
    let given = discover::given_name(reader, options, &variables, &documents)?;
    let name = given.map_or_else(|| discover::name_of_folder(&found.directory), Ok)?;
    variables.project_name = Some(name.clone());

    let first_file = found.files.first().map(|file| file.printed()).unwrap_or_default();
    let scope = Scope { directory: &found.directory, variables: &variables, chain: &[&first_file] };
    let mut root = model::build(reader, scope, documents)?;
    if root.entries().next().is_none() {
        let at = Position { file: reader.name_of(&first_file).into(), ..Position::default() };
        return Err(Problem::at(&at, "the Compose file is empty: add services"));
    }
    normalize::normalize(reader, &variables, &name, &mut root)?;

    let private_files = Vec::from_iter(env_files::private_files(&root));
    let profiles = discover::profiles(options, &variables);
    let disabled_services = select::by_profiles(&mut root, &profiles, options.named_service.as_deref());
    consistency::check(&root, &disabled_services)?;
    let lacks_env_file = env_files::add_to_services(reader, &variables, options, &found.directory, &mut root)?;
    select::drop_unused_resources(&mut root);

    let files = take(&mut reader.sources);
    let warnings = take(&mut reader.warnings).into_iter().map(|warning| with_excerpt(warning, &files)).collect();
    let unread_files = reader.unread_files.take().unwrap_or_default();
    Ok(Project {
        name,
        directory: found.directory,
        root,
        profiles,
        disabled_services,
        files,
        lacks_env_file,
        private_files,
        unread_files,
        unset_variables: take(&mut reader.unset_variables),
        warnings,
    })
}
