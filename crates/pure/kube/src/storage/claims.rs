//! The kind `PersistentVolumeClaim`: computes a claim's status, and decides what happens to the data when a claim is
//! deleted.

use serde_json::{Value, json};
use skep_kubeapi::Status;
use skep_model::Labels;
use skep_model::data::volume::claims::{Backing, VolumeClaim};
use skep_model::data::volume::{Home, Volume};
use skep_model::resource::Resource;
use skep_model::services::task::{Task, TaskState};
use skep_store::View;

use super::binding::{self, class_of, volume_of};
use super::{CLAIMS, VOLUMES, copies, mounts};
use crate::fields::{Fields, Use};
use crate::json::Json;
use crate::kind::{Column, Kind};
use crate::write::Write;
use crate::{documents, meta};

pub(super) const SPEC_FIELDS: Fields = &[
    ("accessModes selector storageClassName volumeName", Use::Done),
    ("resources", Use::NoEffect("the size chooses among PersistentVolumes, and limits only a replicated volume")),
    ("volumeMode", Use::Only(&["Filesystem"], "volumes are folders")),
    ("dataSource dataSourceRef", Use::Refused("fill the claim's volume with `skep backup restore`")),
    ("volumeAttributesClassName", Use::Refused("skep has no CSI")),
];

pub(crate) struct Claims;

impl Kind for Claims {
    fn resource(&self) -> &'static str {
        CLAIMS
    }

    fn fields(&self) -> Fields {
        &[("spec", Use::Like(SPEC_FIELDS))]
    }

    fn write(&self, write: &mut Write<'_>, object: &mut Value, old: Option<&Value>) -> Result<(), Status> {
        mounts::check_name(write, "metadata.name", object.name())?;
        for place in ["annotations", "labels"] {
            if let Some(key) = object["metadata"][place].text_map().into_keys().find(|key| key.starts_with("skep.")) {
                let instead = "put this among the annotations of the workload that writes to the claim";
                return Err(write.invalid(format!("metadata.{place}[{key}]"), instead));
            }
        }
        // Another name would lead to the data of another claim.
        if old.and_then(|old| old["spec"].get("volumeName")).is_some_and(|name| *name != object["spec"]["volumeName"]) {
            return Err(write.invalid("spec.volumeName", "field is immutable"));
        }

        let (backing, nodes) = binding::bind(write, object)?;
        let is_own = matches!(backing, Backing::Own { .. });
        let labels = if is_own { copies::labels(write, object)? } else { Labels::new() };
        let has_mode = |mode: &str| object["spec"]["accessModes"].items().iter().any(|own| own == mode);
        if old.is_none() && has_mode("ReadWriteMany") && is_own {
            write.warn(format!("the claim {} has one home, so all its pods run on one node", object.name()));
        }
        write.put(
            &volume_of(object),
            VolumeClaim { backing, nodes, labels, is_for_one_pod: has_mode("ReadWriteOncePod") },
        );
        Ok(())
    }

    fn is_in_use(&self, view: &View, object: &Value) -> bool {
        let volume = volume_of(object);
        let is_on_host = |task: &Task| (TaskState::Assigned..=TaskState::Running).contains(&task.status.state);
        let mut users = view.tasks().filter(|task| is_on_host(task) || view.has_finalizer(task));
        users.any(|task| task.spec.claimed_volumes(task.slot).any(|own| own == volume))
    }

    /// The hosts set the data aside, so that the next claim of this name starts empty.
    fn remove(&self, write: &mut Write<'_>, object: &Value) -> Result<(), Status> {
        let (view, name) = (write.view, volume_of(object));
        let backing = view.get::<VolumeClaim>(&name).map(|stored| &stored.spec.backing);
        let (Some(Backing::Own { outlives_claim }), Some(volume)) = (backing, view.get::<Volume>(&name)) else {
            return Ok(());
        };
        let Home::Node { .. } = &volume.status.home else { return Ok(()) };
        if binding::is_of_docker(view, object) {
            return Ok(());
        }

        let mut status = volume.status.clone();
        status.forget();
        if !outlives_claim {
            status.spent.clone_from(&volume.status.spent);
            status.spent.extend(view.given_up_copies(volume.spec, volume.status, write.now));
        }
        let period = if *outlives_claim { "until an admin deletes it" } else { "for a day, and until a backup has it" };
        write.warn(format!(
            "the data of the claim {} is kept {period}: `skep volume undo {name}` brings it back",
            object.name()
        ));
        write.change(view.put(Resource::with_status(&name, Volume { move_to: None, ..volume.spec.clone() }, status)));
        Ok(())
    }

    fn add_status(&self, view: &View, object: &mut Value) -> u64 {
        let compiled = view.get::<VolumeClaim>(&volume_of(object));
        let Some(compiled) = compiled.filter(|claim| !matches!(claim.spec.backing, Backing::Pending { .. })) else {
            object["status"] = json!({"phase": "Pending"});
            return 0;
        };
        let spec = &object["spec"];
        let volume = documents::get(view, VOLUMES, "", spec["volumeName"].text());
        let (modes, capacity) = match &volume {
            Some(volume) => (&volume["spec"]["accessModes"], &volume["spec"]["capacity"]),
            None => (&spec["accessModes"], &spec["resources"]["requests"]),
        };
        object["status"] = json!({"phase": "Bound", "accessModes": modes, "capacity": capacity});
        compiled.meta.version
    }

    fn columns(&self) -> &'static [Column] {
        &[
            Column { name: "Status", is_wide: false, cell: |claim, _| phase_cell(claim) },
            Column { name: "Volume", is_wide: false, cell: |claim, _| claim["spec"]["volumeName"].text().into() },
            Column {
                name: "Capacity",
                is_wide: false,
                cell: |claim, _| claim["status"]["capacity"]["storage"].text().into(),
            },
            Column { name: "Access Modes", is_wide: false, cell: |claim, _| modes_cell(&claim["status"]) },
            Column { name: "StorageClass", is_wide: false, cell: |claim, _| class_of(claim).unwrap_or("").into() },
            Column { name: "VolumeMode", is_wide: true, cell: |claim, _| claim["spec"]["volumeMode"].clone() },
        ]
    }
}

pub(super) fn phase_cell(object: &Value) -> Value {
    if meta::is_terminating(object) { "Terminating".into() } else { object["status"]["phase"].clone() }
}

pub(super) fn modes_cell(parent: &Value) -> Value {
    let short = parent["accessModes"].items().iter().map(|mode| match mode.text() {
        "ReadWriteOnce" => "RWO",
        "ReadOnlyMany" => "ROX",
        "ReadWriteMany" => "RWX",
        "ReadWriteOncePod" => "RWOP",
        other => other,
    });
    Vec::from_iter(short).join(",").into()
}
