//! Answers the get and list requests of the Kubernetes API, including paging.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_store::View;

use super::query::Query;
use super::shape::Shape;
use super::target::Target;
use crate::changes::ChangeLog;
use crate::json::Json;
use crate::read;
use crate::scale::scale_of;

/// The page size that clients ask for by default. From this size on they get the whole list, which the API allows,
/// because each page would compute all objects again.
const USUAL_LIMIT: usize = 500;

/// The resourceVersion of a client that has seen everything up to this index of the log.
pub(super) fn complete_version(index: u64) -> String {
    (index.saturating_mul(2) | 1).to_string()
}

/// The part of a list that a request asks for.
pub struct Page {
    limit: Option<usize>,
    after: Option<Position>,
}

/// The last object of the previous page.
#[derive(Serialize, Deserialize)]
struct Position {
    index: u64,
    namespace: String,
    name: String,
}

impl Page {
    pub fn parse(query: &Query) -> Result<Self, Status> {
        let limit = query.number("limit")?.and_then(|limit| usize::try_from(limit).ok());
        let decode = |token: &str| serde_json::from_slice::<Position>(&URL_SAFE_NO_PAD.decode(token).ok()?).ok();
        let after = match query.text("continue") {
            "" => None,
            token => Some(decode(token).ok_or_else(|| Status::bad_request("the continue token is not valid"))?),
        };
        Ok(Self { limit: limit.filter(|limit| (1..USUAL_LIMIT).contains(limit)), after })
    }

    /// Index of the View that the earlier pages came from.
    pub fn index(&self) -> Option<u64> {
        self.after.as_ref().map(|position| position.index)
    }
}

pub fn get(view: &View, log: &ChangeLog, target: &Target, shape: Shape, now: Timestamp) -> Result<Value, Status> {
    let mut object = read::get(view, target.resource, &target.namespace, &target.name)?;
    log.stamp(view, target.resource, std::slice::from_mut(&mut object));
    target.hide_values(&mut object);
    Ok(if target.subresource == "scale" {
        scale_of(target.resource, &object)
    } else {
        shape.one(target.resource, object, now)
    })
}

/// Returns the objects that pass the target's selectors, by namespace and name.
pub fn selected(view: &View, target: &Target) -> Vec<Value> {
    let mut objects = read::list(view, target.resource, target.scope());
    objects.retain(|object| target.filter.passes(target.resource, object));
    objects
}

pub fn list(view: &View, log: &ChangeLog, target: &Target, page: &Page, shape: Shape, now: Timestamp) -> Value {
    let mut objects = selected(view, target);
    if let Some(after) = &page.after {
        objects.retain(|object| (object.namespace(), object.name()) > (after.namespace.as_str(), after.name.as_str()));
    }
    let remaining = page.limit.map_or(0, |limit| objects.len().saturating_sub(limit));
    objects.truncate(objects.len() - remaining);
    log.stamp(view, target.resource, &mut objects);
    objects.iter_mut().for_each(|object| target.hide_values(object));
    let mut metadata = json!({"resourceVersion": complete_version(view.index())});
    if let Some(last) = objects.last().filter(|_| remaining > 0) {
        let position = Position { index: view.index(), namespace: last.namespace().into(), name: last.name().into() };
        metadata["continue"] = URL_SAFE_NO_PAD.encode(json!(position).to_string()).into();
        metadata["remainingItemCount"] = remaining.into();
    }
    shape.list(target.resource, metadata, objects, now)
}
