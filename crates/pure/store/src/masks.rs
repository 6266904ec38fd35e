//! Collects the secret values that a task's programs could print, so that they can be hidden in quoted output.

use skep_model::kubernetes::data_set::DataSet;
use skep_model::services::task::TaskSpec;
use skep_model::worker::mask::Mask;

use crate::View;

impl View {
    /// Returns the mask for the output of tasks with these specs.
    pub fn mask_of<'a>(&'a self, specs: impl IntoIterator<Item = &'a TaskSpec>) -> Mask {
        let (mut values, mut public) = (Vec::new(), Vec::new());
        for spec in specs {
            public.extend(spec.containers().map(|container| container.image.as_str()));
            let used = spec.containers().flat_map(|container| &container.secrets);
            values.extend(used.filter_map(|used| self.secret(&used.secret_id)).map(|secret| &secret.data.0[..]));
            values.extend(spec.secrets_in_variables());
            let identity = spec.pod.as_ref().and_then(|pod| pod.identity.as_ref());
            let Some((identity, setup)) = identity.zip(spec.setup()) else { continue };
            let keys = setup.data().filter(|data| data.is_secret).map(|data| data.key(&identity.namespace));
            let sets = keys.filter_map(|key| Some(self.get::<DataSet>(&key)?.spec));
            values.extend(sets.flat_map(|set| set.entries.values()).map(|value| &value.0[..]));
        }
        Mask::new(values, &public)
    }
}
