//! Kubernetes `ServiceAccounts`. Every namespace has a `ServiceAccount` named `default`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skep_access::kubernetes::secret_token;
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_store::View;

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, namespaces};

const MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";
/// The fields that are compiled into the account's pods.
const FOR_PODS: [&str; 2] = ["automountServiceAccountToken", "imagePullSecrets"];

pub(crate) const TOKEN_TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT_OF_TOKEN: &str = "kubernetes.io/service-account.name";

pub(crate) struct ServiceAccounts;

pub(crate) fn check_audience(audience: &str) -> Result<(), String> {
    const MAX_BYTES: usize = 256;
    if audience.len() > MAX_BYTES {
        return Err(format!("the audience of a token has at most {MAX_BYTES} bytes"));
    }
    Ok(())
}

/// Gives a Secret of the [`TOKEN_TYPE`] the files that a pod of its account has.
pub(crate) fn fill_token_secret(write: &Write<'_>, secret: &mut Value, old: Option<&Value>) -> Result<(), Status> {
    let metadata = &secret["metadata"];
    if old.is_some_and(|old| {
        old["metadata"]["annotations"][ACCOUNT_OF_TOKEN] != metadata["annotations"][ACCOUNT_OF_TOKEN]
    }) {
        return Err(write.invalid(
            format!("metadata.annotations[{ACCOUNT_OF_TOKEN}]"),
            "the earlier token would stay valid: delete the Secret and create it again",
        ));
    }
    let token =
        secret_token(write.view, &write.name, metadata["uid"].text(), metadata["annotations"][ACCOUNT_OF_TOKEN].text());
    let (token, cluster) =
        token.zip(write.view.cluster()).ok_or_else(|| Status::internal("the swarm has no key for tokens"))?;
    for (key, text) in [("ca.crt", &cluster.root_ca.cert_pem), ("namespace", &write.name.namespace), ("token", &token)]
    {
        secret["data"][key] = STANDARD.encode(text).into();
    }
    Ok(())
}

impl Kind for ServiceAccounts {
    fn resource(&self) -> &'static str {
        "serviceaccounts"
    }

    fn fields(&self) -> Fields {
        &[
            ("automountServiceAccountToken imagePullSecrets", Use::Done),
            ("secrets", Use::NoEffect("a token's Secret names its account")),
        ]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        if object["metadata"]["annotations"][MOUNTABLE_SECRETS] == "true" {
            let why = "a pod can mount every Secret of its namespace: move the others to another one";
            return Err(write.invalid(format!("metadata.annotations[{MOUNTABLE_SECRETS}]"), why));
        }
        if FOR_PODS.iter().all(|key| object[key] == old.unwrap_or(&Value::Null)[key]) {
            return Ok(());
        }
        let view = write.view;
        for spec in view.services_of(object.namespace()).map(|service| &service.spec) {
            let identity = spec.task.pod.as_ref().and_then(|pod| pod.identity.as_ref());
            if let Some(workload) =
                spec.workload.as_ref().filter(|_| identity.is_some_and(|pod| pod.account == object.name()))
            {
                write.recompile(workload.object.clone());
            }
        }
        Ok(())
    }

    /// Otherwise its tokens would be valid again for the next account of this name.
    fn remove(&self, write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
        for secret in write.documents("secrets", Some(object.namespace())) {
            if secret["type"] == TOKEN_TYPE && secret["metadata"]["annotations"][ACCOUNT_OF_TOKEN] == object.name() {
                write.delete(ObjectName::new("secrets", secret.namespace(), secret.name()));
            }
        }
        Ok(())
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let shown = |namespace: String| {
            let (created, index) = namespaces::origin(view, &namespace);
            meta::derived(self.resource(), &namespace, "default", &format!("account in {namespace}"), created, index)
        };
        namespaces::names(view).into_iter().filter(|namespace| scope.has(namespace, "default")).map(shown).collect()
    }

    fn stores_edits(&self) -> bool {
        true
    }

    fn comes_back(&self, _object: &Value) -> bool {
        true
    }

    fn columns(&self) -> &'static [Column] {
        &[Column { name: "Secrets", is_wide: false, cell: |object, _| object["secrets"].items().len().into() }]
    }
}
