//! API routes for backup checks, which start a stack from its last backup on a sealed copy.

use axum::Json;
use axum::extract::State;
use skep_access::Intent;
use skep_model::deploys::stack::sealed::BackupCheckRequest;
use skep_model::monitoring::overview::BackupCheckRow;
use skep_monitor::sealed_copies::check;
use skep_os::clock::now;

use super::progress::with_last_lines;
use crate::admission::Admission;
use crate::error::Result;
use crate::extract::{OwnJson, Path};
use crate::route::{FORM_BYTES, Need, Route, doc, get, post};
use crate::state::ServerState;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/skep/stacks/{name}/backup-check", Need::Read, inspect)
            .manual(doc("Describes the checks of a stack's backup.").returns::<BackupCheckRow>()),
        post("/skep/stacks/{name}/backup-check", Need::Stack, request).body(FORM_BYTES).manual(
            doc("Starts the stack from its last backup on a sealed copy, or sets the schedule of such checks.")
                .takes::<BackupCheckRequest>()
                .returns::<BackupCheckRow>(),
        ),
    ]
}

async fn inspect(
    State(state): State<ServerState>,
    admission: Admission,
    Path(stack): Path<String>,
) -> Result<Json<BackupCheckRow>> {
    let (mut row, task) = check(&state.node().view()?, &stack, now());
    if !admission.caller().role.may_read_logs(&stack) {
        row.output.clear();
    } else if let Some(report) = row.failure.take() {
        row.failure = Some(with_last_lines(state.node(), report, task).await);
    }
    Ok(Json(row))
}

async fn request(
    State(state): State<ServerState>,
    admission: Admission,
    Path(stack): Path<String>,
    OwnJson(requested): OwnJson<BackupCheckRequest>,
) -> Result<Json<BackupCheckRow>> {
    admission.write(Intent::CheckBackup { stack: stack.clone(), requested }).await?;
    Ok(Json(check(&state.node().view()?, &stack, now()).0))
}
