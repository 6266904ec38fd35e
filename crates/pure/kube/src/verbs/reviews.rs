//! Handles the POST requests that store nothing: access and token reviews, and `kubectl create token`.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::{Value, json};
use skep_access::kubernetes::{
    API_AUDIENCES, Action, Binding, Question, authorize, authorize_url, bound_token, for_audiences, is_about_urls,
    is_allowed_to, requested_token, rules_of, user_and_audiences,
};
use skep_kubeapi::Status;
use skep_model::kubernetes::ObjectName;
use skep_store::View;

use super::compile;
use super::request::{Request, Verb};
use crate::accounts::check_audience;
use crate::json::Json;
use crate::{meta, names, rbac, read};

const MAX_AUDIENCES: usize = 8;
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
    let Some((user, mut audiences)) = user_and_audiences(view, spec["token"].text(), request.now) else {
        return json!({"user": {}, "error": "invalid bearer token"});
    };
    let asked = spec["audiences"].texts();
    audiences.retain(|own| if asked.is_empty() { API_AUDIENCES.contains(&own.as_str()) } else { asked.contains(own) });
    if audiences.is_empty() {
        return json!({"user": {}, "error": "the token is for other audiences"});
    }
    let user = json!({"username": user.name(), "groups": user.groups()});
    json!({"authenticated": true, "user": user, "audiences": audiences})
}

fn token(view: &View, request: &Request, spec: &Value) -> Result<Value, Status> {
    let Request { resource, namespace, name, .. } = request;
    read::get(view, resource, namespace, name)?;
    let audiences = spec["audiences"].texts();
    if audiences.len() > MAX_AUDIENCES {
        return Err(Status::bad_request(format!("a token has at most {MAX_AUDIENCES} audiences")));
    }
    audiences.iter().try_for_each(|audience| check_audience(audience)).map_err(Status::bad_request)?;
    let seconds = spec["expirationSeconds"].as_u64().unwrap_or(DEFAULT_TOKEN_SECONDS);
    if !TOKEN_SECONDS.contains(&seconds) {
        return Err(Status::bad_request("spec.expirationSeconds must be from 10 minutes to a year"));
    }
    let expires_at = request.now.plus(Duration::from_secs(seconds));
    let mut token = requested_token(view, namespace, name, expires_at);
    if spec["boundObjectRef"].is_object() {
        let binding = binding(view, request, &spec["boundObjectRef"])?;
        token = token.and_then(|token| bound_token(view, &token, &binding));
    }
    if audiences.iter().any(|audience| !API_AUDIENCES.contains(&audience.as_str())) {
        token = token.and_then(|token| for_audiences(view, &token, &audiences));
    }
    let token = token.ok_or_else(|| Status::not_found(resource, name))?;
    Ok(json!({
        "kind": "TokenRequest",
        "apiVersion": "authentication.k8s.io/v1",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {"audiences": audiences, "expirationSeconds": seconds, "boundObjectRef": spec["boundObjectRef"]},
        "status": {"token": token, "expirationTimestamp": meta::time(expires_at)},
    }))
}

fn binding(view: &View, request: &Request, reference: &Value) -> Result<Binding, Status> {
    let (namespace, name) = (request.namespace.as_str(), reference["name"].text());
    let plural = match reference["kind"].text() {
        "Pod" => "pods",
        "Secret" => "secrets",
        "Node" => "nodes",
        _ => return Err(Status::bad_request("a token can be bound to a Pod, a Secret or a Node")),
    };
    let resource = compile::resource_of(view, plural)?;
    let object = read::get(view, resource, namespace, name)?;
    let uid = object["metadata"]["uid"].text();
    if !["", uid].contains(&reference["uid"].text()) {
        return Err(Status::conflict(resource, name, "it has another uid than spec.boundObjectRef"));
    }
    if plural == "pods" && object["spec"]["serviceAccountName"].as_str().unwrap_or("default") != request.name {
        return Err(Status::bad_request(format!("the pod {name} runs with another service account")));
    }
    let document = ObjectName::new(plural, namespace, name);
    let binding = match plural {
        "nodes" => view.nodes().find(|node| node.kubernetes_name() == name).map(|node| Binding::Node(node.id.clone())),
        _ if view.document(&document).is_some() => Some(Binding::Document { name: document, uid: uid.to_owned() }),
        "pods" => names::find_task(view, namespace, name).map(|task| Binding::Task(task.id.clone())),
        _ => None,
    };
    binding.ok_or_else(|| Status::bad_request(format!("{name} is a secret of Docker: bind the token to another")))
}
