//! API routes that show and control the automation of services, such as autoscaling. Docker has no such routes.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::Intent;
use skep_api::automation::RunRequested;
use skep_model::monitoring::overview::{AutomationDetail, AutomationRow};
use skep_monitor::automation;
use skep_os::clock::now;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::Path;
use crate::route::{Need, Route, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/automation", Need::Read, list)
            .manual(doc("Lists the features of automation that services have.").returns::<Vec<AutomationRow>>()),
        get("/skep/services/{id}/automation", Need::Read, inspect).manual(
            doc("Describes a service's automation, with its last decisions and runs.").returns::<AutomationDetail>(),
        ),
        post("/skep/services/{id}/run", Need::Service, run).manual(
            doc("Requests a run of a scheduled service. It starts when no other run is under way.")
                .status(202)
                .returns::<RunRequested>(),
        ),
        post("/skep/services/{id}/promote", Need::Service, promote)
            .manual(doc("Lets a service's canary pass at once, so that its update goes on.")),
    ]
}

async fn list(State(state): State<ServerState>) -> Result<Json<Vec<AutomationRow>>> {
    Ok(Json(automation::rows(&state.node().view()?)))
}

async fn inspect(
    State(state): State<ServerState>,
    admission: Admission,
    Path(id): Path<String>,
) -> Result<Json<AutomationDetail>> {
    let service = state.node().service_inspect(&id)?;
    let mut detail = automation::detail(&state.node().view()?, &service, now());
    if !admission.caller().role.may_read_logs_of(&service.spec.labels) {
        detail.runs.iter_mut().for_each(|run| run.output = None);
    }
    Ok(Json(detail))
}

async fn run(admission: Admission, Path(reference): Path<String>) -> Result<(StatusCode, Json<RunRequested>)> {
    let reply = admission.write(Intent::RunNow { reference }).await?;
    let run = reply.id.parse().map_err(|_| ApiError::internal("the run was requested, but its number is unknown"))?;
    Ok((StatusCode::ACCEPTED, Json(RunRequested { run })))
}

async fn promote(admission: Admission, Path(reference): Path<String>) -> Result<()> {
    admission.write(Intent::PromoteCanary { reference }).await.map(drop)
}
