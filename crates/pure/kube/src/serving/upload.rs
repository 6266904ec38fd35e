//! Reads the body and the options of a Kubernetes API request that creates, changes or deletes an object.

use serde_json::{Value, json};
use skep_access::kubernetes::User;
use skep_kubeapi::patch::PatchType;
use skep_kubeapi::{Status, decode};
use skep_model::Timestamp;

use super::query::Query;
use super::target::{Operation, Target, wrong_method};
use crate::json::Json;
use crate::verbs::{Request, Validation, Verb};

const MAX_MANAGER_LENGTH: usize = 128;

pub struct Upload<'a> {
    pub query: &'a Query,
    pub content_type: &'a str,
    pub user_agent: &'a str,
    pub body: &'a [u8],
}

impl Upload<'_> {
    /// The caller sets the time and the random number for each decision.
    pub fn request(&self, target: &Target, user: User) -> Result<Request, Status> {
        let verb = match target.operation {
            Operation::Create => Verb::Create(self.object()?),
            Operation::Update => Verb::Replace(self.object()?),
            Operation::Patch => self.patch()?,
            Operation::Delete | Operation::DeleteCollection => Verb::Delete(self.delete_options()?),
            _ => return Err(wrong_method()),
        };
        let validation = match self.query.text("fieldValidation") {
            "" | "Warn" => Validation::Warn,
            "Ignore" => Validation::Ignore,
            "Strict" => Validation::Strict,
            other => {
                return Err(Status::bad_request(format!(
                    "invalid fieldValidation {other:?}: use Ignore, Warn or Strict"
                )));
            }
        };
        Ok(Request {
            resource: target.resource,
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            subresource: target.subresource.clone(),
            manager: self.manager(&verb)?,
            verb,
            force: self.query.flag("force"),
            validation,
            user,
            now: Timestamp::ZERO,
            random: 0,
        })
    }

    /// A deletion and an eviction may ask for a dry run in their body.
    pub fn is_dry_run(&self, request: &Request) -> Result<bool, Status> {
        let in_body = match &request.verb {
            Verb::Delete(options) => &options["dryRun"],
            Verb::Create(eviction) if request.subresource == "eviction" => &eviction["deleteOptions"]["dryRun"],
            _ => &Value::Null,
        };
        let stages = [self.query.all("dryRun"), &in_body.texts()].concat();
        if !(in_body.is_null() || in_body.is_array()) || stages.iter().any(|stage| stage != "All") {
            return Err(Status::bad_request("the only value of dryRun is a list with All"));
        }
        Ok(!stages.is_empty())
    }

    fn object(&self) -> Result<Value, Status> {
        let object = decode::body(self.content_type, self.body)?;
        if object.is_object() { Ok(object) } else { Err(Status::bad_request("the request's body must be an object")) }
    }

    fn patch(&self) -> Result<Verb, Status> {
        let unknown = || {
            let text = "the content type of a patch must be application/json-patch+json, merge-patch+json, \
                        strategic-merge-patch+json or apply-patch+yaml";
            Status::new(415, "UnsupportedMediaType", text)
        };
        let patch_type = PatchType::of(self.content_type).ok_or_else(unknown)?;
        Ok(Verb::Patch(patch_type, decode::body(self.content_type, self.body)?))
    }

    fn delete_options(&self) -> Result<Value, Status> {
        let mut options = if self.body.is_empty() { json!({}) } else { self.object()? };
        if let Some(seconds) = self.query.number("gracePeriodSeconds")? {
            options["gracePeriodSeconds"] = seconds.into();
        }
        if let Some(policy) = self.query.all("propagationPolicy").first() {
            options["propagationPolicy"] = policy.as_str().into();
        }
        if self.query.flag("orphanDependents") || options["orphanDependents"].is_true() {
            options["propagationPolicy"] = "Orphan".into();
        }
        Ok(options)
    }

    fn manager(&self, verb: &Verb) -> Result<String, Status> {
        match self.query.text("fieldManager") {
            "" if matches!(verb, Verb::Patch(PatchType::Apply, _)) => {
                Err(Status::new(422, "Invalid", "fieldManager: Required value: is required for apply patch"))
            }
            "" if self.user_agent.is_empty() => Ok("unknown".to_owned()),
            "" => Ok(self.user_agent.chars().take_while(|letter| *letter != '/').take(MAX_MANAGER_LENGTH).collect()),
            name if name.len() > MAX_MANAGER_LENGTH || name.contains(char::is_control) => Err(Status::new(
                422,
                "Invalid",
                format!("fieldManager: use up to {MAX_MANAGER_LENGTH} printable characters"),
            )),
            name => Ok(name.to_owned()),
        }
    }
}
