//! Kubernetes Leases. Applications store Leases to elect a leader. skep also shows a computed Lease for each node,
//! because `kubectl describe` reads it.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_store::View;

use super::show;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::meta;
use crate::write::Write;

const NAMESPACE_OF_NODES: &str = "kube-node-lease";
/// Each renewal writes the whole object to the log.
const MAX_BYTES: usize = 16 << 10;

pub(crate) struct Leases;

impl Kind for Leases {
    fn resource(&self) -> &'static str {
        "leases"
    }

    fn fields(&self) -> Fields {
        &[
            ("spec", Use::Done),
            ("spec.strategy spec.preferredHolder", Use::Refused("let the candidates compete for it")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        if object.to_string().len() > MAX_BYTES {
            return Err(write.forbidden(format!("a Lease has at most {} KiB", MAX_BYTES >> 10)));
        }
        Ok(())
    }

    /// Heartbeats are not in the log, so these have no time of renewal.
    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let wanted = show::by_name(view).into_iter().filter(|(name, _)| scope.has(NAMESPACE_OF_NODES, name));
        let leases = wanted.map(|(name, node)| {
            let seed = format!("lease of {}", node.id);
            let mut lease =
                meta::derived("leases", NAMESPACE_OF_NODES, &name, &seed, node.meta.created_at, node.meta.version);
            lease["spec"] = json!({"holderIdentity": name});
            lease
        });
        leases.collect()
    }

    fn columns(&self) -> &'static [Column] {
        &[Column { name: "Holder", is_wide: false, cell: |lease, _| lease["spec"]["holderIdentity"].text().into() }]
    }
}
