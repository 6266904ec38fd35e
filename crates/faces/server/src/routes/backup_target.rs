//! API routes that configure the swarm's *backup target*, the storage to which backups are written, and list the
//! snapshots there. Docker has no such routes.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use skep_access::{Intent, NO_BACKUP_TARGET, Selection, SnapshotQuery, TargetAddress, TargetRequest, VisibleSnapshots};
use skep_api::backup::{KeyChange, SetTargetRequest, SnapshotList, TargetAccess, TargetSet};
use skep_api::volume_home::Effect;
use skep_model::data::backup::{KeyChangeStep, RecoveryKey, RecoveryKeyChange, TargetSlot};
use skep_model::monitoring::overview::TargetRow;
use skep_model::resource::ONLY;
use skep_monitor::runs::listed_snapshot;
use skep_node::node_error;
use skep_os::clock::now;

use crate::admission::Admission;
use crate::error::{ApiError, Result};
use crate::extract::{OwnJson, Params};
use crate::route::{FORM_BYTES, Need, Route, delete, doc, get, put};
use crate::state::ServerState;

/// Size limit of a body with a target's address and keys.
pub(super) const TARGET_BYTES: usize = 32 << 10;

/// Time for which a request waits for a change of the key. It ends before the CLI gives up, and the change goes on.
const KEY_CHANGE_PATIENCE: Duration = Duration::from_mins(14);

pub(super) const SECOND: &str = "With `1`, the second target is meant.";

pub(super) fn slot(query: &Params) -> TargetSlot {
    TargetSlot::second_if(query.flag("second"))
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        get("/skep/backup-target", Need::Read, inspect).manual(
            doc("Describes the backup target, without its keys, and the backups of the swarm's state.")
                .query("second", SECOND)
                .returns::<TargetRow>(),
        ),
        put("/skep/backup-target", Need::Admin, set).body(TARGET_BYTES).manual(
            doc("Tries a backup target and sets it. A new recovery key is returned this once.")
                .takes::<SetTargetRequest>()
                .returns::<TargetSet>(),
        ),
        put("/skep/backup-target/key", Need::Admin, change_key).body(FORM_BYTES).manual(
            doc("Puts all backups in the swarm's targets under a new recovery key, and returns it this once.")
                .query("dryRun", "With `1`, returns a key and changes nothing. Save that key, and then send it.")
                .takes::<KeyChange>()
                .returns::<TargetSet>(),
        ),
        delete("/skep/backup-target", Need::Admin, remove).body(FORM_BYTES).manual(
            doc("Removes the backup target from the swarm. Its backups stay.")
                .query("dryRun", "With `1`, checks the request and describes its effect, but changes nothing.")
                .query("second", SECOND)
                .returns::<Effect>(),
        ),
        get("/skep/snapshots", Need::AnyStack, snapshots).manual(
            doc("Lists the snapshots in the backup target; for an operator, those of the role's stacks.")
                .query("volume", "A volume's name. It may be repeated up to 100 times.")
                .query("stack", "A stack's name, instead of volumes.")
                .query("second", SECOND)
                .returns::<SnapshotList>(),
        ),
    ]
}

pub(super) fn address(url: String, access: TargetAccess) -> TargetAddress {
    let TargetAccess { access_key, secret_key, region, virtual_host, ssh_key, host_key } = access;
    TargetAddress { url, access_key, secret_key, region, virtual_host, ssh_key, host_key }
}

async fn inspect(State(state): State<ServerState>, query: Params) -> Result<Json<TargetRow>> {
    let row = skep_monitor::backups::target(&state.node().view_with_homes()?, slot(&query), now());
    row.map(Json).ok_or_else(|| {
        ApiError::not_found(if slot(&query).is_first() {
            NO_BACKUP_TARGET
        } else {
            "the swarm has no second backup target"
        })
    })
}

