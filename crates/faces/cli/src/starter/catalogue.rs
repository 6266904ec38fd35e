//! Makes a project from a template of a catalogue, and asks the user for the answers that the template lacks.

use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use hyper::StatusCode;
use skep_catalogue::{
    Catalogue, CatalogueList, CatalogueRow, Generator, TemplateAnswers, TemplateProject, is_session_variable,
};
use skep_compose::path;
use skep_model::text::plain;
use skep_os::clock::now;

use super::folder;
use crate::api::{self, Api};
use crate::context::Daemon;
use crate::disk::{self, Disk};
use crate::output::{self, Line};
use crate::{consent, system};

pub(super) const ORIGIN: &str = "Other people write the catalogue, and skep has not tested it.";
const WITHOUT_SWARM: &str = "A catalogue needs no swarm if you clone it, and pass its folder to --catalogue.";
/// `SKEP_ANSWER_TOKEN` answers the question for `TOKEN`. Without a prefix, a template could ask for any of the shell's
/// secrets.
const ANSWER_PREFIX: &str = "SKEP_ANSWER_";

pub(super) enum Source {
    /// A folder of this machine.
    Local(Catalogue),
    /// A manager reads the catalogue. Without a URL it takes the swarm's setting.
    Swarm { api: Api, url: String },
}

impl Source {
    pub(super) async fn open(named: Option<&str>, daemon: &Daemon) -> anyhow::Result<Self> {
        let named = named.unwrap_or_default();
        if named.is_empty() || named.contains("://") {
            let api = connect(daemon).await.map_err(|error| anyhow!("{error:#}\n{WITHOUT_SWARM}"))?;
            return Ok(Self::Swarm { api, url: named.to_owned() });
        }
        ensure!(
            Path::new(named).is_dir(),
            "the catalogue {named} is neither a folder nor a URL such as https://HOST/PATH"
        );
        let root = path::join(&disk::working_directory()?, &system::to_slashes(named));
        Catalogue::read(&Disk::default(), &root, named).map(Self::Local).map_err(anyhow::Error::msg)
    }

    pub(super) async fn list(&self, search: &str) -> anyhow::Result<CatalogueList> {
        match self {
            Self::Local(catalogue) => Ok(catalogue.list(search)),
            Self::Swarm { api, url } => {
                let path = format!("/skep/catalogue{}", api::query(&[("search", search), ("source", url)]));
                api.call_patiently("GET", &path, &()).await
            }
        }
    }

    /// Returns `None` if the catalogue has no such template.
    async fn project(&self, name: &str, answers: &TemplateAnswers) -> anyhow::Result<Option<TemplateProject>> {
        match self {
            Self::Local(catalogue) => {
                let generator = Generator { now: now(), random: &rand::random };
                catalogue.project(name, answers, &generator).transpose().map_err(anyhow::Error::msg)
            }
            Self::Swarm { api, url } => {
                let path = format!("/skep/catalogue/{}{}", api::escaped(name), api::query(&[("source", url)]));
                match api.call_patiently("POST", &path, answers).await {
                    Err(error) if api::refusal(&error) == Some(StatusCode::NOT_FOUND) => Ok(None),
                    reply => reply.map(Some),
                }
            }
        }
    }
}

async fn connect(daemon: &Daemon) -> anyhow::Result<Api> {
    let api = Api::of(daemon)?;
    api.call("GET", "/_ping", Vec::new()).await?;
    Ok(api)
}

