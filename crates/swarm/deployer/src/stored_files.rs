//! Prepares the revisions that reuse a stack's stored Compose files: a change of variables, and a rollback.

use skep_access::{Deployment, StackRollback};
use skep_model::deploys::stack::variables::VariableChange;
use skep_node::NodeError;
use skep_os::blocking;
use skep_prepare::VariablesChange;

use crate::boxed;
use crate::deployer::{Author, Deployer, Host, Ready, refused};

impl Deployer {
    /// Returns `None` if the change is only to be stored.
    #[boxed]
    pub async fn prepare_variables(
        &self,
        host: &dyn Host,
        author: &Author,
        stack: &str,
        change: &VariableChange,
    ) -> Result<Option<Ready>, NodeError> {
        let (view, stack, change, author) =
            (self.node.view()?, stack.to_owned(), change.clone(), author.name().to_owned());
        let prepared = blocking(move || skep_prepare::change_variables(&view, &stack, &change, &author)).await;
        Ok(prepared.map_err(refused)?.map(|VariablesChange { deployment, warnings }| Ready {
            deployment: Deployment { default_network_options: host.network_options(), ..deployment },
            warnings,
            commit: String::new(),
            branch: String::new(),
            files: None,
        }))
    }

    /// Adds the keys and variables that the rollback keeps. The caller must have a role for the stack.
    #[boxed]
    pub async fn prepare_rollback(&self, host: &dyn Host, rollback: StackRollback) -> Result<StackRollback, NodeError> {
        let view = self.node.view()?;
        let mut rollback = blocking(move || skep_prepare::roll_back(&view, rollback)).await.map_err(refused)?;
        rollback
            .keys
            .reloaded
            .iter_mut()
            .for_each(|reloaded| reloaded.default_network_options = host.network_options());
        Ok(rollback)
    }
}
