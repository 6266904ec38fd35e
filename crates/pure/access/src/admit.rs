//! Admission control: every write that a user requests passes the function `admit`. This function checks the caller's
//! role, and then applies the rules for the kind of object that is written.

use skep_model::admin::access::{LastRevocation, Role};
use skep_model::resource::{ONLY, Resource};
use skep_store::{Batch, Change, Format, View};

use crate::admitted::Admitted;
use crate::audit::AuditLine;
use crate::caller::Caller;
use crate::denied::Denied;
use crate::facts::Facts;
use crate::intent::Intent;
use crate::kinds::cluster::join_tokens;
use crate::kinds::cluster::networks;
use crate::kinds::cluster::nodes;
use crate::kinds::cluster::proxy;
use crate::kinds::cluster::quotas;
use crate::kinds::cluster::resources;
use crate::kinds::cluster::settings;
use crate::kinds::cluster::swarm;
use crate::kinds::identities::accounts;
use crate::kinds::identities::leavers;
use crate::kinds::identities::sessions;
use crate::kinds::recovery::backup_target;
use crate::kinds::recovery::backups;
use crate::kinds::recovery::cancel;
use crate::kinds::recovery::key_change;
use crate::kinds::recovery::protections;
use crate::kinds::recovery::rehearsals;
use crate::kinds::recovery::restores;
use crate::kinds::recovery::standbys;
use crate::kinds::recovery::transfers::{self, former_names};
use crate::kinds::recovery::undo;
use crate::kinds::sources::foreign_images;
use crate::kinds::sources::git;
use crate::kinds::sources::registries;
use crate::kinds::stacks;
use crate::kinds::stacks::previews::records as previews;
use crate::kinds::storage::data_rules;
use crate::kinds::storage::pairs;
use crate::kinds::storage::volumes;
use crate::kinds::workloads::automation;
use crate::kinds::workloads::blobs;
use crate::kinds::workloads::missed_guards;
use crate::kinds::workloads::objects;
use crate::kinds::workloads::rollbacks;
use crate::kinds::workloads::services;
use crate::kinds::workloads::templates;
use crate::kinds::workloads::workload_owner;
use crate::request::Request;

/// Authorizes and validates an intent, resolves its names, and returns the batch that carries it out.
///
/// # Errors
///
/// [`Denied::Lacks`] asks for one more fact, and comes only after the caller is authorized to cause that work. Every
/// other variant is final for this View.
pub fn admit(view: &View, caller: &Caller, intent: &Intent, facts: &Facts) -> Result<Admitted, Denied> {
    let role = match intent {
        Intent::WriteObjects(write) => objects::authorize(view, caller, write)?,
        Intent::Deploy(deployment) if deployment.is_followed || caller.role != Role::Admin => {
            let stack = &deployment.requested.name;
            let own =
                if deployment.is_followed { git::role_of_push(view, stack, &caller.role) } else { caller.role.clone() };
            let [_, role] = git::roles_of_commit(view, stack, &own);
            role
        }
        _ => caller.role.clone(),
    };
    let request = &Request { view, caller: &Caller { role, session: caller.session.clone() }, facts };
    check_role(request, intent)?;
    let mut admitted = by_kind(request, intent)?;
    if let Some(stack) = intent.stack_with_new_variables() {
        admitted.batch.changes.extend(previews::retry_refused(view, stack));
    }
    if intent.may_revoke() && !admitted.batch.changes.is_empty() && view.format() >= Format::FIFTH {
        admitted.batch.changes.push(view.put(Resource::new(ONLY, LastRevocation { at: facts.now })));
    }
    former_names::enforce(view, &admitted)?;
    foreign_images::enforce(request, &admitted)?;
    let admitted = missed_guards::enforce(view, admitted)?;
    let admitted = data_rules::enforce(request, intent, admitted)?;
    quotas::enforce(request, automation::needing_its_format(view, admitted))
}

