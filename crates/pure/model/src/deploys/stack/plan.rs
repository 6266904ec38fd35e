//! The plan of a deploy, which tells the user what the deploy will do to each service. The plan never contains the
//! value of a variable, secret, label or command.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackPlan {
    pub stack: String,
    /// Number of the revision that the deploy makes; 0 if nothing changes.
    pub revision: u64,
    /// Identifies the state that was planned from. A deploy that names it is refused if the stack has changed since.
    pub basis: String,
    pub data: DataPlan,
    /// In the order of the deploy.
    pub services: Vec<ServicePlan>,
    /// Sentences about networks, secrets and configs.
    pub others: Vec<String>,
    pub warnings: Vec<String>,
}

/// The effects of a deploy on data. They come first in a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DataPlan {
    /// Sentences about what starts empty, goes out of use, moves or is replaced.
    pub changes: Vec<String>,
    /// Sentences about local files that have no effect on the swarm's.
    pub notes: Vec<String>,
    /// Sentences about the keys and variables that keep their present values, and about the release's commit.
    pub remarks: Vec<String>,
    /// The services whose sources have changed, and whose new images the plan does not have yet.
    pub rebuilds: Vec<String>,
    /// The client makes these before the deploy.
    pub imports: Vec<PlannedImport>,
    /// Volumes of which the deploy first sets a copy aside.
    pub copies: Vec<String>,
    /// Volumes that get another home.
    pub moves: Vec<String>,
    /// True if the deploy is refused unless the user confirms these changes.
    pub needs_confirmation: bool,
    /// True if the release is tried on a sealed copy first.
    pub is_tried: bool,
}

impl DataPlan {
    /// Refuses to replace files in a volume that moves: a consent holds for one copy, and the move makes another.
    pub fn check(&self) -> Result<(), String> {
        match self.copies.iter().find(|volume| self.moves.contains(volume)) {
            None => Ok(()),
            Some(volume) => Err(format!(
                "nothing was deployed, because no files can be replaced in the volume {volume} while it moves. \
                 Deploy the files first and the new constraints afterwards, or wait for the end of the move"
            )),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct PlannedImport {
    pub volume: String,
    /// Id of the node on which its tasks will run, if that is known.
    pub node: String,
    /// Absolute path on the client of the volume's root.
    pub root: String,
    /// Paths below `Root`. The empty one is all of it.
    pub parts: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServicePlan {
    pub name: String,
    pub action: PlannedAction,
    pub changes: Vec<FieldChange>,
    /// Fields that were edited since the last revision, and that this deploy overwrites.
    pub overwritten: Vec<String>,
    /// Names of the services that it waits for.
    pub after: Vec<String>,
    /// Host names of the nodes of its new tasks, one for each task.
    pub starts: Vec<String>,
    /// Names of the tasks that stop, such as `shop_web.1`.
    pub stops: Vec<String>,
    /// For a while, no task of the service runs.
    pub has_downtime: bool,
    /// Reasons why tasks would find no node.
    pub problems: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlannedAction {
    #[default]
    Keep,
    Create,
    Update,
    /// A job runs.
    Run,
    /// The mode changes, which needs a new service.
    Replace,
    Remove,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FieldChange {
    /// In the words of a Compose file, such as `image` or `environment.TOKEN`.
    pub field: String,
    /// Empty if the field is new. A value that must not be shown is [`HIDDEN`].
    pub old: String,
    /// Empty if the field is removed.
    pub new: String,
}

pub const HIDDEN: &str = "(hidden)";
