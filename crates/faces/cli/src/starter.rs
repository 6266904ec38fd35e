//! `skep new`: writes a project from a template.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, ValueHint};
use skep_translate::starters::ALL;

/// Begin a project from a template, such as postgres or wordpress
///
/// It writes a plain Compose file with health checks and backups, and a .env with new passwords.
#[derive(Args)]
pub struct New {
    /// Name of the template [default: list them]
    #[arg(value_parser = PossibleValuesParser::new(ALL.iter().map(|starter| PossibleValue::new(starter.name).help(starter.description()))))]
    template: Option<String>,
    /// Folder of the project, which gives the stack its name [default: the template's name]
    #[arg(value_hint = ValueHint::DirPath)]
    folder: Option<PathBuf>,
    /// Domain of the site
    #[arg(long, requires = "template")]
    domain: Option<String>,
}

impl New {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let Some(starter) = ALL.iter().find(|starter| self.template.as_deref() == Some(starter.name)) else {
            let lines = ALL.iter().map(|starter| format!("skep new {:12}{}\n", starter.name, starter.description()));
            return crate::format::print(&String::from_iter(lines));
        };
        ensure!(self.domain.is_none() || starter.needs_domain(), "{} has no site: leave out --domain", starter.name);
        let folder = self.folder.unwrap_or_else(|| starter.name.into());
        let files = starter.files(self.domain.as_deref().unwrap_or_default(), rand::random);
        // compose.yaml would win over these.
        let other_names = ["compose.yml", "docker-compose.yml", "docker-compose.yaml"];
        for path in files.keys().map(String::as_str).chain(other_names).map(|name| folder.join(name)) {
            ensure!(!path.exists(), "nothing was written, because {} exists: name a new folder", path.display());
        }
        for (name, text) in &files {
            let mut options = OpenOptions::new();
            #[cfg(unix)]
            std::os::unix::fs::OpenOptionsExt::mode(&mut options, if name == ".env" { 0o600 } else { 0o666 });
            write(&folder.join(name), text, options.write(true).create_new(true))?;
        }
        let ignored = folder.join(".gitignore");
        write(
            &ignored,
            if ignored.exists() { "\n.env\n" } else { ".env\n" },
            OpenOptions::new().append(true).create(true),
        )?;
        println!("Wrote {} in {}.", Vec::from_iter(files.into_keys()).join(", "), folder.display());
        if starter.needs_domain() && self.domain.is_none() {
            println!("Write the site's domain into .env.");
        }
        println!("Read compose.yaml, and run `skep deploy` in that folder.");
        Ok(())
    }
}

fn write(path: &Path, text: &str, options: &OpenOptions) -> anyhow::Result<()> {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    created
        .and_then(|()| options.open(path)?.write_all(text.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}
