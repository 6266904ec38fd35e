//! API routes for join tokens with limits, such as an expiry. Docker's API has no such tokens, so they have a path of
//! their own.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::Intent;
use skep_api::join_token::{CreateRequest, Created, JoinToken};
use skep_os::clock::now;

use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{GoJson, Path};
use crate::route::{Need, Route, delete, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/join-tokens", Need::Admin, list)
            .manual(doc("Lists the limited join tokens.").returns::<Vec<JoinToken>>()),
        post("/skep/join-tokens", Need::Admin, create).manual(
            doc("Creates a join token that expires, or works a number of times.")
                .takes::<CreateRequest>()
                .status(201)
                .returns::<Created>(),
        ),
        delete("/skep/join-tokens/{id}", Need::Admin, remove).manual(doc("Removes a limited join token.").status(204)),
    ]
}

async fn list(State(state): State<ServerState>) -> Result<Json<Vec<JoinToken>>> {
    let at = now();
    Ok(Json(state.node().join_tokens()?.iter().map(|token| JoinToken::new(token, at)).collect()))
}

async fn create(admission: Admission, GoJson(body): GoJson<CreateRequest>) -> Result<(StatusCode, Json<Created>)> {
    let role = skep_api::node::role(&body.role)?;
    let life = (body.ttl_seconds != 0).then(|| Duration::from_secs(body.ttl_seconds));
    let uses = (body.uses != 0).then_some(body.uses);
    let reply = admission.write(Intent::CreateJoinToken { role, life, uses }).await?;
    Ok((StatusCode::CREATED, Json(Created { id: reply.id, token: reply.join_token })))
}

async fn remove(admission: Admission, Path(reference): Path<String>) -> Result<StatusCode> {
    admission.write(Intent::RemoveJoinToken { reference }).await?;
    Ok(StatusCode::NO_CONTENT)
}
