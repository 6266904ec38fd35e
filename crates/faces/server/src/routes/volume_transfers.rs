//! API routes of a manager that import, export, copy and rename volumes. Docker has no such routes.
//!
//! The crate `access` plans each of these operations, and chooses the node that receives the files. The module `hosts`
//! tells that node to write the files to a staging folder. The manager then orders, through the swarm's state, that the
//! staged files become the volume's data.

mod hosts;
mod lines;

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::TryStreamExt;
use skep_access::{Destination, Intent, Reading, Transfer, TransferPlan, plan_export, plan_transfer, swap_outcome};
use skep_api::volume_home::Effect;
use skep_api::volume_transfer::{TransferLine, TransferTarget};
use skep_model::VolumeId;
use skep_model::data::volume::{HostVolumes, Marker};
use skep_node::node_error;
use skep_node::transfer::{Source, Stage};
use skep_store::View;

use self::hosts::{Host, TAR, json_parameter, tar_response, upload};
use self::lines::{LINES, Progress};
use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params, Path};
use crate::route::{FORM_BYTES, Need, Route, doc, post};
use crate::state::ServerState;

/// Time in which a node's report reaches this manager. It covers an election.
const REPORT_TIME: Duration = Duration::from_secs(30);
/// Time limit for the volume's tasks to stop, and for its node to swap the files.
const SWAP_TIME: Duration = Duration::from_mins(30);

pub(crate) fn routes() -> Vec<Route> {
    let mut routes = vec![
        post("/skep/volume-imports", Need::AnyStack, import).names_objects_in_body().upload().manual(
            doc("Makes the files of a tar the data of a volume. The tar may be compressed.")
                .query("target", "The volume, as JSON with Name, Node, Labels, Replace and Provisional.")
                .query("dry-run", "Only checks the request, and needs no body.")
                .takes_bytes()
                .returns::<Effect>(),
        ),
        post("/skep/volumes/{name}/export", Need::VolumeHome, export).body(FORM_BYTES).manual(
            doc("Returns the files that a volume has at one moment.")
                .query("node", "The node to read from, if the volume has no home.")
                .returns_bytes(TAR),
        ),
        post("/skep/volumes/{name}/copy", Need::VolumeHome, copy)
            .body(FORM_BYTES)
            .manual(doc("Copies a volume to another name.").takes::<TransferTarget>().streams::<TransferLine>(LINES)),
        post("/skep/volumes/{name}/rename", Need::VolumeHome, rename).body(FORM_BYTES).manual(
            doc("Renames a volume that no service mounts.").takes::<TransferTarget>().streams::<TransferLine>(LINES),
        ),
        post("/skep/volumes/{name}/keep-copy", Need::VolumeHome, keep)
            .body(FORM_BYTES)
            .manual(doc("Sets a copy of a volume aside, while its tasks go on.").returns::<Effect>()),
    ];
    routes.extend(hosts::routes());
    routes
}

fn destination(TransferTarget { name, node, labels, replace, provisional }: TransferTarget) -> Destination {
    Destination { name, node, labels, replaces: replace, is_provisional: provisional }
}

fn source(reading: &Reading, is_given_up: bool) -> Source {
    Source { name: reading.name.clone(), marker: reading.marker.clone(), max_pause: reading.max_pause, is_given_up }
}

async fn import(
    State(state): State<ServerState>,
    admission: Admission,
    query: Params,
    body: Body,
) -> Result<Json<Effect>> {
    let work = Work::plan(&state, &admission, Transfer::Import(destination(json_parameter(&query, "target")?)))?;
    if query.flag("dry-run") {
        return Ok(Json(Effect { node_id: work.plan.node.to_string(), consequences: Vec::new() }));
    }
    work.host().stage_tar(&work.stage, upload(body)).await?;
    work.complete(&admission).await.map(Json)
}

async fn export(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
    query: Params,
) -> Result<Response> {
    let reading = plan_export(&state.node().view()?, &admission.caller(), &name, query.text("node"))
        .map_err(|denied| admission.error(node_error(denied)))?;
    state.node().audit().note("volume.export", &name);
    Host { state: &state, id: &reading.node }.read(source(&reading, false)).await.map(tar_response)
}

async fn copy(
    State(state): State<ServerState>,
    admission: Admission,
    Path(from): Path<String>,
    OwnJson(target): OwnJson<TransferTarget>,
) -> Result<Response> {
    copy_with_progress(&state, admission, Transfer::Copy { from, to: destination(target) })
}

async fn rename(
    State(state): State<ServerState>,
    admission: Admission,
    Path(from): Path<String>,
    OwnJson(target): OwnJson<TransferTarget>,
) -> Result<Response> {
    copy_with_progress(&state, admission, Transfer::Rename { from, to: destination(target) })
}

