//! API routes that report how well the swarm's data is backed up, and set the backup policy of a volume. Docker has no
//! such routes.

use axum::Json;
use axum::extract::State;
use skep_access::{Intent, ProtectionRequest};
use skep_api::backup::PolicyRequest;
use skep_api::volume_home::Effect;
use skep_model::monitoring::overview::BackupStatus;

use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{OwnJson, Path};
use crate::route::{FORM_BYTES, Need, Route, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/backup-status", Need::Read, status).manual(
            doc("Lists all data in the swarm, with what a loss of all hosts would cost now.").returns::<BackupStatus>(),
        ),
        post("/skep/volumes/{name}/policy", Need::VolumeHome, set_policy).body(FORM_BYTES).manual(
            doc("Sets or ends a volume's schedule, retention and standby.")
                .takes::<PolicyRequest>()
                .returns::<Effect>(),
        ),
    ]
}

async fn status(State(state): State<ServerState>) -> Result<Json<BackupStatus>> {
    Ok(Json(skep_monitor::protection::status(&state.node().view_with_homes()?, skep_os::clock::now())))
}

async fn set_policy(
    admission: Admission,
    Path(volume): Path<String>,
    OwnJson(body): OwnJson<PolicyRequest>,
) -> Result<Json<Effect>> {
    let requested = ProtectionRequest { volume, schedule: body.schedule, retention: body.keep, standby: body.standby };
    let reply = admission.write(Intent::SetProtection(Box::new(requested))).await?;
    Ok(Json(Effect { consequences: reply.warnings, ..Effect::default() }))
}
