//! Lists and inspects tasks, for `docker service ps` and the route `/tasks`.

use skep_cluster::Result;
use skep_model::services::task::Task;

use super::Node;

impl Node {
    pub fn task_list(&self) -> Result<Vec<Task>> {
        Ok(self.view()?.tasks().map(|t| (**t).clone()).collect())
    }

    /// `reference` is an id, a full name or an unambiguous prefix of an id.
    pub fn task_inspect(&self, reference: &str) -> Result<Task> {
        Ok((**self.view()?.find_task(reference)?).clone())
    }
}
