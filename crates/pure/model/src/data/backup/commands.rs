//! Commands that run in a task before and after a backup of the task's volumes. Users set these commands with the
//! labels of the third-party tool `docker-volume-backup`.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupCommands {
    /// If it fails, nothing is backed up.
    pub before: Option<BackupCommand>,
    /// It undoes `before`, so it runs after a failure, too.
    pub after: Option<BackupCommand>,
    pub after_success: Option<BackupCommand>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupCommand {
    /// The label that has the command, for errors.
    pub label: String,
    pub words: Vec<String>,
    /// Empty for the container's user.
    pub user: String,
}
