//! The API route that lists the containers of *pods*, which are tasks with several containers. Docker's own routes show
//! only the main container of each task.

use axum::Json;
use axum::extract::State;
use skep_model::monitoring::overview::PodContainerRow;

use crate::error::Result;
use crate::extract::Params;
use crate::route::{Need, Route, doc, get};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/pods", Need::Read, list).manual(
            doc("Lists the containers of the pods that have started.")
                .query("service", "Name or id of the only service to list.")
                .query("all", "Also list those of tasks that have ended.")
                .returns::<Vec<PodContainerRow>>(),
        ),
    ]
}

async fn list(State(state): State<ServerState>, query: Params) -> Result<Json<Vec<PodContainerRow>>> {
    let service = match query.text("service") {
        "" => None,
        reference => Some(state.node().service_inspect(reference)?.id),
    };
    Ok(Json(skep_monitor::pods::rows(&state.node().view()?, service.as_ref(), query.flag("all"))))
}
