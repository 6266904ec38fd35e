//! API routes that describe stacks, and deploy, roll back and remove them. Docker has no such routes.

mod backup_checks;
mod catalogue;
mod chores;
mod deploy;
mod form_payload;
mod git;
mod previews;
pub(super) mod progress;
mod projects;
mod sites;
mod variables;

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::git::may_deploy;
use skep_access::rollback_target;
use skep_api::stack::{RevisionFiles, StackDiff, TemplateRow};
use skep_model::deploys::stack::Stack;
use skep_model::deploys::stack::previews::Preview;
use skep_model::monitoring::overview::{RevisionRow, StackDetail, StackRow};
use skep_monitor::stacks;
use skep_os::clock::now;
use skep_store::View;
use skep_translate::starters::{self, Starter};

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{Params, Path};
use crate::route::{Need, Route, delete, doc, get};
use crate::state::ServerState;

/// Time for which a removal with `wait` waits. Tasks may have long grace periods.
const REMOVAL_TIMEOUT: Duration = Duration::from_mins(10);

pub(crate) fn routes() -> Vec<Route> {
    let own = vec![
        get("/skep/templates", Need::AnyStack, templates)
            .unaudited()
            .manual(doc("Lists projects to begin with.").returns::<Vec<TemplateRow>>()),
        get("/skep/stacks", Need::Read, list)
            .manual(doc("Lists the stacks, also those of `docker stack deploy`.").returns::<Vec<StackRow>>()),
        get("/skep/stacks/{name}", Need::Read, inspect)
            .manual(doc("Describes a stack's services, routes, volumes and health.").returns::<StackDetail>()),
        delete("/skep/stacks/{name}", Need::Stack, remove).manual(
            doc("Removes a stack's services. Unless it is a preview, its volumes stay, and with them its history.")
                .query("wait", "With `1`, the response comes when the services are gone, or fails after 10 minutes.")
                .status(204),
        ),
        get("/skep/stacks/{name}/history", Need::Read, history)
            .manual(doc("Lists a stack's revisions, the oldest first.").returns::<Vec<RevisionRow>>()),
        get("/skep/stacks/{name}/diff", Need::Read, diff).manual(
            doc("Compares two revisions, without the values of variables and secrets.")
                .query("from", "A revision's number; by default the one before `to`.")
                .query("to", "A revision's number; by default the newest.")
                .returns::<StackDiff>(),
        ),
        get("/skep/stacks/{name}/files", Need::Stack, files).manual(
            doc("Returns a revision's Compose files, before variables were put in.")
                .query("revision", "A revision's number; by default the newest.")
                .returns::<RevisionFiles>(),
        ),
    ];
    [
        own,
        deploy::routes(),
        catalogue::routes(),
        backup_checks::routes(),
        chores::routes(),
        progress::routes(),
        git::routes(),
        previews::routes(),
        projects::routes(),
        sites::routes(),
        variables::routes(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn no_stack(name: &str) -> ApiError {
    ApiError::not_found(format!("stack {name} not found"))
}

fn no_revision(name: &str, number: u64) -> ApiError {
    ApiError::not_found(format!("stack {name} has no revision {number}: `skep stack history {name}` lists them"))
}

/// Returns the present View if it has the stack.
fn view_with(state: &ServerState, name: &str) -> Result<View> {
    Some(state.node().view()?).filter(|view| stacks::exists(view, name)).ok_or_else(|| no_stack(name))
}

/// Returns the number in the parameter `revision`, or else that of the newest revision.
fn asked_revision(view: &View, name: &str, query: &Params) -> Result<u64> {
    let newest = || view.get::<Stack>(name).map(|stack| stack.spec.wanted).filter(|number| *number > 0);
    query.number("revision")?.or_else(newest).ok_or_else(|| match stacks::exists(view, name) {
        true => ApiError::not_found(format!("stack {name} has no revisions: `skep deploy` has never deployed it")),
        false => no_stack(name),
    })
}

async fn templates() -> Json<Vec<TemplateRow>> {
    let row = |starter: &Starter| TemplateRow {
        name: starter.name.to_owned(),
        description: starter.description().to_owned(),
        files: starter.files("", rand::random),
    };
    Json(starters::ALL.iter().map(row).collect())
}

async fn list(State(state): State<ServerState>) -> Result<Json<Vec<StackRow>>> {
    let mut rows = stacks::rows(&state.node().view()?, now());
    if state.node().managers().leader.is_none() {
        rows.iter_mut().map(|row| &mut row.health).for_each(skep_monitor::leaderless::doubt_state);
    }
    Ok(Json(rows))
}

async fn inspect(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
) -> Result<Json<StackDetail>> {
    let view = state.node().view()?;
    let mut detail = stacks::detail(&view, &name, now()).ok_or_else(|| no_stack(&name))?;
    if state.node().managers().leader.is_none() {
        skep_monitor::leaderless::doubt_state(&mut detail.stack.health);
    }
    let rollback_to = rollback_target(&view, &name).unwrap_or(0);
    Ok(Json(StackDetail { rollback_to, may_deploy: may_deploy(&admission.caller().role, &name), ..detail }))
}

async fn history(State(state): State<ServerState>, Path(name): Path<String>) -> Result<Json<Vec<RevisionRow>>> {
    Ok(Json(stacks::history(&view_with(&state, &name)?, &name)))
}

async fn diff(State(state): State<ServerState>, Path(name): Path<String>, query: Params) -> Result<Json<StackDiff>> {
    let compared = stacks::diff(&view_with(&state, &name)?, &name, query.number("from")?, query.number("to")?);
    let (from, to, services) = compared.map_err(|missing| no_revision(&name, missing))?;
    Ok(Json(StackDiff { from, to, services }))
}

async fn files(
    State(state): State<ServerState>,
    Path(name): Path<String>,
    query: Params,
) -> Result<Json<RevisionFiles>> {
    let view = view_with(&state, &name)?;
    let revision = asked_revision(&view, &name, &query)?;
    let source = &view.revision(&name, revision).ok_or_else(|| no_revision(&name, revision))?.source;
    let hidden = skep_translate::hidden_files(source);
    Ok(Json(RevisionFiles { revision, files: source.files.clone(), hidden, profiles: source.profiles.clone() }))
}

async fn remove(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
) -> Result<StatusCode> {
    let node = state.node();
    let mut changes = node.changes();
    node.stack_remove(&admission.caller(), &name).await.map_err(|error| admission.error(error))?;
    let removal = async {
        while query.flag("wait") && is_being_removed(&node.view()?, &name) && changes.changed().await.is_ok() {}
        Ok(StatusCode::NO_CONTENT)
    };
    let ended = state.stop().run_until_cancelled(tokio::time::timeout(REMOVAL_TIMEOUT, removal)).await;
    ended.and_then(Result::ok).unwrap_or_else(|| {
        let text = format!("stack {name} is still being removed: `skep stack ls` shows when it is gone");
        Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, text))
    })
}

/// A deploy may bring the stack back before its removal has ended.
fn is_being_removed(view: &View, name: &str) -> bool {
    view.get::<Stack>(name).is_some_and(|stack| stack.spec.is_removed)
        || view.get::<Preview>(name).is_some_and(|preview| preview.spec.is_removed)
}
