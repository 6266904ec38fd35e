//! API routes for host maintenance. They report the progress of a node's drain, and carry out the steps of
//! `skep upgrade`. Docker has no such routes.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use futures_util::TryStreamExt;
use skep_api::upkeep::{
    DrainProgress, InstallRequest, MAX_INSTALL_SECONDS, MAX_PROGRAM_BYTES, Remainder, RunningProgram, StagedProgram,
    UpgradeHost, UpgradePlan,
};
use skep_installer::{Offer, Staged};
use skep_model::nodes::node::Availability;
use skep_monitor::maintenance::{drain, upgrade};
use skep_os::clock::now;

use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, Path};
use crate::route::{FORM_BYTES, Forward, Need, Route, delete, doc, get, post, put};
use crate::state::ServerState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/drain-progress/{node}", Need::Read, drain_progress).manual(
            doc("Lists the tasks and volumes of a node that have not arrived elsewhere.")
                .query("service", "An id from `Services` of the last response. It may be repeated.")
                .returns::<DrainProgress>(),
        ),
        get("/skep/upgrade", Need::Admin, plan).unaudited().manual(
            doc("Lists the hosts in the order of an upgrade, and the reasons against one.").returns::<UpgradePlan>(),
        ),
        post("/skep/upgrade", Need::Admin, announce).unaudited().body(FORM_BYTES).manual(
            doc("Records in this manager's audit log who sends a program to the hosts.")
                .query("digest", "SHA-256 of the file, in hex.")
                .query("dry-run", "With `true`, the line says that the program is only checked.")
                .status(204),
        ),
        get("/skep/program", Need::Admin, running)
            .unaudited()
            .forward(Forward::ToNamedNode)
            .manual(doc("Describes the program that a host's daemon runs.").returns::<RunningProgram>()),
        put("/skep/program/staged", Need::Admin, stage).upload().forward(Forward::ToNamedNode).manual(
            doc("Sends a host a program, tarball or package of up to 1 GiB, which it checks by running the program.")
                .query("digest", "SHA-256 of the file, in hex.")
                .query("state-format", "State format that the program must read.")
                .query("signature", "The text of the file's `.minisig`, which the setting `upgrade.key` demands.")
                .takes_bytes()
                .returns::<StagedProgram>(),
        ),
        delete("/skep/program/staged", Need::Admin, discard)
            .forward(Forward::ToNamedNode)
            .manual(doc("Removes the staged program from a host.").status(204)),
        post("/skep/program/install", Need::Admin, install).body(FORM_BYTES).forward(Forward::ToNamedNode).manual(
            doc("Installs the staged program and restarts the daemon. That has ended when `Busy` is false.")
                .takes::<InstallRequest>()
                .status(202),
        ),
    ]
}

async fn drain_progress(
    State(state): State<ServerState>,
    Path(node): Path<String>,
    query: Params,
) -> Result<Json<DrainProgress>> {
    let node = state.node().node_inspect(&node)?;
    let followed = query.all("service").iter().map(|id| id.parse().ok()).collect::<Option<Vec<_>>>();
    let followed = followed.ok_or_else(|| ApiError::invalid("invalid parameter service: use a service's id"))?;
    let remaining = drain::remaining(&state.node().view()?, &node, &followed, now());
    let mut services = Vec::from_iter(remaining.iter().flat_map(|item| &item.service).map(ToString::to_string));
    services.dedup();
    let remaining = Vec::from_iter(remaining.into_iter().map(|item| Remainder {
        name: item.name,
        state: item.state,
        stuck: item.is_stuck,
        done_bytes: item.done_bytes,
        total_bytes: item.total_bytes,
    }));
    Ok(Json(DrainProgress { draining: node.spec.availability == Availability::Drain, remaining, services }))
}

async fn plan(State(state): State<ServerState>) -> Result<Json<UpgradePlan>> {
    let view = state.node().view()?;
    let managers = state.node().managers();
    let leader = managers.leader.as_ref();
    let hosts = upgrade::order(&view, leader).into_iter().map(|(turn, node)| UpgradeHost {
        id: node.id.to_string(),
        hostname: node.description.hostname.clone(),
        role: turn.as_str().to_owned(),
        version: node.description.engine_version.clone(),
    });
    Ok(Json(UpgradePlan {
        hosts: hosts.collect(),
        state_format: view.format().0,
        node_problems: upgrade::node_problems(&view, leader, &|node| managers.reachability(node)),
        service_problems: upgrade::service_problems(&view, now()),
    }))
}

/// Writes the audit line of a step, unless its digest is invalid.
fn audit(state: &ServerState, step: &str, digest: &str) -> Result<()> {
    if digest.len() != 64 || !digest.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return Err(ApiError::invalid("invalid digest: use a SHA-256 as 64 lower-case hex digits"));
    }
    state.node().audit().note(step, &format!("sha256:{digest}"));
    Ok(())
}

/// Other hosts see only the manager as the caller, so this line names the user.
async fn announce(State(state): State<ServerState>, query: Params) -> Result<StatusCode> {
    let step = if query.flag("dry-run") { "swarm.check-upgrade" } else { "swarm.upgrade" };
    audit(&state, step, query.text("digest")).map(|()| StatusCode::NO_CONTENT)
}

async fn running(State(state): State<ServerState>) -> Result<Json<RunningProgram>> {
    let status = state.installer().status().await?;
    let started_at = state.about().started_at.to_string();
    Ok(Json(RunningProgram {
        digest: status.digest,
        started_at,
        package: status.package.to_owned(),
        busy: status.is_busy,
        failure: status.failure,
    }))
}

async fn stage(State(state): State<ServerState>, query: Params, body: Body) -> Result<Json<StagedProgram>> {
    let missing = || ApiError::invalid("the parameter state-format is missing: take it from GET /skep/upgrade");
    let state_format = query.number("state-format")?.ok_or_else(missing)?;
    let offer = Offer {
        digest: query.text("digest").to_owned(),
        max_bytes: MAX_PROGRAM_BYTES,
        state_format,
        key: state.node().upgrade_key(),
        signature: query.text("signature").to_owned(),
    };
    audit(&state, "program.check", &offer.digest)?;
    let file = tokio_util::io::StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
    let Staged { version, digest, method, .. } = state.installer().stage(Box::new(file), offer).await?;
    Ok(Json(StagedProgram { version, digest, method }))
}

async fn discard(State(state): State<ServerState>) -> Result<StatusCode> {
    skep_os::blocking(move || state.installer().discard()).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn install(State(state): State<ServerState>, OwnJson(request): OwnJson<InstallRequest>) -> Result<StatusCode> {
    if !(1..=MAX_INSTALL_SECONDS).contains(&request.timeout_seconds) {
        return Err(ApiError::invalid(format!("invalid TimeoutSeconds: use 1 to {MAX_INSTALL_SECONDS}")));
    }
    audit(&state, "program.install", &request.digest)?;
    state.installer().install(request.digest, Duration::from_secs(request.timeout_seconds)).await?;
    Ok(StatusCode::ACCEPTED)
}
