//! Simulated kubectl requests. They go through the real code of the Kubernetes API and the real access control.

use serde_json::{Value, json};
use skep_access::kubernetes::User;
use skep_access::{Caller, Denied, FactRequest, Facts, Intent, Meaning, admit};
use skep_kube::json::Json;
use skep_kube::verbs::{Request, Validation, Verb, decide, sweep};
use skep_kubeapi::catalog;
use skep_kubeapi::patch::PatchType;
use skep_model::Timestamp;
use skep_model::admin::access::Role;
use skep_model::admin::settings::KUBERNETES_ENABLED;
use skep_store::{Batch, View};

/// The volumes of claims begin with this word, so the world treats them as those on a host's own disk.
pub(crate) const NAMESPACE: &str = "local";

/// Each value is an object, of which a deletion needs only the kind, the name, and the uid if it has one.
#[derive(Clone, Debug)]
pub(crate) enum Kubectl {
    SwitchOn,
    Apply(Value),
    Delete {
        object: Value,
        grace_seconds: Option<u64>,
    },
    Cascade {
        workload: Value,
        policy: &'static str,
    },
    Evict(Value),
    /// The next write of the leader's own loop that completes deletions.
    Sweep,
}

impl Kubectl {
    pub(crate) fn words(&self) -> String {
        match self {
            Self::SwitchOn => "switch the Kubernetes API on".to_owned(),
            Self::Apply(object) => format!("apply {}", object.name()),
            Self::Delete { object, grace_seconds } => format!("delete {}, grace {grace_seconds:?}", object.name()),
            Self::Cascade { workload, policy } => format!("delete {}, {policy}", workload.name()),
            Self::Sweep => "sweep".to_owned(),
            Self::Evict(pod) => format!("evict {}", pod.name()),
        }
    }

    pub(crate) fn admit(&self, view: &View, id: u128, now: Timestamp) -> Result<Batch, String> {
        let intent = self.intent(view, id, now)?;
        let mut facts = Facts { now, id, proxy_ports: Some([].into()), ..Facts::default() };
        loop {
            match admit(view, &Caller::OWNER, &intent, &facts) {
                Ok(admitted) => return Ok(admitted.batch),
                Err(Denied::Lacks(FactRequest::FindMeanings(queries))) => {
                    facts.meanings.extend(queries.into_iter().map(|query| (query.image, Meaning::Unknown)));
                }
                Err(denied) => return Err(format!("{denied:?}")),
            }
        }
    }

    fn intent(&self, view: &View, random: u128, now: Timestamp) -> Result<Intent, String> {
        let (object, subresource, verb) = match self {
            Self::SwitchOn => {
                let setting = (KUBERNETES_ENABLED.key.to_owned(), Some("true".to_owned()));
                return Ok(Intent::UpdateSettings([setting].into()));
            }
            Self::Apply(object) => (object, "", Verb::Patch(PatchType::Apply, object.clone())),
            Self::Delete { object, grace_seconds } => {
                let preconditions = json!({"uid": object["metadata"]["uid"]});
                (object, "", Verb::Delete(json!({"gracePeriodSeconds": grace_seconds, "preconditions": preconditions})))
            }
            Self::Cascade { workload, policy } => (workload, "", Verb::Delete(json!({"propagationPolicy": policy}))),
            Self::Sweep => {
                let (_, intent) =
                    sweep(view, now, skep_model::Timestamp::ZERO, &[].into()).ok_or("nothing is left to sweep")?;
                return Ok(intent);
            }
            Self::Evict(pod) => (pod, "eviction", Verb::Create(json!({}))),
        };
        let request = Request {
            resource: catalog::by_kind(object["apiVersion"].text(), object["kind"].text()).ok_or("unknown kind")?,
            namespace: NAMESPACE.to_owned(),
            name: object.name().to_owned(),
            subresource: subresource.to_owned(),
            verb,
            manager: "user".to_owned(),
            force: true,
            validation: Validation::Strict,
            user: User::Person { name: "user".to_owned(), role: Role::Admin },
            now,
            random,
        };
        let outcome = decide(view, &request).map_err(|status| status.to_string())?;
        outcome.intent.ok_or_else(|| "it changes nothing".to_owned())
    }
}
