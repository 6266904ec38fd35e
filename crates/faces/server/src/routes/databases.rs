//! The API route by which a manager asks a database's node about a major upgrade. Docker has no such route.

use axum::Json;
use axum::extract::State;
use skep_model::data::volume::database::Examination;
use skep_node::examination;

use crate::error::{ApiError, Result};
use crate::extract::Path;
use crate::route::{Forward, Need, Route, doc, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        post("/skep/databases/{name}/examine", Need::Admin, examine).forward(Forward::ToNamedNode).unaudited().manual(
            doc("Asks the running PostgreSQL of a service what a major upgrade needs.").returns::<Examination>(),
        ),
    ]
}

async fn examine(State(state): State<ServerState>, Path(name): Path<String>) -> Result<Json<Examination>> {
    examination::examine(state.engine().clone(), name).await.map(Json).map_err(ApiError::invalid)
}