/// Writes the project of a template. Returns false if the catalogue has no such template.
pub(super) async fn write(source: &Source, name: &str, folder: &Path, domain: String) -> anyhow::Result<bool> {
    let mut answers = TemplateAnswers { domain, ..TemplateAnswers::default() };
    let Some(mut project) = source.project(name, &answers).await? else { return Ok(false) };
    folder::check_unused(folder)?;
    let described = description(&project.template);
    output::to_stdout(&described);
    let is_in_shell = |name: &str| std::env::var_os(name).is_some();
    if project.files.is_empty() {
        check_shell(&project, is_in_shell)?;
        ask(&project, &mut answers)?;
        project = source.project(name, &answers).await?.context("the template has just left the catalogue")?;
        ensure!(!project.files.is_empty(), "nothing was written, because an answer is empty");
        // An answer may name a port or a folder of the host.
        if description(&project.template) != described {
            output::to_stdout(&description(&project.template));
        }
    }
    check_shell(&project, is_in_shell)?;
    folder::write(folder, &project.files, &project.private_files)?;
    for name in project.shell_variables.iter().filter(|name| is_in_shell(name)) {
        output::to_stderr(&Line::warning(&format!("a deploy would give the template your shell's variable {name}")));
    }
    if !project.urls.is_empty() {
        println!("It will answer at {}.", plain(&project.urls.join(", ")));
    }
    println!("Its settings and passwords are in .env. Read compose.yaml, and run `skep deploy` in that folder.");
    Ok(true)
}

/// Fails if a deploy from this shell would give the template a variable that may be a secret, or may change a path.
fn check_shell(project: &TemplateProject, is_in_shell: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let names = project.shell_variables.iter().map(String::as_str);
    let taken = plain(&Vec::from_iter(names.filter(|name| !is_session_variable(name) && is_in_shell(name))).join(" "));
    ensure!(
        taken.is_empty(),
        "nothing was written, because a deploy would give the template variables of your shell: run `unset {taken}`, \
         and try again. Put the values that the template should get into its .env"
    );
    Ok(())
}

fn description(row: &CatalogueRow) -> Vec<Line> {
    let title = format!("{} {}", row.title, row.version);
    let mut lines = vec![Line::text(&format!("{}: {}", title.trim_end(), row.description)), Line::text(ORIGIN)];
    lines.push(Line::text(match row.host_access.is_empty() {
        true => "It asks nothing of the host.",
        false => "It asks this of the host:",
    }));
    lines.extend(row.host_access.iter().map(|request| Line::text(&format!("  {request}"))));
    lines
}

/// Takes the answers that the user has exported with [`ANSWER_PREFIX`], and asks for the rest.
fn ask(project: &TemplateProject, answers: &mut TemplateAnswers) -> anyhow::Result<()> {
    let mut open = Vec::new();
    for (name, reason) in &project.lacks_values {
        match std::env::var(format!("{ANSWER_PREFIX}{name}")).ok().filter(|value| !value.is_empty()) {
            Some(value) => {
                answers.values.insert(name.clone(), value);
            }
            None => open.push((name, reason)),
        }
    }
    let domain = project.lacks_domain.then(|| "pass --domain with the domain of its site".to_owned());
    let steps = Vec::from_iter(
        domain.into_iter().chain(open.iter().map(|(name, _)| format!("export {ANSWER_PREFIX}{}", plain(name)))),
    );
    ensure!(
        steps.is_empty() || consent::has_terminal(),
        "nothing was written, because the template needs more and there is no terminal to ask on: {}",
        steps.join(", and ")
    );
    if project.lacks_domain {
        answers.domain = consent::question("Domain of the site, such as app.example.com:")?;
    }
    for (name, reason) in open {
        let explanation = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
        let prompt = plain(&format!("{name}{explanation}, which is not shown as you type: "));
        answers.values.insert(name.clone(), rpassword::prompt_password(prompt)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_gets_no_secret_of_the_shell() {
        let shell_variables = ["CLOUD_KEY", "LANG", "PORT"].map(str::to_owned).to_vec();
        let project = TemplateProject { shell_variables, ..TemplateProject::default() };
        let error = check_shell(&project, |name| name != "PORT").unwrap_err();
        assert!(error.to_string().contains("`unset CLOUD_KEY`"), "{error}");
        check_shell(&project, |name| name == "LANG").unwrap();
    }
}
