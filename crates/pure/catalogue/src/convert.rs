//! Runs the steps that convert a template to a Compose project, in their order.

use std::collections::BTreeMap;

use crate::bodies::{CatalogueRow, TemplateAnswers, TemplateProject};
use crate::config::{self, Config};
use crate::env_file::{self, EnvLine};
use crate::generator::Generator;
use crate::limits::{self, shown};
use crate::routes::{self, Route, is_host, with_https};
use crate::values::{Place, STAND_IN_DOMAIN, STAND_IN_VALUE, Section, Values};
use crate::{Result, compose_file, host_access, loading, shell};

const HEADER: &str = "# From a catalogue of templates. Other people wrote this file, and skep has not tested it.\n";
/// The list of what a template asks of the host, if the template does not load with stand-ins.
const UNKNOWN_HOST_ACCESS: &str = "possibly anything: the list is known only when its questions are answered";
/// Names that would make a repository of a folder, or change which files git commits.
const NAMES_OF_GIT: [&str; 3] = [".git", ".gitignore", ".gitattributes"];

#[derive(PartialEq)]
pub(crate) struct Template {
    pub(crate) row: CatalogueRow,
    /// The text of `docker-compose.yml`.
    pub(crate) compose: String,
    /// The text of `template.toml`.
    pub(crate) config: String,
}

pub(crate) fn convert(
    template: &Template,
    answers: &TemplateAnswers,
    generator: &Generator<'_>,
) -> Result<TemplateProject> {
    let mut config = config::parse(&template.config)?;
    // Dokploy sets this name for every template.
    config.variables.entry("APP_NAME".to_owned()).or_insert_with(|| template.row.name.clone());
    let given_domain = checked_domain(&answers.domain)?;
    let domain = given_domain.as_deref().unwrap_or(STAND_IN_DOMAIN);
    let mut values = Values::new(&config, domain, &answers.values, generator);
    let project = assemble(template, &config, domain, answers, &mut values, generator);
    let mut project = project.map_err(|reason| values.without_secrets(&reason))?;

    let has_site = values.uses_domain || !project.urls.is_empty();
    if given_domain.is_some() && !has_site {
        return Err("it has no site, so leave out the domain".to_owned());
    }
    project.lacks_domain = has_site && given_domain.is_none();
    if project.lacks_domain || !project.lacks_values.is_empty() {
        return Ok(TemplateProject { files: BTreeMap::new(), private_files: Vec::new(), urls: Vec::new(), ..project });
    }
    Ok(project)
}

/// Returns `None` if the user has named no domain. People often paste a URL.
fn checked_domain(typed: &str) -> Result<Option<String>> {
    let domain = typed.trim().trim_start_matches("https://").trim_end_matches('/').to_ascii_lowercase();
    match domain.as_str() {
        "" => Ok(None),
        _ if is_host(&domain) => Ok(Some(domain)),
        _ => Err(format!("{typed:?} is no domain: write only the name, such as app.example.com")),
    }
}

/// Makes the project, with stand-ins for the answers that are lacking.
fn assemble<'a>(
    template: &Template,
    config: &'a Config,
    domain: &str,
    answers: &TemplateAnswers,
    values: &mut Values<'a>,
    generator: &Generator<'_>,
) -> Result<TemplateProject> {
    let routes = routes::choose(&config.domains, domain, values)?;
    let mut env = environment(config, &routes, values)?;
    if template.compose.contains("${APP_NAME}") && value_of(&env, "APP_NAME").is_none() {
        env.push(EnvLine::Variable { name: "APP_NAME".to_owned(), value: template.row.name.clone() });
    }
    let mut compose = compose_file::with_own_files(&template.compose);
    let hosts = env.iter().filter_map(EnvLine::variable).filter(|(_, value)| routes.iter().any(|it| it.host == *value));
    for (name, _) in hosts.take(limits::ITEMS) {
        compose = with_https(&compose, &format!("${{{name}}}"));
    }
    let mut files = mounted_files(config, values)?;
    let lacks_values = add_answers(&mut env, &compose, answers, values)?;
    let adapted = compose_file::adapt(&compose, &routes)?;
    let written = compose_file::parse(&adapted)?;
    shell::check(&written)?;
    let mut shell_variables = shell::named_variables(&written);

    let with_secrets = files.iter().filter(|(_, text)| values.has_secret(text)).map(|(path, _)| path.clone());
    let private_files = [".env".to_owned()].into_iter().chain(with_secrets).collect();
    files.insert(".env".to_owned(), env_file::write(&env)?);
    files.insert("compose.yaml".to_owned(), format!("{HEADER}{adapted}"));

    let urls = routes.iter().map(Route::url).collect();
    let mut project = TemplateProject { template: template.row.clone(), private_files, urls, ..Default::default() };
    let folder = format!("/projects/{}", generator.hex(32));
    let requests = match loading::load(&files, &folder) {
        Ok(loaded) => {
            shell_variables.extend(loaded.shell_variables);
            host_access::list(&loaded.project, &routes)
        }
        // A stand-in may be the cause. The project is loaded again when it has the answers.
        Err(_) if !lacks_values.is_empty() => vec![UNKNOWN_HOST_ACCESS.to_owned()],
        Err(reason) => return Err(reason),
    };
    // A list that is cut could hide the request that matters.
    if requests.iter().map(String::len).sum::<usize>() > limits::HOST_ACCESS_BYTES {
        return Err(format!("the list of what it asks of the host is over {} KiB", limits::HOST_ACCESS_BYTES >> 10));
    }
    let lines = requests.iter().map(|line| shown(&values.without_secrets(&line.replace(&folder, "."))));
    project.template.host_access = lines.collect();
    project.shell_variables = shell_variables.iter().map(|name| shown(name)).collect();
    Ok(TemplateProject { files, lacks_values, ..project })
}

