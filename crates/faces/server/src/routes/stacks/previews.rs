//! API routes that configure and list a stack's previews. A preview is a temporary copy of the stack, for example for a
//! git branch. A preview is itself a stack, so all other stack routes work on it.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::Intent;
use skep_model::containers::secret::SecretBytes;
use skep_model::deploys::stack::previews::PreviewSettings;
use skep_model::monitoring::overview::PreviewList;
use skep_os::clock::now;

use crate::admission::Admission;
use crate::auth::token;
use crate::error::Result;
use crate::extract::{OwnJson, Path};
use crate::route::{FORM_BYTES, Need, Route, delete, doc, get, post};
use crate::state::ServerState;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/skep/stacks/{name}/previews", Need::Read, list)
            .manual(doc("Lists a stack's previews, with their settings.").returns::<PreviewList>()),
        post("/skep/stacks/{name}/previews", Need::Admin, enable).body(FORM_BYTES).manual(
            doc("Switches previews on, or changes their settings. Every stack `NAME--PREVIEW` is then one.")
                .takes::<PreviewSettings>()
                .status(204),
        ),
        delete("/skep/stacks/{name}/previews", Need::Admin, disable)
            .manual(doc("Switches previews off, and removes them with their volumes.").status(204)),
        post("/skep/stacks/{name}/reservation", Need::Stack, reserve).body(FORM_BYTES).manual(
            doc("Creates the preview with this stack's name, so that an operator can build its images.").status(204),
        ),
    ]
}

async fn list(State(state): State<ServerState>, Path(name): Path<String>) -> Result<Json<PreviewList>> {
    let view = state.node().view()?;
    Ok(Json(skep_os::blocking(move || skep_monitor::stacks::previews(&view, &name, now())).await))
}

async fn enable(
    admission: Admission,
    Path(stack): Path<String>,
    OwnJson(settings): OwnJson<PreviewSettings>,
) -> Result<StatusCode> {
    let seed = SecretBytes(token::random().into());
    admission.write(Intent::EnablePreviews { stack, settings, seed }).await.map(|_| StatusCode::NO_CONTENT)
}

async fn disable(admission: Admission, Path(stack): Path<String>) -> Result<StatusCode> {
    admission.write(Intent::DisablePreviews { stack }).await.map(|_| StatusCode::NO_CONTENT)
}

async fn reserve(admission: Admission, Path(stack): Path<String>) -> Result<StatusCode> {
    admission.write(Intent::ReservePreview { stack }).await.map(|_| StatusCode::NO_CONTENT)
}
