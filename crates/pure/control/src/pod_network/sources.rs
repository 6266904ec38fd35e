//! Tells cheaply whether the stored Kubernetes Services differ between two snapshots of the state, so that earlier
//! results can be reused.

use std::sync::Arc;

use skep_model::kubernetes::calls::CallRule;
use skep_model::kubernetes::services::{ClusterService, FixedBackends};
use skep_model::resource::Resource;
use skep_store::View;

/// The resources that Services are resolved from. They are compared by identity.
pub(super) struct Sources(Vec<Arc<Resource>>);

impl Sources {
    pub(super) fn of(view: &View) -> Arc<Self> {
        view.derived(|view| {
            let services = view.all_shared::<ClusterService>().chain(view.all_shared::<FixedBackends>());
            Self(services.chain(view.all_shared::<CallRule>()).cloned().collect())
        })
    }
}

impl PartialEq for Sources {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().map(Arc::as_ptr).eq(other.0.iter().map(Arc::as_ptr))
    }
}