async fn set(admission: Admission, OwnJson(body): OwnJson<SetTargetRequest>) -> Result<Json<TargetSet>> {
    let SetTargetRequest { url, access, schedule, keep, recovery_key, second } = body;
    let requested = TargetRequest {
        slot: TargetSlot::second_if(second),
        address: address(url, access),
        schedule,
        retention: keep,
        recovery_key,
    };
    let reply = admission.write(Intent::SetBackupTarget(Box::new(requested))).await?;
    let recovery_key = reply.recovery_key.map(|key| key.expose().to_owned()).unwrap_or_default();
    Ok(Json(TargetSet { recovery_key, warnings: reply.warnings }))
}

async fn change_key(
    State(state): State<ServerState>,
    admission: Admission,
    query: Params,
    OwnJson(body): OwnJson<KeyChange>,
) -> Result<Json<TargetSet>> {
    let key = match body.recovery_key.as_str() {
        "" => RecoveryKey::new(rand::random()),
        text => text.parse()?,
    };
    let intent = Intent::ChangeRecoveryKey { key: key.clone(), author: admission.author().label };
    let mut warnings = admission.write_or_try(intent, query.flag("dryRun")).await?.warnings;
    if !query.flag("dryRun") {
        let ended = tokio::time::timeout(KEY_CHANGE_PATIENCE, await_key_change(&state, &key)).await;
        warnings.extend(ended.map_err(|_| {
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "the change has not ended yet: see `skep status`")
        })??);
    }
    Ok(Json(TargetSet { recovery_key: key.printable().expose().to_owned(), warnings }))
}

/// Waits until the leader has ended the change to this key, and returns its warnings.
async fn await_key_change(state: &ServerState, key: &RecoveryKey) -> Result<Vec<String>> {
    const POLL: Duration = Duration::from_millis(20);
    loop {
        let view = state.node().view()?;
        let Some(record) = view.get::<RecoveryKeyChange>(ONLY).filter(|record| record.spec.new == *key) else {
            // The next change has replaced the record. It may still fail, and leave the swarm with this key.
            return match view.backup_target(TargetSlot::First).is_some_and(|target| target.spec.key == *key) {
                true => Ok(vec!["Somebody has begun another change of the key: ask them for theirs.".to_owned()]),
                false => Err(ApiError::invalid("somebody has changed the key again: get it from them")),
            };
        };
        match &record.status.step {
            KeyChangeStep::AddingNew | KeyChangeStep::RemovingOld => tokio::time::sleep(POLL).await,
            KeyChangeStep::Done { warnings } => {
                return Ok(warnings.iter().cloned().chain(record.status.failed_removals()).collect());
            }
            KeyChangeStep::Failed(failure) => return Err(ApiError::invalid(failure.to_string())),
        }
    }
}

async fn remove(admission: Admission, query: Params) -> Result<Json<Effect>> {
    let reply = admission.write_or_try(Intent::RemoveBackupTarget(slot(&query)), query.flag("dryRun")).await?;
    Ok(Json(Effect { consequences: reply.warnings, ..Effect::default() }))
}

async fn snapshots(
    State(state): State<ServerState>,
    admission: Admission,
    query: Params,
) -> Result<Json<SnapshotList>> {
    let (volumes, stack) = (query.all("volume"), query.text("stack"));
    let selection = Selection::new(volumes.to_vec(), stack.to_owned(), volumes.is_empty() && stack.is_empty())?;
    let view = state.node().view()?;
    let (caller, slot, lineage) = (admission.caller(), slot(&query), view.lineage());
    let query = SnapshotQuery::new(&view, &caller, &selection).map_err(|denied| admission.error(node_error(denied)))?;
    let VisibleSnapshots { snapshots, problems } =
        query.select(state.node().backup_catalog(slot, query.repositories()).await?);
    let snapshots =
        snapshots.iter().map(|(volume, snapshot)| listed_snapshot(&lineage, volume, snapshot, now())).collect();
    Ok(Json(SnapshotList { snapshots, problems }))
}
