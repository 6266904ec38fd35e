//! Checks that a task which an operator has deployed mounts only volumes of its own stack. An operator is a user whose
//! rights are limited to certain stacks.
//!
//! Only the node that has the volume knows the volume's labels, driver and options. So the checks run on that node, or
//! on a manager that has asked that node.

use std::collections::BTreeMap;

use crate::{Labels, STACK_LABEL};

/// Label of a mount that an operator added, and so of the volume that the mount created. Such a mount takes only a
/// plain volume of the stack in its [`STACK_LABEL`].
pub const CONFINED_LABEL: &str = "skep.confined";

/// A volume as it exists on a node.
#[derive(Clone, Copy, Debug)]
pub struct ExistingVolume<'a> {
    pub name: &'a str,
    pub driver: &'a str,
    pub options: &'a BTreeMap<String, String>,
    pub labels: &'a Labels,
}

/// Whether a volume with this driver and these options is only a folder that the engine manages.
pub fn is_plain(driver: &str, options: &BTreeMap<String, String>) -> bool {
    matches!(driver, "" | "local") && options.is_empty()
}

impl ExistingVolume<'_> {
    /// Checks that the volume is plain and belongs to a stack that `is_own` accepts. The error is the reason.
    pub fn check_owner(&self, is_own: impl Fn(&str) -> bool) -> Result<(), String> {
        let name = self.name;
        match self.labels.get(STACK_LABEL) {
            _ if !is_plain(self.driver, self.options) => Err(format!("the volume {name} has a driver or options")),
            Some(stack) if is_own(stack) => Ok(()),
            Some(stack) => Err(format!("the volume {name} belongs to the stack {stack:?}")),
            None => Err(format!("the volume {name} belongs to no stack")),
        }
    }

    /// Checks that a task may use the volume through a mount with these labels. The error is for the user.
    pub fn check_mount(&self, mount_labels: &Labels) -> Result<(), String> {
        let wanted = mount_labels.get(STACK_LABEL);
        if mount_labels.contains_key(CONFINED_LABEL) {
            let verdict = self.check_owner(|stack| wanted.is_some_and(|wanted| wanted == stack));
            return verdict.map_err(|reason| {
                format!("{reason}, so an operator may not mount it; use another name, or have an admin add the mount")
            });
        }
        // `shop_eu_db` is a name for both `shop` and `shop_eu`. The stack that comes second must not write its data
        // into a volume that the other stack's operator prepared.
        let creator = self.labels.get(STACK_LABEL).filter(|_| self.labels.contains_key(CONFINED_LABEL));
        match creator.zip(wanted) {
            Some((creator, wanted)) if creator != wanted => Err(format!(
                "the volume {} was created by an operator of the stack {creator:?}, not for {wanted:?}; remove it, \
                 use another name, or declare it as external to share it",
                self.name
            )),
            Some(_) | None => Ok(()),
        }
    }
}
