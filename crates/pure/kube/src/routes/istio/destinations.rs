//! Istio's kind `DestinationRule`. It defines named subsets of a Service's pods, and says whether requests to the
//! Service use mutual TLS.

use std::collections::BTreeMap;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::calls::CallRule;
use skep_model::kubernetes::selector::Selector;

use super::reach;
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::routes::values::Field;
use crate::write::Write;

const OWN_TLS: &str = "the proxies use the swarm's certificates; for others, let the application speak TLS";
const IN_TURN: &str = "the ready pods get requests in turn";

const TRAFFIC_POLICY: Fields = &[
    ("tls.mode", Use::Only(&["ISTIO_MUTUAL", "DISABLE"], OWN_TLS)),
    ("tls.caCertificates tls.caCrl tls.clientCertificate tls.credentialName tls.privateKey", Use::Refused(OWN_TLS)),
    ("tls.insecureSkipVerify tls.sni tls.subjectAltNames", Use::Refused(OWN_TLS)),
    ("loadBalancer", Use::NoEffect(IN_TURN)),
    ("loadBalancer.consistentHash", Use::Refused(IN_TURN)),
    ("outlierDetection", Use::NoEffect("a proxy avoids the pods that take no connection or are not ready")),
    ("connectionPool retryBudget", Use::Refused("limit calls with the timeout and retries of a VirtualService")),
    ("portLevelSettings", Use::Refused("a policy holds for all ports of a Service")),
    ("proxyProtocol tunnel", Use::Refused("a pod gets the caller's bytes as they are")),
];

pub(crate) struct DestinationRules;

impl Kind for DestinationRules {
    fn resource(&self) -> &'static str {
        "destinationrules"
    }

    fn fields(&self) -> Fields {
        &[
            ("spec.host spec.subsets.name spec.subsets.labels", Use::Done),
            ("spec.trafficPolicy spec.subsets.trafficPolicy", Use::Like(TRAFFIC_POLICY)),
            ("spec.exportTo", reach::EXPORTED_TO_ALL),
            ("spec.workloadSelector", Use::Refused("a rule applies to all callers")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        let spec = Field::spec(write, object);
        let service = reach::service(&spec.get("host"), object.namespace())?;
        let mut subsets = BTreeMap::new();
        for subset in spec.get("subsets").items()? {
            let selector = Selector::of_labels(subset.value["labels"].text_map());
            if subsets.insert(subset.get("name").name()?, selector).is_some() {
                return Err(subset.get("name").invalid("another subset has this name"));
            }
        }
        let is_mutual = |holder: &Value| holder["trafficPolicy"]["tls"]["mode"] == "ISTIO_MUTUAL";
        let wants_tls = is_mutual(spec.value) || spec.value["subsets"].items().iter().any(is_mutual);
        reach::store(write, Some(CallRule::Destination { service, subsets, wants_tls }))
    }

    fn remove(&self, write: &mut Write<'_>, _object: &Value) -> Result<(), Status> {
        reach::store(write, None)
    }

    fn columns(&self) -> &'static [Column] {
        &[Column { name: "Host", is_wide: false, cell: |rule, _| rule["spec"]["host"].clone() }]
    }
}