fn copy_with_progress(state: &ServerState, admission: Admission, transfer: Transfer) -> Result<Response> {
    let work = Work::plan(state, &admission, transfer)?;
    Ok(lines::respond(state, |progress| Box::pin(async move { work.copy(&admission, progress).await })))
}

async fn keep(
    State(state): State<ServerState>,
    admission: Admission,
    Path(name): Path<String>,
) -> Result<Json<Effect>> {
    keep_copy(&state, &admission, &name).await.map(Json)
}

/// Has the home copy a volume at one moment, and set that copy aside. The volume's tasks go on.
pub(crate) async fn keep_copy(state: &ServerState, admission: &Admission, name: &str) -> Result<Effect> {
    let work = Work::plan(state, admission, Transfer::KeepCopy { name: name.to_owned() })?;
    Box::pin(work.copy(admission, Box::new(|_, _| ()))).await
}

/// A transfer that `access` has allowed.
struct Work {
    state: ServerState,
    transfer: Transfer,
    plan: TransferPlan,
    stage: Stage,
}

impl Work {
    fn plan(state: &ServerState, admission: &Admission, transfer: Transfer) -> Result<Self> {
        let plan = plan_transfer(&state.node().view()?, &admission.caller(), &transfer)
            .map_err(|denied| admission.error(node_error(denied)))?;
        let stage = Stage {
            name: plan.name.clone(),
            marker: Marker::staged(VolumeId::from_bits(rand::random())),
            labels: plan.labels.clone(),
            is_swapped_in: !matches!(transfer, Transfer::KeepCopy { .. }),
            is_import: matches!(transfer, Transfer::Import(_)),
        };
        Ok(Self { state: state.clone(), transfer, plan, stage })
    }

    fn host(&self) -> Host<'_> {
        Host { state: &self.state, id: &self.plan.node }
    }

    async fn copy(&self, admission: &Admission, progress: Progress) -> Result<Effect> {
        let reading =
            self.plan.source.as_ref().ok_or_else(|| ApiError::internal("a copy was planned without a source"))?;
        let source = source(reading, matches!(self.transfer, Transfer::Rename { .. }));
        if reading.node == self.plan.node {
            self.host().stage_copy(source, &self.stage, progress).await?;
        } else {
            let (total_bytes, tar) = Host { state: &self.state, id: &reading.node }.read(source).await?;
            let mut done_bytes = 0;
            let counted = tar.inspect_ok(move |chunk| {
                done_bytes += chunk.len() as u64;
                progress(done_bytes, total_bytes);
            });
            self.host().stage_tar(&self.stage, Box::pin(counted)).await?;
        }
        self.complete(admission).await
    }

    /// Records the staged files, and waits until they are in use.
    async fn complete(&self, admission: &Admission) -> Result<Effect> {
        let key = self.stage.marker.key();
        let is_reported = |view: &View| {
            view.get::<HostVolumes>(self.plan.node.as_str()).is_some_and(|host| host.spec.set_aside.contains_key(&key))
        };
        self.until(REPORT_TIME, is_reported).await;
        let intent = Intent::CompleteTransfer {
            transfer: Box::new(self.transfer.clone()),
            plan: Box::new(self.plan.clone()),
            staged: self.stage.marker.clone(),
        };
        let written = match admission.check_again() {
            Ok(()) => admission.write(intent).await,
            Err(refusal) => Err(refusal),
        };
        // After any other error the write may still take effect, and would need the files.
        if written.as_ref().is_err_and(|error| error.status.is_client_error())
            && let Err(error) = self.host().discard(&self.stage).await
        {
            tracing::warn!(volume = self.stage.name, key, %error, "cannot delete the files of a refused transfer");
        }
        let reply = written?;
        if self.stage.is_swapped_in {
            self.await_swap().await?;
        }
        Ok(Effect { node_id: reply.id, consequences: reply.warnings })
    }

    async fn await_swap(&self) -> Result<()> {
        let name = &self.plan.name;
        let outcome = |view: &View| swap_outcome(view, name, &self.plan.node);
        self.until(SWAP_TIME, |view| outcome(view).is_some()).await;
        // A node may still report a container that has just stopped.
        self.until(REPORT_TIME, |view| outcome(view) == Some(Ok(()))).await;
        let last = outcome(&self.state.node().view()?).unwrap_or_else(|| Err("its tasks have not stopped".to_owned()));
        last.map_err(|reason| {
            let text = format!(
                "the new files of the volume {name} are on its node, but not in use yet: {reason}. `skep volume \
                 inspect {name}` shows when they are"
            );
            ApiError::new(StatusCode::CONFLICT, text)
        })
    }

    /// Returns when the condition holds, or after `limit`.
    async fn until(&self, limit: Duration, holds: impl Fn(&View) -> bool) {
        let node = self.state.node();
        let mut changes = node.changes();
        let reached =
            async move { while !node.view().is_ok_and(|view| holds(&view)) && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(limit, reached).await;
    }
}
