//! The kind `PriorityClass`. The scheduler finds a pod's class by its name.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::scheduling::{PriorityClass, SYSTEM_PRIORITIES};
use skep_store::View;

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind, Scope};
use crate::write::Write;
use crate::{meta, namespaces};

/// Higher values are kept for the system's classes.
const MAX_VALUE: i32 = 1_000_000_000;

pub(crate) struct PriorityClasses;

impl Kind for PriorityClasses {
    fn resource(&self) -> &'static str {
        "priorityclasses"
    }

    fn fields(&self) -> Fields {
        &[("value globalDefault description preemptionPolicy", Use::Done)]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        write.needs_admin("a PriorityClass");
        let value = i32::try_from(object["value"].as_i64().unwrap_or(0)).ok().filter(|value| *value <= MAX_VALUE);
        let value = value.ok_or_else(|| write.invalid("value", format!("must be at most {MAX_VALUE}")))?;
        let never_evicts = match object["preemptionPolicy"].text() {
            "Never" => true,
            "PreemptLowerPriority" | "" => false,
            _ => return Err(write.invalid("preemptionPolicy", "must be PreemptLowerPriority or Never")),
        };
        let is_default = object["globalDefault"].is_true();
        let view = write.view;
        let mut defaults = view.all::<PriorityClass>().filter(|other| other.spec.is_default).map(|other| other.name);
        if let Some(other) = defaults.find(|other| is_default && *other != object.name()) {
            return Err(write.forbidden(format!("PriorityClass {other} is already marked as default")));
        }
        write.put(object.name(), PriorityClass { value, is_default, never_evicts });
        Ok(())
    }

    fn derived(&self, view: &View, _scope: Scope<'_>) -> Vec<Value> {
        let (created, index) = namespaces::origin(view, "");
        let shown = |(name, value): (&str, i32)| {
            let mut class = meta::derived(self.resource(), "", name, name, created, index);
            class["value"] = value.into();
            class["preemptionPolicy"] = "PreemptLowerPriority".into();
            class
        };
        SYSTEM_PRIORITIES.map(shown).into()
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Value", is_wide: false, cell: |class, _| class["value"].as_i64().unwrap_or(0).into() },
            Column { name: "Global-Default", is_wide: false, cell: |class, _| class["globalDefault"].is_true().into() },
            Column { name: "Age", is_wide: false, cell: |class, now| meta::age(class, now).into() },
            Column { name: "PreemptionPolicy", is_wide: false, cell: |class, _| class["preemptionPolicy"].clone() },
        ]
    }
}
