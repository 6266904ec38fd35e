//! Requests that are sent like a creation and store nothing: `kubectl auth` and `kubectl create token`.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::{Value, json};
use skep_access::kubernetes::{Action, authorize, requested_token, rules_of};
use skep_kubeapi::Status;
use skep_store::View;

use super::request::{Request, Verb};
use crate::json::Json;
use crate::{meta, rbac, read};

const DEFAULT_TOKEN_SECONDS: u64 = 3600;
const TOKEN_SECONDS: RangeInclusive<u64> = 600..=366 * 86_400;

/// Returns `None` for any other request.
pub(super) fn answer(view: &View, request: &Request) -> Result<Option<Value>, Status> {
    let Verb::Create(body) = &request.verb else { return Ok(None) };
    let (resource, user, spec) = (request.resource, &request.user, &body["spec"]);
    let status = match (resource.plural, request.subresource.as_str()) {
        ("selfsubjectaccessreviews", "") => json!({"allowed": is_allowed(view, request, spec)}),
        ("selfsubjectreviews", "") => json!({"userInfo": {"username": user.name(), "groups": user.groups()}}),
        ("selfsubjectrulesreviews", "") => {
            let rules = Value::from_iter(rules_of(view, user, spec["namespace"].text()).iter().map(rbac::rule_to_json));
            json!({"resourceRules": rules, "nonResourceRules": [], "incomplete": false})
        }
        ("serviceaccounts", "token") => return token(view, request, spec).map(Some),
        _ => return Ok(None),
    };
    Ok(Some(
        json!({"kind": resource.kind, "apiVersion": resource.api_version(), "metadata": {}, "spec": spec, "status": status}),
    ))
}

fn is_allowed(view: &View, request: &Request, spec: &Value) -> bool {
    let Some(asked) = spec.get("resourceAttributes") else { return spec["nonResourceAttributes"]["verb"] == "get" };
    let [verb, group, resource, subresource, namespace, name] =
        ["verb", "group", "resource", "subresource", "namespace", "name"].map(|key| asked[key].text().to_owned());
    authorize(view, &request.user, &Action { verb, group, resource, subresource, namespace, name }).is_ok()
}

fn token(view: &View, request: &Request, spec: &Value) -> Result<Value, Status> {
    let Request { resource, namespace, name, .. } = request;
    read::get(view, resource, namespace, name)?;
    if !spec["audiences"].items().is_empty() || spec["boundObjectRef"].is_object() {
        return Err(Status::bad_request(
            "skep's tokens are for its API only: leave out spec.audiences and spec.boundObjectRef",
        ));
    }
    let seconds = spec["expirationSeconds"].as_u64().unwrap_or(DEFAULT_TOKEN_SECONDS);
    if !TOKEN_SECONDS.contains(&seconds) {
        return Err(Status::bad_request("spec.expirationSeconds must be from 10 minutes to a year"));
    }
    let expires_at = request.now.plus(Duration::from_secs(seconds));
    let token = requested_token(view, namespace, name, expires_at).ok_or_else(|| Status::not_found(resource, name))?;
    Ok(json!({
        "kind": "TokenRequest",
        "apiVersion": "authentication.k8s.io/v1",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"audiences": [], "expirationSeconds": seconds},
        "status": {"token": token, "expirationTimestamp": meta::time(expires_at)},
    }))
}
