//! Asks the user for confirmation before a change that would discard data.

use std::io::{self, IsTerminal};

use anyhow::ensure;
use clap::Args;
use skep_model::text::plain;

#[derive(Args)]
pub struct Consent {
    /// Do not ask for confirmation
    #[arg(short = 'y', long = "yes", alias = "force", short_alias = 'f')]
    pub(crate) force: bool,
}

/// Prints the daemon's sentences on standard error.
pub(crate) fn explain(sentences: &[String]) {
    sentences.iter().for_each(|sentence| eprintln!("{}", plain(sentence)));
}

/// Prints the consequences that the daemon's answer names, if it has any.
pub(crate) fn explain_answer(answer: &[u8]) {
    let effect: skep_api::volume_home::Effect = serde_json::from_slice(answer).unwrap_or_default();
    explain(&effect.consequences);
}

/// Whether somebody would see a question, and could answer it.
pub(crate) fn has_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Fails unless the user answers yes.
pub(crate) fn ask() -> anyhow::Result<()> {
    ensure!(io::stdin().is_terminal(), "nothing was changed, because there is no terminal to ask on: use --yes");
    let answer = question("Continue? [y/N]")?;
    ensure!(matches!(answer.to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
    Ok(())
}

/// Asks for a line of text, and returns it without the spaces around it.
pub(crate) fn question(text: &str) -> anyhow::Result<String> {
    eprint!("{text} ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().to_owned())
}
