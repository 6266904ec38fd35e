//! API routes that search the swarm's catalogue of templates, and make a Compose project from one. They store nothing.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_catalogue::{Catalogue, CatalogueList, Generator, TemplateAnswers, TemplateProject};
use skep_model::admin::settings::CATALOGUE;
use skep_os::blocking;
use skep_os::clock::now;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, Path};
use crate::route::{FORM_BYTES, Need, Route, doc, get, post};
use crate::state::ServerState;

const SOURCE: &str = "A git URL in place of the setting `catalogue`. It needs an admin.";

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/skep/catalogue", Need::AnyStack, list).manual(
            doc("Lists the templates of the swarm's catalogue, which other people wrote.")
                .query("search", "Words that a template's name, description or tags must have.")
                .query("source", SOURCE)
                .returns::<CatalogueList>(),
        ),
        post("/skep/catalogue/{name}", Need::AnyStack, project).only_reads().body(FORM_BYTES).manual(
            doc("Returns the files of a project that is made from a template, or the answers that it lacks.")
                .query("source", SOURCE)
                .takes::<TemplateAnswers>()
                .returns::<TemplateProject>(),
        ),
    ]
}

/// Returns `None` if the swarm has no catalogue, and the request names none.
async fn catalogue(state: &ServerState, admission: &Admission, query: &Params) -> Result<Option<Arc<Catalogue>>> {
    let settings = state.node().view()?.settings();
    let source = match query.text("source") {
        "" => settings.text(CATALOGUE),
        source if admission.is_admin() => source,
        _ => {
            let text = "only an admin may have the swarm fetch another catalogue: clone it, and name its folder";
            return Err(ApiError::forbidden(text));
        }
    };
    if source.is_empty() {
        return Ok(None);
    }
    let read = state.stop().run_until_cancelled(state.deployer().catalogue(source)).await;
    let read = read.ok_or_else(|| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the daemon is stopping"))?;
    read.map(Some).map_err(|error| admission.error(error))
}

async fn list(State(state): State<ServerState>, admission: Admission, query: Params) -> Result<Json<CatalogueList>> {
    let catalogue = catalogue(&state, &admission, &query).await?;
    let search = query.text("search").to_owned();
    Ok(Json(blocking(move || catalogue.map(|catalogue| catalogue.list(&search)).unwrap_or_default()).await))
}

async fn project(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    OwnJson(answers): OwnJson<TemplateAnswers>,
) -> Result<Json<TemplateProject>> {
    let missing = ApiError::not_found(format!("there is no template {name}: `skep new` lists them"));
    let catalogue = catalogue(&state, &admission, &query).await?;
    let project =
        blocking(move || catalogue?.project(&name, &answers, &Generator { now: now(), random: &rand::random }));
    project.await.ok_or(missing)?.map(Json).map_err(ApiError::invalid)
}
