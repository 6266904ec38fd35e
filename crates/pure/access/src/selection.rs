//! The set of volumes that a user has chosen for a backup, a restore or a listing of snapshots.

use std::collections::BTreeSet;

use skep_model::data::backup::{MAX_VOLUMES_PER_RUN, SWARM_STATE, is_backup_name};
use skep_model::error::Invalid;

const MAX_STACK_BYTES: usize = 255;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Selection {
    /// Names of volumes, or [`SWARM_STATE`].
    Volumes(BTreeSet<String>),
    Stack(String),
    #[default]
    All,
}

impl Selection {
    /// # Errors
    ///
    /// Fails unless exactly one of the three is given, and on a name that no volume can have: names become paths in the
    /// target.
    pub fn new(volumes: Vec<String>, stack: String, all: bool) -> Result<Self, Invalid> {
        if volumes.len() > MAX_VOLUMES_PER_RUN {
            return Err(Invalid(format!("too many volumes: name at most {MAX_VOLUMES_PER_RUN}")));
        }
        if let Some(name) = volumes.iter().find(|name| !is_backup_name(name) && *name != SWARM_STATE) {
            return Err(invalid_name(name));
        }
        if stack.len() > MAX_STACK_BYTES {
            return Err(Invalid(format!("invalid stack: its name has more than {MAX_STACK_BYTES} bytes")));
        }
        match (!volumes.is_empty(), !stack.is_empty(), all) {
            (true, false, false) => Ok(Self::Volumes(BTreeSet::from_iter(volumes))),
            (false, true, false) => Ok(Self::Stack(stack)),
            (false, false, true) => Ok(Self::All),
            _ => Err(Invalid("choose the volumes in one way: by their names, by a stack, or all".to_owned())),
        }
    }
}

pub(crate) fn invalid_name(name: &str) -> Invalid {
    Invalid(format!(
        "invalid volume name \"{:.100}\": use 2 to 255 letters, digits or `_.-`, and a letter or digit first",
        name.escape_debug().to_string()
    ))
}