fn by_kind(request: &Request<'_>, intent: &Intent) -> Result<Admitted, Denied> {
    let view = request.view;
    if let Some(admitted) = workload_owner::intercept(request, intent)? {
        return Ok(admitted);
    }
    let as_edit = |admitted| {
        let admitted = stacks::chores::start_updated(view, admitted);
        stacks::edits::note(view, templates::update_users(request, admitted)?)
    };
    let as_release = |admitted| stacks::sealed::direct_changes::enforce(view, admitted).and_then(as_edit);
    match intent {
        Intent::CreateService { spec, pin_image } => services::create(request, spec, *pin_image).and_then(as_release),
        Intent::UpdateService { reference, version, spec, credentials, pin_image } => {
            services::update(request, reference, *version, spec, *credentials, *pin_image).and_then(as_release)
        }
        Intent::RollBackService { reference, version } => {
            rollbacks::on_request(request, reference, *version).and_then(as_edit)
        }
        Intent::RollBackFailedUpdate { service_id, status } => rollbacks::after_failure(request, service_id, status),
        Intent::RemoveService { reference } => services::remove(request, reference).and_then(as_edit),
        Intent::RunNow { reference } => automation::run_now(request, reference),
        Intent::PromoteCanary { reference } => automation::promote(request, reference),
        Intent::InstallImage { service_id } => stacks::image_update::install(request, service_id),
        Intent::SetQuota { stack, quota } => quotas::set(request, stack, *quota),

        Intent::CreateBlob { kind, name, labels, data, templating } => {
            blobs::create(request, *kind, name, labels, data, templating.as_deref())
        }
        Intent::UpdateBlob { kind, reference, version, name, labels, data } => {
            blobs::update(request, *kind, reference, *version, name, labels, data)
        }
        Intent::RemoveBlob { kind, reference } => blobs::remove(request, *kind, reference),
        Intent::SetBlob { kind, name, data, author } => stacks::rotation::set(request, *kind, name, data, author),
        Intent::WriteObjects(write) => {
            objects::write(request, write, &|part| check_role(request, part).and_then(|()| by_kind(request, part)))
        }

        Intent::Deploy(deployment) => stacks::deploy::deploy(request, deployment),
        Intent::RollBackStack(requested) => stacks::rollback::roll_back(request, requested),
        Intent::RemoveStack { name } => stacks::removal::remove(request, name),
        Intent::Follow { stack, source, commit, files } => git::follow(request, stack, source, commit, *files),
        Intent::Unfollow { stack } => git::unfollow(request, stack),
        Intent::StoreVariables { stack, change, author, basis } => {
            stacks::variables::store(request, stack, change, author, basis)
        }
        Intent::EnablePreviews { stack, settings, seed } => previews::enable(request, stack, settings, seed),
        Intent::DisablePreviews { stack } => previews::disable(request, stack),
        Intent::ReservePreview { stack } => previews::reserve(request, stack),
        Intent::FollowBranches { stack, branches, is_pushed } => {
            Ok(previews::follow_branches(request, stack, branches, *is_pushed))
        }
        Intent::StoreLogin(login) => registries::log_in(request, login),
        Intent::RemoveLogin { stack, registry } => registries::log_out(request, stack, registry),
        Intent::Chore(requested) => stacks::chores::admit(request, requested),
        Intent::CheckBackup { stack, requested } => stacks::sealed::requests::check_backup(request, stack, requested),
        Intent::RunOnce { stack, requested } => stacks::one_off::create(request, stack, requested),
        Intent::RenewRun { reference, starts } => stacks::one_off::renew(request, reference, *starts),
        Intent::CreateNetwork { spec, default_options } => networks::create(request, spec, default_options),
        Intent::RemoveNetwork { reference } => networks::remove(request, reference),
        Intent::UpdateNode { reference, version, spec } => nodes::update(request, reference, *version, spec),
        Intent::RemoveNode { reference, force } => nodes::remove(request, reference, *force),
        Intent::MoveVolume { name, node } => volumes::move_to(request, name, node),
        Intent::PromoteVolume { name, node, copy: None } if let Some(id) = pairs::meant_node(view, name, node) => {
            volumes::promote(request, name, id.as_str(), None)
        }
        Intent::PromoteVolume { name, node, copy: None } if standbys::is_meant(view, name, node) => {
            standbys::promote(request, name, !node.is_empty())
        }
        Intent::PromoteVolume { name, node, copy } => volumes::promote(request, name, node, copy.as_deref()),
        Intent::ForgetVolume { name } => volumes::forget(request, name),
        Intent::UndoVolume { name, copy } => undo::undo(request, name, copy.as_deref()),
        Intent::PurgeVolume { name, copy } => undo::purge(request, name, copy.as_deref()),
        Intent::DiscardCopies { name, node, copy } => volumes::discard(request, name, node, copy.as_deref()),
        Intent::CancelVolumeWork { name } => cancel::cancel(request, name),
        Intent::SetBackupTarget(requested) => backup_target::set(request, requested),
        Intent::RemoveBackupTarget(slot) => backup_target::remove(request, *slot),
        Intent::ChangeRecoveryKey { key, author } => key_change::begin(request, key, author),
        Intent::BackUp(selection) => backups::start(request, selection, false),
        Intent::BackUpSmaller(selection) => backups::start(request, selection, true),
        Intent::SetProtection(requested) => protections::set(request, requested),
        Intent::ResumeRecovery { target, snapshot, is_production } => {
            rehearsals::resume(request, target, snapshot, *is_production)
        }
        Intent::EndRehearsal => rehearsals::end(request),
        Intent::Restore(requested) => restores::start(request, requested),
        Intent::CompleteTransfer { transfer, plan, staged } => transfers::complete(request, transfer, plan, staged),
        Intent::UpdateSwarm { version, spec, rotate, root } => swarm::update(request, *version, spec, *rotate, root),
        Intent::CreateJoinToken { role, life, uses } => join_tokens::create(request, *role, *life, *uses),
        Intent::RemoveJoinToken { reference } => join_tokens::remove(request, reference),
        Intent::CreateAccount { name, role, password_hash } => accounts::create(request, name, role, password_hash),
        Intent::UpdateAccount { name, role, password_hash } => {
            accounts::update(request, name, role.as_ref(), password_hash.as_deref())
        }
        Intent::RemoveAccount { name, heir } => leavers::remove(request, name, heir.as_deref()),
        Intent::CreateToken { name, role, digest, life, made_by } => {
            accounts::create_token(request, name, role, digest, *life, made_by)
        }
        Intent::NoteTokenUse { name } => accounts::note_use(request, name),
        Intent::PutResource(resource) => resources::put(request, resource),
        Intent::RemoveResource(key) => resources::remove(request, key),
        Intent::EndSession => sessions::end(request),
        Intent::EndSessions { reference } => sessions::end_named(request, reference),
        Intent::RecordSession { id, session } => Ok(sessions::record(request, id, session)),
        Intent::StoreSecondFactor { name, verified, factor } => {
            sessions::store_second_factor(request, name, verified, factor)
        }
        Intent::ResetSecondFactor { name } => accounts::reset_second_factor(request, name),
        Intent::ChangePassword { verified_hash, new_hash } => {
            sessions::change_password(request, verified_hash, new_hash)
        }
        Intent::UpdateSettings(changes) => settings::update(request, changes),
        Intent::UpdateProxySettings(changes) => proxy::update(request, changes),
        Intent::ImportProxy(import) => proxy::import(request, import),
    }
}

