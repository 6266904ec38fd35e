//! The kinds `PodTemplate` and `RuntimeClass`. skep only stores them, for programs that make pods from them.

use serde_json::Value;
use skep_kubeapi::Status;

use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;

pub(crate) struct PodTemplates;
pub(crate) struct RuntimeClasses;

impl Kind for PodTemplates {
    fn resource(&self) -> &'static str {
        "podtemplates"
    }

    fn fields(&self) -> Fields {
        &[("template", Use::Done)]
    }

    fn write(&self, _write: &mut Write<'_>, _object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        Ok(())
    }
}

impl Kind for RuntimeClasses {
    fn resource(&self) -> &'static str {
        "runtimeclasses"
    }

    fn fields(&self) -> Fields {
        &[
            (
                "handler",
                Use::Only(&["crun", "nvidia", "runc"], "skep has one runtime, which gives GPUs and is no sandbox"),
            ),
            ("overhead", Use::NoEffect("a pod needs nothing beside its containers")),
            ("scheduling", Use::Refused("give the pods a nodeSelector and tolerations")),
        ]
    }

    fn write(&self, _write: &mut Write<'_>, _object: &mut Value, _old: Option<&Value>) -> Result<(), Status> {
        Ok(())
    }

    fn columns(&self) -> &'static [Column] {
        &[Column { name: "Handler", is_wide: false, cell: |class, _| class["handler"].text().into() }]
    }
}
