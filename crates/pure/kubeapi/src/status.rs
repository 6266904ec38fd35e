//! Kubernetes' `Status` object, the form in which its clients expect an error.

use std::fmt;

use serde_json::{Value, json};

use crate::catalog::Resource;

/// Number of causes that an answer names.
const MAX_CAUSES: usize = 100;
/// Number of characters of a wrong value that a cause repeats.
const MAX_SHOWN: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    code: u16,
    reason: &'static str,
    message: String,
    subject: Option<Box<Subject>>,
    causes: Vec<Cause>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Subject {
    group: &'static str,
    /// The kind of an invalid object, and the plural in every other error.
    kind: &'static str,
    name: String,
}

/// What is wrong with one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    pub reason: &'static str,
    pub field: String,
    pub message: String,
}

impl Status {
    pub fn new(code: u16, reason: &'static str, message: impl Into<String>) -> Self {
        Self { code, reason, message: message.into(), subject: None, causes: Vec::new() }
    }

    pub fn bad_request(message: impl Into<String>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(500, "InternalError", message)
    }

    pub fn not_found(resource: &Resource, name: &str) -> Self {
        let subject = Subject::new(resource, name);
        Self::new(404, "NotFound", format!("{subject} not found")).about(subject)
    }

    pub fn already_exists(resource: &Resource, name: &str) -> Self {
        let subject = Subject::new(resource, name);
        Self::new(409, "AlreadyExists", format!("{subject} already exists")).about(subject)
    }

    pub fn conflict(resource: &Resource, name: &str, why: &str) -> Self {
        let subject = Subject::new(resource, name);
        Self::new(409, "Conflict", format!("Operation cannot be fulfilled on {subject}: {why}")).about(subject)
    }

    pub fn forbidden(resource: &Resource, name: &str, why: &str) -> Self {
        let subject = Subject::new(resource, name);
        Self::new(403, "Forbidden", format!("{subject} is forbidden: {why}")).about(subject)
    }

    pub fn invalid(resource: &Resource, name: &str, mut causes: Vec<Cause>) -> Self {
        causes.truncate(MAX_CAUSES);
        let subject = Subject { kind: resource.kind, ..Subject::new(resource, name) };
        let lines = Vec::from_iter(causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)));
        let message = match lines.as_slice() {
            [line] => format!("{subject} is invalid: {line}"),
            lines => format!("{subject} is invalid: [{}]", lines.join(", ")),
        };
        Self::new(422, "Invalid", message).about(subject).with_causes(causes)
    }

    fn about(self, subject: Subject) -> Self {
        Self { subject: Some(Box::new(subject)), ..self }
    }

    pub fn with_causes(self, causes: Vec<Cause>) -> Self {
        Self { causes, ..self }
    }

    pub fn code(&self) -> u16 {
        self.code
    }

    pub fn reason(&self) -> &'static str {
        self.reason
    }

    pub fn message(&self) -> &str {
        &self.message
    }

    pub fn causes(&self) -> &[Cause] {
        &self.causes
    }

    pub fn to_json(&self) -> Value {
        let mut status = json!({
            "kind": "Status",
            "apiVersion": "v1",
            "metadata": {},
            "status": "Failure",
            "message": self.message,
            "reason": self.reason,
            "code": self.code,
        });
        if let Some(subject) = &self.subject {
            status["details"] =
                without_empty([("name", &subject.name), ("group", subject.group), ("kind", subject.kind)]);
        }
        if !self.causes.is_empty() {
            status["details"]["causes"] = self.causes.iter().map(Cause::to_json).collect();
        }
        status
    }
}

fn without_empty(members: [(&str, &str); 3]) -> Value {
    members.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Status {}

impl Subject {
    fn new(resource: &Resource, name: &str) -> Self {
        Self { group: resource.group, kind: resource.plural, name: name.to_owned() }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind)?;
        if !self.group.is_empty() {
            write!(f, ".{}", self.group)?;
        }
        if !self.name.is_empty() {
            write!(f, " {:?}", self.name)?;
        }
        Ok(())
    }
}

impl Cause {
    pub fn invalid(field: &str, value: &Value, why: &str) -> Self {
        let shown = String::from_iter(value.to_string().chars().take(MAX_SHOWN));
        Self::new("FieldValueInvalid", field, &format!("Invalid value: {shown}"), why)
    }

    pub fn required(field: &str, why: &str) -> Self {
        Self::new("FieldValueRequired", field, "Required value", why)
    }

    pub fn forbidden(field: &str, why: &str) -> Self {
        Self::new("FieldValueForbidden", field, "Forbidden", why)
    }

    fn new(reason: &'static str, field: &str, what: &str, why: &str) -> Self {
        let message = if why.is_empty() { what.to_owned() } else { format!("{what}: {why}") };
        Self { reason, field: field.to_owned(), message }
    }

    fn to_json(&self) -> Value {
        without_empty([("reason", self.reason), ("message", &self.message), ("field", &self.field)])
    }
}
