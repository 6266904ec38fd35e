//! `skep new`: lists templates, and writes a project from one. A template is built in, or comes from a catalogue.

mod catalogue;
mod folder;

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use clap::{Args, ValueHint};
use clap_complete::{ArgValueCandidates, CompletionCandidate};
use skep_catalogue::CatalogueList;
use skep_model::text::{count, nearest, plain};
use skep_translate::starters::{ALL, Starter};

use self::catalogue::{ORIGIN, Source};
use crate::consent;
use crate::context::Daemon;
use crate::output::{self, Line};

/// Columns at which a line of the list is cut.
const LIST_WIDTH: usize = 120;
const HOW_TO_SET: &str = "`skep settings set catalogue=URL` adds a catalogue of templates in Dokploy's format.";

/// Begin a project from a template, such as postgres or wordpress
///
/// It writes a plain Compose file, and a .env with new passwords. Six templates are built in, and have health checks
/// and backups. More come from a catalogue in Dokploy's format, which the setting `catalogue` names.
#[derive(Args)]
#[command(after_help = "Examples:
  skep new wordpress blog --domain blog.example.com
  skep settings set catalogue=https://github.com/Dokploy/templates
  skep new analytics
  skep new umami --domain stats.example.com")]
pub struct New {
    /// Name of the template, or words to search for [default: list them]
    #[arg(add = ArgValueCandidates::new(built_in_names))]
    template: Option<String>,
    /// Folder of the project, which gives the stack its name [default: the template's name]
    #[arg(value_hint = ValueHint::DirPath)]
    folder: Option<PathBuf>,
    /// Domain of the site
    #[arg(long, requires = "template")]
    domain: Option<String>,
    /// Use only this catalogue: a folder, or a git URL that a manager fetches
    #[arg(long, alias = "catalog", value_name = "FOLDER|URL", value_hint = ValueHint::DirPath)]
    catalogue: Option<String>,
    #[command(flatten)]
    daemon: Daemon,
}

fn built_in_names() -> Vec<CompletionCandidate> {
    ALL.iter().map(|starter| CompletionCandidate::new(starter.name).help(Some(starter.description().into()))).collect()
}

impl New {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let built_in: &[Starter] = if self.catalogue.is_none() { &ALL } else { &[] };
        let Some(name) = &self.template else { return self.list(built_in).await };
        let folder = self.folder.clone().unwrap_or_else(|| name.into());
        if let Some(starter) = built_in.iter().find(|starter| starter.name == name) {
            return write_built_in(starter, &folder, self.domain.as_deref());
        }
        let near = nearest(name, built_in.iter().map(|starter| starter.name));
        let advice = near.map(|near| format!(". Did you mean {near}?")).unwrap_or_default();
        let source = match Source::open(self.catalogue.as_deref(), &self.daemon).await {
            Ok(source) => source,
            Err(error) if self.catalogue.is_some() => return Err(error),
            Err(error) => {
                bail!("no template {name} is built in{advice}\nThe swarm's catalogue cannot be read: {error:#}")
            }
        };
        if catalogue::write(&source, name, &folder, self.domain.clone().unwrap_or_default()).await? {
            return Ok(());
        }
        let search = name.to_lowercase();
        let found = source.list(name).await?;
        let matching = built_in.iter().filter(|starter| starter.description().to_lowercase().contains(&search));
        match self.print(&Vec::from_iter(matching), &found) {
            0 if found.source.is_empty() => bail!("there is no template {name}{advice}\n{HOW_TO_SET}"),
            0 => bail!("there is no template {name}, and none has these words{advice}"),
            // With a folder or a domain, the user has asked for a project and not for a search.
            _ if self.folder.is_none() && self.domain.is_none() => {
                eprintln!("To write a project from this list, run `skep new NAME`.");
                Ok(())
            }
            _ => bail!("no template is called {name}. To write a project from this list, run `skep new NAME`"),
        }
    }

    async fn list(&self, built_in: &[Starter]) -> anyhow::Result<()> {
        let all = async { Source::open(self.catalogue.as_deref(), &self.daemon).await?.list("").await }.await;
        let all = match all {
            Err(error) if self.catalogue.is_some() => return Err(error),
            all => all,
        };
        self.print(&Vec::from_iter(built_in), all.as_ref().unwrap_or(&CatalogueList::default()));
        match all {
            Ok(all) if all.source.is_empty() => eprintln!("{HOW_TO_SET}"),
            Ok(_) => eprintln!("`skep new WORD` searches them."),
            // The built-in templates need no swarm.
            Err(error) => consent::explain(&Vec::from_iter(
                format!("No catalogue is listed: {error:#}").lines().map(str::to_owned),
            )),
        }
        Ok(())
    }

    /// Prints a command for each template, and returns the number of the templates.
    fn print(&self, built_in: &[&Starter], list: &CatalogueList) -> usize {
        let is_hidden = |name: &str| self.catalogue.is_none() && ALL.iter().any(|starter| starter.name == name);
        let others = Vec::from_iter(list.templates.iter().filter(|row| !is_hidden(&row.name)));
        let width = others.iter().map(|row| row.name.len() + 2).fold(12, usize::max);
        let line = |name: &str, about: &str| Line::text(&format!("skep new {name:width$}{about}")).cut(LIST_WIDTH);
        output::to_stdout(&Vec::from_iter(built_in.iter().map(|starter| line(starter.name, starter.description()))));
        if !others.is_empty() {
            eprintln!("{} from {}. {ORIGIN}", count(others.len(), "template"), plain(&list.source));
        }
        output::to_stdout(&Vec::from_iter(others.iter().map(|row| line(&row.name, &row.description))));
        for (name, reason) in &list.skipped {
            output::to_stderr(&Line::warning(&format!("skipped the template {name}: {reason}")));
        }
        built_in.len() + others.len()
    }
}

fn write_built_in(starter: &Starter, folder: &Path, domain: Option<&str>) -> anyhow::Result<()> {
    ensure!(domain.is_none() || starter.needs_domain(), "{} has no site: leave out --domain", starter.name);
    folder::write(folder, &starter.files(domain.unwrap_or_default(), rand::random), &[".env".to_owned()])?;
    if starter.needs_domain() && domain.is_none() {
        println!("Write the site's domain into .env.");
    }
    println!("Read compose.yaml, and run `skep deploy` in that folder.");
    Ok(())
}
