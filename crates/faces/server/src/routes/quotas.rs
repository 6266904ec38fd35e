//! API routes for the resource quotas of stacks. Docker has no such routes.

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::{Intent, quota_rows};
use skep_model::admin::quota::Quota;
use skep_model::monitoring::overview::{QuotaAmounts, QuotaRow};
use skep_model::resource::ResourceKey;

use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{OwnJson, Path};
use crate::route::{FORM_BYTES, Need, Route, delete, doc, get, post};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/quotas", Need::Read, list).manual(
            doc("Lists the quotas of stacks, with the most that their services may use.").returns::<Vec<QuotaRow>>(),
        ),
        post("/skep/quotas/{name}", Need::Admin, set)
            .body(FORM_BYTES)
            .manual(doc("Replaces the quota of a stack, which need not exist yet.").takes::<QuotaAmounts>()),
        delete("/skep/quotas/{name}", Need::Admin, remove).manual(doc("Removes the quota of a stack.").status(204)),
    ]
}

async fn list(State(state): State<ServerState>) -> Result<Json<Vec<QuotaRow>>> {
    Ok(Json(quota_rows(&state.node().view()?)))
}

async fn set(admission: Admission, Path(stack): Path<String>, OwnJson(limits): OwnJson<QuotaAmounts>) -> Result<()> {
    let QuotaAmounts { nano_cpus, memory_bytes, replicas } = limits;
    admission.write(Intent::SetQuota { stack, quota: Quota { nano_cpus, memory_bytes, replicas } }).await.map(drop)
}

async fn remove(admission: Admission, Path(stack): Path<String>) -> Result<StatusCode> {
    admission.write(Intent::RemoveResource(ResourceKey::of::<Quota>(&stack))).await?;
    Ok(StatusCode::NO_CONTENT)
}
