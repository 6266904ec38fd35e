//! Converts a database's data to a new major version of its server, before a deploy updates the stack's services (ADR
//! 0058).
//!
//! The conversion has three phases:
//!
//! ```text
//!   Closing: the old server runs without clients --> BackingUp: it dumps --> Restoring: the new server loads
//! ```
//!
//! Clients cannot write once the dump has begun. The old version's files stay in the volume, and are replaced only
//! after the new server has loaded the whole dump.

use std::collections::BTreeMap;

use skep_model::Timestamp;
use skep_model::data::backup::{ReleaseBackup, Restoration};
use skep_model::deploys::stack::{Condition, Conversion, Failure, Revision};
use skep_store::View;

use super::Next;
use super::health::{Health, Watch};
use super::lookup::service_of;
use super::write::converge;
use crate::ctx::IdSource;
use crate::plan::Plan;

/// Returns `None` once every old server runs without its clients.
pub(super) fn close(
    plan: &mut Plan,
    view: &View,
    wanted: &Revision,
    conversions: &BTreeMap<String, Conversion>,
    since: Timestamp,
    ids: &mut dyn IdSource,
) -> Option<Next> {
    let mut next = None;
    for Conversion { offline, .. } in conversions.values() {
        let Some(service) = service_of(view, &wanted.stack, &offline.name).filter(|live| live.spec == *offline) else {
            if let Err(refused) = converge(plan, &wanted.stack, &wanted.content, offline, ids) {
                let reason = format!("{} cannot be closed for its dump: {refused}", offline.name);
                return Some(Next::Fail(Failure { service: offline.name.clone(), task: None, reason }));
            }
            next = Some(Next::Wait);
            continue;
        };
        let (health, watch) = (Health::of(view, service), Watch { since, is_migration: false, is_lenient: false });
        if let Some(failure) = watch.failure(view, service, &health, plan.now()) {
            return Some(Next::Fail(failure));
        }
        health.deadline(service, since).into_iter().for_each(|deadline| plan.wake(deadline));
        if !health.meets(Condition::Healthy) {
            next = Some(Next::Wait);
        }
    }
    next
}

/// Has each new server load its dump. The error is the reason why one cannot.
pub(super) fn restorations(
    view: &View,
    conversions: &BTreeMap<String, Conversion>,
    backup: &ReleaseBackup,
) -> Result<BTreeMap<String, Restoration>, String> {
    let of_volume = |(name, conversion): (&String, &Conversion)| {
        let dump = backup.snapshots.get(name).filter(|snapshot| snapshot.is_dump());
        let dump = dump.ok_or_else(|| format!("{} did not run for its dump; try again", conversion.offline.name))?;
        let folder = view.protection(name).and_then(|policy| policy.folder.clone());
        let loader = Some(Box::new(conversion.loader.clone()));
        let kept_on = backup.nodes.get(name).cloned();
        Ok((name.clone(), Restoration { folder, loader, kept_on, ..Restoration::new(name, dump.clone()) }))
    };
    conversions.iter().map(of_volume).collect()
}
