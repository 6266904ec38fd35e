//! Requests that are sent like a creation and store nothing: reviews, and `kubectl create token`.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::{Value, json};
use skep_access::kubernetes::{
    Action, Question, authorize, authorize_url, is_about_urls, is_allowed_to, requested_token, rules_of, user_of_token,
};
use skep_kubeapi::Status;
use skep_store::View;

use super::request::{Request, Verb};
use crate::json::Json;
use crate::{meta, rbac, read};

/// Every token is for the API, under these names.
const API_AUDIENCES: [&str; 2] = ["https://kubernetes.default.svc.cluster.local", "https://kubernetes.default.svc"];
const DEFAULT_TOKEN_SECONDS: u64 = 3600;
const TOKEN_SECONDS: RangeInclusive<u64> = 600..=366 * 86_400;

/// Returns `None` for any other request.
pub(super) fn answer(view: &View, request: &Request) -> Result<Option<Value>, Status> {
    let Verb::Create(body) = &request.verb else { return Ok(None) };
    let (resource, user, spec) = (request.resource, &request.user, &body["spec"]);
    let status = match (resource.stored_as(), request.subresource.as_str()) {
        ("selfsubjectaccessreviews", "") => json!({"allowed": is_allowed(view, request, spec)}),
        ("selfsubjectreviews", "") => json!({"userInfo": {"username": user.name(), "groups": user.groups()}}),
        ("selfsubjectrulesreviews", "") => {
            let (of_urls, of_resources): (Vec<_>, Vec<_>) =
                rules_of(view, user, spec["namespace"].text()).into_iter().partition(is_about_urls);
            let [of_urls, of_resources] =
                [of_urls, of_resources].map(|rules| Value::from_iter(rules.iter().map(rbac::rule_to_json)));
            json!({"resourceRules": of_resources, "nonResourceRules": of_urls, "incomplete": false})
        }
        ("localsubjectaccessreviews", "") if spec["resourceAttributes"]["namespace"] != request.namespace => {
            return Err(Status::bad_request("spec.resourceAttributes.namespace must be the namespace of the review"));
        }
        ("subjectaccessreviews" | "localsubjectaccessreviews", "") => {
            let is_allowed = is_allowed_to(view, spec["user"].text(), &spec["groups"].texts(), &question(spec));
            json!({"allowed": is_allowed})
        }
        ("tokenreviews", "") => review_token(view, request, spec),
        ("serviceaccounts", "token") => return token(view, request, spec).map(Some),
        _ => return Ok(None),
    };
    Ok(Some(
        json!({"kind": resource.kind, "apiVersion": resource.api_version(), "metadata": {}, "spec": spec, "status": status}),
    ))
}

fn question(spec: &Value) -> Question<'_> {
    let (asked, url) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    if asked.is_null() {
        return Question::Url { verb: url["verb"].text(), path: url["path"].text() };
    }
    let [verb, group, resource, subresource, namespace, name] =
        ["verb", "group", "resource", "subresource", "namespace", "name"].map(|key| asked[key].text().to_owned());
    Question::Action(Action { verb, group, resource, subresource, namespace, name })
}

fn is_allowed(view: &View, request: &Request, spec: &Value) -> bool {
    match question(spec) {
        Question::Action(action) => authorize(view, &request.user, &action).is_ok(),
        Question::Url { verb, path } => authorize_url(view, &request.user, verb, path).is_ok(),
    }
}

fn review_token(view: &View, request: &Request, spec: &Value) -> Value {
    let asked = spec["audiences"].texts();
    let audiences = Vec::from_iter(
        API_AUDIENCES.into_iter().filter(|own| asked.is_empty() || asked.iter().any(|name| name == own)),
    );
    match user_of_token(view, spec["token"].text(), request.now) {
        None => json!({"user": {}, "error": "invalid bearer token"}),
        Some(_) if audiences.is_empty() => {
            json!({"user": {}, "error": "the token is for the API, and not for these audiences"})
        }
        Some((user, _)) => {
            let user = json!({"username": user.name(), "groups": user.groups()});
            json!({"authenticated": true, "user": user, "audiences": audiences})
        }
    }
}

fn token(view: &View, request: &Request, spec: &Value) -> Result<Value, Status> {
    let Request { resource, namespace, name, .. } = request;
    read::get(view, resource, namespace, name)?;
    if spec["audiences"].items().iter().any(|name| !API_AUDIENCES.contains(&name.text()))
        || spec["boundObjectRef"].is_object()
    {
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
