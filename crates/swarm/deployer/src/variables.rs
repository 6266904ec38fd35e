//! Prepares a new deploy of a stack when a user changes the stack's variables (`skep env`). The deploy reuses the
//! Compose files of the stack's current revision.

use skep_access::{Deployment, origin_of_change, stack_basis};
use skep_compose::Problem;
use skep_model::deploys::stack::variables::VariableChange;
use skep_node::NodeError;
use skep_os::blocking;
use skep_translate::{Bundle, check_change};

use crate::boxed;
use crate::deployer::{Author, Deployer, Host, Ready, load_on, refused};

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
        let view = self.node.view()?;
        let before = view.stack_variables(stack);
        let after = change.apply(&before).map_err(|invalid| NodeError::BadRequest(invalid.0))?;
        let current = view.current_files(stack);
        let mut warnings = check_change(current.map(|revision| &revision.source), &before, change).map_err(refused)?;
        let Some(base) = current.map(|revision| revision.number).filter(|_| !change.no_deploy) else { return Ok(None) };
        let (origin, basis, name) = (origin_of_change(&before, &after), stack_basis(&view, stack), stack.to_owned());
        let monitor = current.and_then(|revision| skep_translate::monitor_of(&revision.source));
        let load = move |stack_variables| {
            let mut bundle = Bundle::default();
            (bundle.name, bundle.stack_variables) = (name.clone(), stack_variables);
            load_on(&view, bundle, Some(base), monitor)?.map_err(|problem| {
                NodeError::BadRequest(format!(
                    "{problem}\nNothing was changed. --no-deploy keeps a change for the next deploy."
                ))
            })
        };
        let [old, new] = blocking(move || [before, after].map(load)).await;
        let (new, old) = (new?, old?);
        warnings.extend(new.warnings.iter().filter(|warning| !old.warnings.contains(warning)).map(Problem::to_string));
        let deployment = Deployment {
            with_old_variables: Some(old.requested),
            origin,
            basis,
            default_network_options: host.network_options(),
            ..Deployment::new(new.requested, author.name())
        };
        Ok(Some(Ready { files: None, deployment, warnings, commit: String::new() }))
    }
}
