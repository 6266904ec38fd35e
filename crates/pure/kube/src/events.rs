//! Kubernetes Events. skep's own Events are computed from the present state, so they cost no writes and disappear with
//! their cause. Events that clients post are stored for an hour.

mod objects;
mod pods;
mod subject;

use std::time::Duration;

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::Timestamp;
use skep_model::kubernetes::ObjectName;
use skep_store::View;

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::meta;
use crate::write::Write;

const EVENTS: &str = "events";
const KEPT_FOR: Duration = Duration::from_hours(1);
/// Limit of the stored events of a namespace. A new one replaces the oldest.
const MAX_STORED: usize = 200;
const MAX_BYTES: usize = 8 << 10;

pub(crate) struct Events;

/// The stored events, each with the time of its deletion.
pub(crate) fn expiries(view: &View) -> Vec<(Timestamp, ObjectName)> {
    let stored = view.documents(EVENTS, None).into_iter();
    stored.filter_map(|event| Some((event.meta.updated_at.plus(KEPT_FOR), ObjectName::parse(event.name)?))).collect()
}

fn seen_cell(event: &Value, key: &str, now: Timestamp) -> Value {
    meta::age(event.get(key).unwrap_or(event), now).into()
}

fn object_cell(event: &Value) -> Value {
    let object = &event["involvedObject"];
    format!("{}/{}", object["kind"].text().to_lowercase(), object["name"].text()).into()
}

impl Kind for Events {
    fn resource(&self) -> &'static str {
        EVENTS
    }

    fn fields(&self) -> Fields {
        &[(
            "action count eventTime firstTimestamp involvedObject lastTimestamp message reason related \
             reportingComponent reportingInstance series source type",
            Use::Done,
        )]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        if object.to_string().len() > MAX_BYTES || !object["metadata"]["finalizers"].items().is_empty() {
            return Err(write.forbidden(format!("an Event has at most {} KiB, and no finalizers", MAX_BYTES >> 10)));
        }
        let stored = write.view.documents(EVENTS, Some(object.namespace()));
        let oldest =
            stored.iter().min_by_key(|event| event.meta.version).and_then(|event| ObjectName::parse(event.name));
        if let Some(oldest) = oldest.filter(|_| old.is_none() && stored.len() >= MAX_STORED) {
            write.delete(oldest);
        }
        Ok(())
    }

    fn derived(&self, view: &View, scope: Scope<'_>) -> Vec<Value> {
        let scope = Scope { name: scope.name.map(subject::name_in), ..scope };
        let mut events = pods::all(view, scope);
        events.extend(objects::all(view, scope));
        events
    }

    fn comes_back(&self, _object: &Value) -> bool {
        true
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Last Seen", is_wide: false, cell: |event, now| seen_cell(event, "lastTimestamp", now) },
            Column { name: "Type", is_wide: false, cell: |event, _| event["type"].text().into() },
            Column { name: "Reason", is_wide: false, cell: |event, _| event["reason"].text().into() },
            Column { name: "Object", is_wide: false, cell: |event, _| object_cell(event) },
            Column { name: "Source", is_wide: true, cell: |event, _| event["source"]["component"].text().into() },
            Column { name: "Message", is_wide: false, cell: |event, _| event["message"].text().into() },
            Column { name: "First Seen", is_wide: true, cell: |event, now| seen_cell(event, "firstTimestamp", now) },
            Column { name: "Count", is_wide: true, cell: |event, _| event["count"].as_u64().unwrap_or(1).into() },
            Column { name: "Name", is_wide: true, cell: |event, _| event.name().into() },
        ]
    }
}
