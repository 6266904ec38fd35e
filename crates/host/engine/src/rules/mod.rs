//! Validates API requests for containers and volumes. Each kind of request has a table of rules with Docker's error
//! texts. The first rule that a request breaks gives the error.
//!
//! This module does no I/O: facts about the host come in as arguments. The end-to-end test `clients::requests` compares
//! skep's responses with dockerd's, and lists where they differ on purpose.

pub(crate) mod create;
pub(crate) mod mounts;
pub(crate) mod resources;
pub(crate) mod update;
pub(crate) mod volume;

#[cfg(test)]
mod tests;

use crate::container::ExecConfig;
use crate::error::{EngineError, Result};

/// Outcome of one rule: the reason for a refusal, if the request breaks it.
type Refusal = Option<String>;

fn when(is_broken: bool, text: &str) -> Refusal {
    is_broken.then(|| text.to_owned())
}

fn first(table: Vec<Refusal>) -> Refusal {
    table.into_iter().flatten().next()
}

/// Answers the first broken rule with 400.
fn invalid(table: Vec<Refusal>) -> Result<()> {
    first(table).map_or(Ok(()), |text| Err(EngineError::Invalid(text)))
}

/// Rules of `POST /containers/{id}/exec`. The engine looks up the user afterwards.
pub(crate) fn exec(config: &ExecConfig) -> Result<()> {
    invalid(vec![when(config.cmd.first().is_none_or(String::is_empty), "No exec command specified")])
}

/// Rules of a resize. Returns height and width, cut to the largest size that a terminal can have.
pub fn resize(height: &str, width: &str) -> Result<(u16, u16)> {
    let side = |name: &str, text: &str| {
        let number = text.parse::<u32>().ok().filter(|_| !text.starts_with('+'));
        let refused = || EngineError::Invalid(format!("invalid resize {name} {text:?}: invalid syntax"));
        number.map(|number| u16::try_from(number).unwrap_or(u16::MAX)).ok_or_else(refused)
    };
    Ok((side("height", height)?, side("width", width)?))
}