fn environment<'a>(config: &'a Config, routes: &[Route<'_>], values: &mut Values<'a>) -> Result<Vec<EnvLine>> {
    let mut lines = Vec::new();
    let mut bytes = 0;
    for line in &config.env {
        match line.variable() {
            None => lines.push(line.clone()),
            // Such a variable could name another stack, or other files of the user.
            Some((name, _)) if name.starts_with("COMPOSE_") && name != "COMPOSE_PROFILES" => {}
            Some((name, _)) => {
                let value = compose_file::with_own_files(&values.get(Section::Env, name)?.unwrap_or_default());
                let value = routes.iter().fold(value, |value, route| with_https(&value, &route.host));
                bytes += value.len();
                if bytes > limits::EXPANDED_BYTES {
                    return Err(format!("its environment has more than {} MiB", limits::EXPANDED_BYTES >> 20));
                }
                lines.push(EnvLine::Variable { name: name.to_owned(), value });
            }
        }
    }
    Ok(lines)
}

fn value_of<'a>(env: &'a [EnvLine], wanted: &str) -> Option<&'a str> {
    env.iter().filter_map(EnvLine::variable).find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

/// Sets the variables that the Compose file requires and the template leaves empty. Returns the questions without an
/// answer: those variables, and the names that the template does not define.
fn add_answers(
    env: &mut Vec<EnvLine>,
    compose: &str,
    answers: &TemplateAnswers,
    values: &Values<'_>,
) -> Result<BTreeMap<String, String>> {
    let mut required = compose_file::required_variables(&compose_file::parse(compose)?);
    if required.len() + values.undefined.len() > limits::ITEMS {
        return Err(format!("it requires more than {} variables", limits::ITEMS));
    }
    required.retain(|name, _| !name.starts_with("COMPOSE_") && value_of(env, name).is_none_or(str::is_empty));
    let is_asked = |name: &String| required.contains_key(name) || values.undefined.contains(name.as_str());
    if let Some(name) = answers.values.keys().find(|name| !is_asked(name)) {
        return Err(format!("it does not ask for {name}"));
    }
    env.retain(|line| line.variable().is_none_or(|(name, _)| !required.contains_key(name)));
    let open = values.undefined.iter().filter(|name| answers.values.get(**name).is_none_or(String::is_empty));
    let mut lacking =
        BTreeMap::from_iter(open.map(|name| (shown(name), "the template has no value for it".to_owned())));
    for (name, reason) in required {
        let answer = answers.values.get(&name).filter(|answer| !answer.is_empty());
        if answer.is_none() {
            lacking.insert(name.clone(), shown(&reason));
        }
        env.push(EnvLine::Variable { name, value: answer.map_or(STAND_IN_VALUE, String::as_str).to_owned() });
    }
    Ok(lacking)
}

/// Returns the texts of the template's files by their paths in the project.
fn mounted_files<'a>(config: &'a Config, values: &mut Values<'a>) -> Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for file in &config.files {
        let written = values.expand(&file.path, Place::File)?;
        // As in Dokploy, a path that begins with a slash is below `files` too.
        let parts = Vec::from_iter(written.split('/').filter(|part| !["", "."].contains(part)));
        if parts.len() > limits::NESTING || !parts.iter().all(|part| is_safe_name(part)) || values.has_secret(&written)
        {
            return Err(format!("it would write the file {written:?}, whose path is not allowed"));
        }
        // An entry without content and without a dot in its name stands for a folder. That folder is not created,
        // because a deploy makes a volume for a mounted path that is missing.
        let is_file = parts.last().is_some_and(|name| !file.content.is_empty() || name.contains('.'));
        if is_file && !written.ends_with('/') {
            files.insert(format!("files/{}", parts.join("/")), values.expand(&file.content, Place::File)?);
        }
    }
    match files.keys().find(|path| files.keys().any(|other| other.starts_with(&format!("{path}/")))) {
        Some(path) => Err(format!("{path} is both a file and a folder")),
        None => Ok(files),
    }
}

/// Whether a name means a plain file or folder on every system, and needs no escape in `.gitignore`.
fn is_safe_name(name: &str) -> bool {
    name.len() <= limits::NAME_BYTES
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-+@".contains(letter))
        && !name.ends_with('.')
        && !NAMES_OF_GIT.iter().any(|reserved| name.eq_ignore_ascii_case(reserved))
}