/// An intent that is not named here needs an admin.
fn check_role(request: &Request<'_>, intent: &Intent) -> Result<(), Denied> {
    match intent {
        Intent::EndSession | Intent::EndSessions { .. } | Intent::ChangePassword { .. } => Ok(()),
        // The rules of these kinds check the stack.
        Intent::CreateService { .. }
        | Intent::UpdateService { .. }
        | Intent::RollBackService { .. }
        | Intent::RemoveService { .. }
        | Intent::RunNow { .. }
        | Intent::PromoteCanary { .. }
        | Intent::CreateBlob { .. }
        | Intent::UpdateBlob { .. }
        | Intent::RemoveBlob { .. }
        | Intent::SetBlob { .. }
        | Intent::Deploy(_)
        | Intent::WriteObjects(_)
        | Intent::RollBackStack(_)
        | Intent::RemoveStack { .. }
        | Intent::Follow { .. }
        | Intent::Unfollow { .. }
        | Intent::StoreVariables { .. }
        | Intent::ReservePreview { .. }
        | Intent::StoreLogin(_)
        | Intent::RemoveLogin { .. }
        | Intent::Chore(_)
        | Intent::CheckBackup { .. }
        | Intent::RunOnce { .. }
        | Intent::RenewRun { .. }
        | Intent::CompleteTransfer { .. }
        | Intent::CreateNetwork { .. }
        | Intent::RemoveNetwork { .. }
        | Intent::MoveVolume { .. }
        | Intent::CancelVolumeWork { .. }
        | Intent::BackUp(_)
        | Intent::BackUpSmaller(_)
        | Intent::SetProtection(_) => request.operator().map(drop),
        _ if request.caller.role == Role::Admin => Ok(()),
        _ => Err(Denied::Forbidden("it needs the role admin".into())),
    }
}

/// Admits the rollbacks in a leader's batch again on the newest View, guards the batch by their services, and returns
/// their audit lines. Without the guard, an admin's update could come first and be the one that is rolled back. The
/// batch is also guarded by the stacks that it works on.
///
/// # Errors
///
/// Fails if a service has changed so that its rollback is no longer allowed, or a user has changed one of these stacks.
/// The leader must decide again.
pub fn guard_rollbacks(view: &View, batch: &mut Batch) -> Result<Vec<AuditLine>, Denied> {
    let mut audit = Vec::new();
    for change in &batch.changes {
        let Change::RollbackService { service_id, status, .. } = change else { continue };
        if stacks::edits::is_rollback_after_failure(view, change) {
            audit.push(AuditLine::of_change(change, view));
            continue;
        }
        let intent = Intent::RollBackFailedUpdate { service_id: service_id.clone(), status: status.clone() };
        let admitted = admit(view, &Caller::OWNER, &intent, &Facts { now: batch.at, ..Facts::default() })?;
        batch.guard.versions.extend(admitted.batch.guard.versions);
        audit.extend(admitted.audit);
    }
    stacks::edits::guard_leader(view, batch)?;
    Ok(audit)
}
