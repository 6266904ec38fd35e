//! Reads services.

use skep_access::Caller;
use skep_cluster::Result;
use skep_model::access::Role;
use skep_model::explain::Explanation;
use skep_model::service::Service;

use super::Node;
use crate::clock::now;

impl Node {
    /// Explains in sentences why a service is not in its desired state, as far as the caller may know.
    pub fn service_explain(&self, caller: &Caller, reference: &str) -> Result<Explanation> {
        let view = self.view()?;
        let mut explanation = skep_control::explain(&view, view.find_service(reference)?, now());
        if caller.role != Role::Admin {
            skep_access::redact::explanation(&mut explanation, &view);
        }
        Ok(explanation)
    }

    /// `reference` is an id, a name or an unambiguous prefix of an id.
    pub fn service_inspect(&self, reference: &str) -> Result<Service> {
        Ok((**self.view()?.find_service(reference)?).clone())
    }
}
