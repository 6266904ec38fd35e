//! Istio's kind `PeerAuthentication`. The mode `STRICT` refuses all callers without a mutual TLS identity.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::calls::CallRule;

use super::reach;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;

pub(crate) struct PeerAuthentications;

impl Kind for PeerAuthentications {
    fn resource(&self) -> &'static str {
        "peerauthentications"
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.selector", Use::Done),
            ("spec.mtls.mode", Use::Only(&["STRICT", "PERMISSIVE", "DISABLE", "UNSET"], "use STRICT or PERMISSIVE")),
            ("spec.portLevelMtls", Use::Refused("a mode holds for all ports of a pod")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let pods = reach::pods(write, object)?;
        let rule = match object.pointer("/spec/mtls/mode").map_or("", Json::text) {
            "" | "UNSET" => None,
            mode => Some(CallRule::Authentication { pods, is_strict: mode == "STRICT" }),
        };
        reach::store(write, rule)
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        reach::store(write, None)
    }

    fn columns(&self) -> &'static [Column] {
        &[Column { name: "Mode", is_wide: false, cell: |policy, _| policy["spec"]["mtls"]["mode"].text().into() }]
    }
}
