//! API routes that list and change a stack's variables, such as those that its Compose files use as `${NAME}`.

use axum::Json;
use axum::extract::State;
use skep_access::Intent;
use skep_api::stack::{DeployReply, VariableList, VariableRow};
use skep_model::deploys::stack::plan::StackPlan;
use skep_model::deploys::stack::variables::{MAX_BYTES, VariableChange};
use skep_node::Accepted;
use skep_store::View;
use skep_translate::local_variables;

use super::deploy::{BASIS, plan_of, reply, submit};
use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path, RawJson};
use crate::route::{Need, Route, doc, get, post};
use crate::state::ServerState;

/// JSON may need six bytes for one.
const MAX_REQUEST_BYTES: usize = 8 * MAX_BYTES;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/skep/stacks/{name}/variables", Need::Stack, list)
            .unaudited()
            .manual(doc("Lists a stack's variables, and those of its env files.").returns::<VariableList>()),
        post("/skep/stacks/{name}/variables", Need::Stack, change).body(MAX_REQUEST_BYTES).manual(
            doc("Changes variables as a revision. A stack without files only keeps them, and the revision is 0.")
                .query("basis", BASIS)
                .takes::<VariableChange>()
                .returns::<DeployReply>(),
        ),
        post("/skep/stacks/{name}/variables/plan", Need::Stack, plan)
            .only_reads()
            .unaudited()
            .body(MAX_REQUEST_BYTES)
            .manual(
                doc("Returns what a change of variables would do.").takes::<VariableChange>().returns::<StackPlan>(),
            ),
    ]
}

async fn list(State(state): State<ServerState>, Path(name): Path<String>) -> Result<Json<VariableList>> {
    let view = state.node().view()?;
    Ok(Json(skep_os::blocking(move || describe(&view, &name)).await))
}

fn describe(view: &View, stack: &str) -> VariableList {
    let preview = view.as_preview(stack).map(|preview| preview.identity());
    let mut list = VariableList { preview, ..VariableList::default() };
    let current = view.current_files(stack).or_else(|| view.failed_first_deploy(stack));
    let is_waiting = |name: &str| current.is_some_and(|revision| revision.source.waiting.contains_key(name));
    for (name, variable) in view.stack_variables(stack) {
        let (secret, origin, waiting) = (variable.is_secret, String::new(), is_waiting(&name));
        list.variables.push(VariableRow { name, value: (!secret).then_some(variable.value), secret, origin, waiting });
    }
    if let Some(revision) = current {
        (list.revision, list.taken_down) = (revision.number, view.is_taken_down(stack));
        for (name, local) in local_variables(&revision.source) {
            let value = local.is_public(&name, revision).then_some(local.value);
            let waiting = is_waiting(&name);
            list.variables.push(VariableRow { name, value, secret: false, origin: local.origin, waiting });
        }
    }
    list.variables.sort_by(|a, b| a.name.cmp(&b.name));
    list.variables.dedup_by(|later, first| later.name == first.name);
    list
}

/// The decoder's text could quote a value.
fn decode(RawJson(body): RawJson) -> Result<VariableChange> {
    serde_json::from_slice(&body)
        .map_err(|_| ApiError::invalid(r#"invalid body: use {"Set": {"NAME": "text"}, "Unset": ["NAME"]}"#))
}

fn storing(admission: &Admission, stack: &str, change: VariableChange, query: &Params) -> Intent {
    let (author, basis) = (admission.author().name().to_owned(), query.text("basis").to_owned());
    Intent::StoreVariables { stack: stack.to_owned(), change: Box::new(change), author, basis }
}

async fn plan(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    body: RawJson,
) -> Result<Json<StackPlan>> {
    let change = decode(body)?;
    if let Some(ready) = state.deployer().prepare_variables(&state, &admission.author(), &name, &change).await? {
        return plan_of(&state, &admission, ready, &query).await.map(Json);
    }
    let plan = state.node().plan(&admission.caller(), &name, &storing(&admission, &name, change, &query)).await;
    plan.map(Json).map_err(|error| admission.error(error))
}

async fn change(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
    body: RawJson,
) -> Result<Json<DeployReply>> {
    let change = decode(body)?;
    if let Some(ready) = state.deployer().prepare_variables(&state, &admission.author(), &name, &change).await? {
        return submit(&state, &admission, ready, &query).await.map(Json);
    }
    let mut stored = admission.write(storing(&admission, &name, change, &query)).await?;
    let Some(revision) = stored.revisions.pop() else { return Ok(Json(DeployReply::default())) };
    reply(&state, Accepted { revision, warnings: stored.warnings }).map(Json)
}
