//! A stack's *keys* are its secrets and the passwords in its variables. A key changes only when a person changes it
//! (ADR 0051). This module keeps replaced keys out of deploys, rollbacks and the runs of jobs.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::containers::secret::{SecretBytes, VersionOrigin};
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::keys::{ReplacedKeys, digest, key_in, key_in_line};
use skep_model::deploys::stack::project::StackProject;
use skep_model::deploys::stack::request::StackRequest;
use skep_model::deploys::stack::variables::{StackVariable, name_at};
use skep_model::deploys::stack::{Content, Stack};
use skep_model::resource::{Owner, Resource, ResourceKey};
use skep_model::services::service::ServiceSpec;
use skep_model::services::task::{ContainerSpec, SecretReference};
use skep_model::{Labels, STACK_LABEL};
use skep_store::{Change, Format, View};

use super::present::Present;
use super::uploads::Uploads;
use crate::denied::{Denied, Result};
use crate::intent::{Deployment, RollbackKeys};
use crate::kinds::workloads::stored_blob::BlobId;

/// Returns the line with another password in place of its own.
fn with_password(line: &str, password: &str) -> Option<String> {
    let (_, own) = key_in_line(line)?;
    let start = own.as_ptr().addr() - line.as_ptr().addr();
    Some([&line[..start], password, &line[start + own.len()..]].concat())
}

/// Returns the passwords in the variables of a content's services, by `SERVICE/VARIABLE`. A job has the keys of its
/// last run, which say nothing about the present ones.
fn passwords(content: &Content) -> BTreeMap<String, &str> {
    let mut all = BTreeMap::new();
    for (service, entry) in content.services.iter().filter(|(_, entry)| !is_one_off(&entry.spec)) {
        let lines = entry.spec.task.containers().flat_map(|container| &container.env);
        all.extend(
            lines.filter_map(|line| key_in_line(line)).map(|(name, value)| (format!("{service}/{name}"), value)),
        );
    }
    all
}

/// Returns the same with the secret variables, so that a password keeps its place when it becomes secret.
fn all_passwords<'a>(view: &'a View, content: &'a Content) -> BTreeMap<String, &'a str> {
    let mut all = passwords(content);
    for (service, entry) in content.services.iter().filter(|(_, entry)| !is_one_off(&entry.spec)) {
        let secrets = entry.spec.task.containers().flat_map(|container| &container.secrets);
        all.extend(secrets.filter_map(|used| {
            let (name, value) =
                (name_at(&used.file.name)?, str::from_utf8(&view.secret(&used.secret_id)?.data.0).ok()?);
            Some((format!("{service}/{name}"), key_in(name, value).unwrap_or(value)))
        }));
    }
    all
}

/// Returns the passwords of a content, and its secrets by name.
fn keys<'a>(view: &'a View, content: &'a Content) -> BTreeMap<String, &'a [u8]> {
    let mut specs = Vec::from_iter(content.services.values().map(|entry| &entry.spec));
    specs.sort_by_key(|spec| !is_one_off(spec));
    let used = specs.into_iter().flat_map(|spec| spec.task.containers()).flat_map(|container| &container.secrets);
    let secrets = used
        .filter(|used| name_at(&used.file.name).is_none())
        .filter_map(|used| Some((used.secret_name.clone(), view.secret(&used.secret_id)?.data.0.as_slice())));
    let passwords = all_passwords(view, content).into_iter().map(|(place, password)| (place, password.as_bytes()));
    secrets.chain(passwords).collect()
}

/// Returns the stack's secrets that a person has set while no service had them, as after `skep down`. No revision
/// records such a change.
fn set_unused<'a>(present: &Present<'a>) -> impl Iterator<Item = (String, &'a [u8])> {
    let (view, stack) = (present.view, present.name);
    let set_directly = view.secrets().filter(move |secret| {
        matches!(secret.version.as_ref().map(|version| version.origin), Some(VersionOrigin::Direct { .. }))
            && secret.labels.get(STACK_LABEL).is_some_and(|own| own == stack)
            && view.secret_versions(secret.plain_name()).first().is_some_and(|in_use| in_use.id == secret.id)
    });
    set_directly.map(|secret| (secret.plain_name().to_owned(), secret.data.0.as_slice()))
}

/// Returns the keys that the stack has run with, that another key has followed at their place, and that have not
/// returned since.
fn replaced(present: &Present<'_>) -> ReplacedKeys {
    let view = present.view;
    let mut record = view.get::<ReplacedKeys>(present.name).map(|stored| stored.spec.clone()).unwrap_or_default();
    let base = present.base();
    let contents = view.good_revisions(present.name).into_iter().map(|revision| &revision.content);
    // A deploy under way may still fail, and has then replaced nothing.
    let by_hand = present.is_edited().then_some(&*base);
    let mut newest = std::mem::take(&mut record.last);
    for (place, value) in contents.chain(by_hand).flat_map(|content| keys(view, content)).chain(set_unused(present)) {
        let new = digest(&place, value);
        record.add(newest.insert(place, new.clone()).filter(|old| *old != new));
    }
    let present_keys = BTreeSet::from_iter(newest.values());
    record.digests.retain(|digest| !present_keys.contains(digest));
    ReplacedKeys { last: newest, ..record }
}

/// Stores the replaced keys, so that they are known when the revisions or the stack are gone.
pub(super) fn remember(present: &Present<'_>) -> Option<Change> {
    let mut record = replaced(present);
    if present.good.is_some() {
        record.last.clear();
    }
    storing(present, record)
}

/// Also stores the present keys of a stack that is being deleted, because its next deploy may replace them.
pub(super) fn remember_all(present: &Present<'_>) -> Option<Change> {
    storing(present, replaced(present))
}

fn storing(present: &Present<'_>, record: ReplacedKeys) -> Option<Change> {
    let (view, name) = (present.view, present.name);
    let has_project = view.get::<StackProject>(name).is_some();
    let owner = if has_project { ResourceKey::of::<StackProject>(name) } else { ResourceKey::of::<Stack>(name) };
    let is_needed = record != ReplacedKeys::default() || view.get::<ReplacedKeys>(name).is_some();
    (is_needed && view.format() >= Format::FIFTH)
        .then(|| view.put(Resource::new(name, record).owned_by(Some(Owner::Resource(owner)))))
}

/// Returns the version in use of a secret, if the project only has a value that a person has replaced since.
pub(super) fn secret_that_stays(
    uploads: &mut Uploads<'_>,
    deployment: &Deployment,
    requested: &StackRequest,
    name: &str,
) -> Option<BlobId> {
    let present = uploads.present;
    let is_own = |labels: &Labels| labels.get(STACK_LABEL).is_some_and(|stack| stack == present.name);
    let in_use = *present.view.secret_versions(name).first().filter(|secret| is_own(&secret.labels))?;
    let is_old = || uploads.replaced_keys.get_or_init(|| replaced(present)).has(name, &requested.secrets[name].data.0);
    if in_use.data == requested.secrets[name].data || is_chosen(deployment, requested, name) || !is_old() {
        return None;
    }
    uploads.remarks.push(format!(
        "The secret {name} keeps its value, because the project's was replaced. `--give-up {name}` returns to that."
    ));
    Some(BlobId::Secret(in_use.id.clone()))
}

/// Whether a person has chosen the value that a secret has in this request.
fn is_chosen(deployment: &Deployment, requested: &StackRequest, name: &str) -> bool {
    let data = &requested.secrets[name].data.0;
    let mut uses = requested.services.values().flat_map(|service| &service.secrets);
    // A stored variable has only one value, which a person has set.
    uses.any(|(used, file)| used == name && name_at(&file.name).is_some())
        || requested.source.variables.values().any(|variable| variable.value.as_bytes() == data)
        || requested.edited_secrets.contains(name)
        || deployment.consent.leave_data.iter().any(|given_up| given_up == name)
}

/// Refuses a deploy that would ignore a new key, bring an old key back, or leave a new password empty. Returns the
/// names of `--give-up` that it has used.
pub(super) fn check_deploy(present: &Present<'_>, deployment: &Deployment, content: &Content) -> Result<Vec<String>> {
    let (requested, stack) = (&deployment.requested, present.name);
    let replaced = replaced(present);
    let mut revived = revived_variables(present, &replaced, requested, content);
    if let Some(before) = &deployment.with_old_variables {
        let Some((name, origin)) = revived.iter().find(|(name, _)| before.source.variables.contains_key(*name)) else {
            return Ok(Vec::new());
        };
        return Err(Denied::BadRequest(format!(
            "nothing was changed, because {name} would get its old value from {origin}, which was replaced.\nWrite the \
             present value there, or remove the line, and deploy first. `skep env set -p {stack} {name}=` empties it"
        )));
    }
    let is_given_up = |name: &String| deployment.consent.leave_data.contains(name);
    let empty = Vec::from_iter(requested.empty_passwords.iter().filter(|name| !is_given_up(name)).cloned());
    // Makers' files have optional passwords, and a first deploy is watched.
    if !empty.is_empty() && (deployment.is_followed || present.good.is_some()) {
        return Err(Denied::BadRequest(format!(
            "nothing was deployed, because a password would be empty: these variables are not set: {}.\nSet each with \
             `skep env set -p {stack} --secret NAME`, or write ${{NAME:-}} if it may be empty",
            empty.join(", ")
        )));
    }
    // A secret that is in use has stayed. One that was removed with its stack has nothing to stay at.
    let is_revived = |name: &&String| {
        present.view.secret_versions(name).is_empty()
            && replaced.has(name, &requested.secrets[*name].data.0)
            && !is_chosen(deployment, requested, name)
    };
    revived.extend(requested.secrets.keys().filter(is_revived).map(|name| (name.clone(), "the project".to_owned())));
    let describe = |variables: &BTreeMap<String, String>| {
        let open = Vec::from_iter(variables.iter().filter(|(name, _)| !is_given_up(name)));
        let names = Vec::from_iter(open.iter().map(|(name, origin)| format!("{name} (from {origin})"))).join(", ");
        let flags = String::from_iter(open.iter().map(|(name, _)| format!(" --give-up {name}")));
        open.first().map(|(first, _)| (names, (*first).clone(), flags))
    };
    if let Some((names, first, flags)) = describe(&requested.overridden_edits) {
        return Err(Denied::BadRequest(format!(
            "nothing was deployed, because the stack's stored variables override these changed values: {names}.\nTo \
             use a new value: skep env set -p {stack} {first}\nTo keep the stored values, add:{flags}"
        )));
    }
    if let Some((names, _, flags)) = describe(&revived) {
        return Err(Denied::BadRequest(format!(
            "nothing was deployed, because these keys have old values that were replaced since: {names}.\nGet the \
             present values from whoever changed them.\nTo return to the old values, add:{flags}"
        )));
    }
    let others = requested.overridden_edits.keys().chain(requested.secrets.keys()).chain(&requested.empty_passwords);
    Ok(revived.into_keys().chain(others.cloned()).filter(is_given_up).collect())
}

/// Returns the variables of the project that would give a service a replaced password, each with its place.
fn revived_variables(
    present: &Present<'_>,
    replaced: &ReplacedKeys,
    requested: &StackRequest,
    content: &Content,
) -> BTreeMap<String, String> {
    let revived = revived_passwords(present, replaced, content);
    let has_one = |name: &str, value: &SecretBytes| {
        let value = String::from_utf8_lossy(&value.0);
        revived.values().any(|password| *password == value || key_in(name, &value) == Some(password))
    };
    let old = requested.unedited_variables.iter().filter(|(name, variable)| has_one(name, &variable.value));
    old.map(|(name, variable)| (name.clone(), variable.origin.clone())).collect()
}

/// Returns the replaced passwords of a content by place, except those that a person has already brought back.
fn revived_passwords<'a>(
    present: &Present<'_>,
    replaced: &ReplacedKeys,
    content: &'a Content,
) -> BTreeMap<String, &'a str> {
    let base = present.base();
    let (running, mut revived) = (passwords(&base), passwords(content));
    revived.retain(|place, password| running.get(place) != Some(password) && replaced.has(place, password.as_bytes()));
    revived
}

/// Gives the services of a rollback the present secrets, and the passwords that the same services have now. Returns
/// the names of the keys that stay, and those of `asked` that return to their old values.
///
/// # Errors
///
/// A service would get a replaced password that has no successor, as in a service that was removed since.
pub(super) fn keep_in_rollback(
    present: &Present<'_>,
    variables: &RollbackKeys,
    asked: &[String],
    target: &Content,
    content: &mut Content,
) -> Result<(BTreeSet<String>, Vec<String>)> {
    let (view, base) = (present.view, present.base());
    let (mut kept, mut given_up) = (BTreeSet::new(), Vec::new());
    let mut stays = |name: &str, value: &[u8]| {
        let is_old_value = |(name, old): &(String, String)| {
            old.as_bytes() == value || key_in(name, old).is_some_and(|it| it.as_bytes() == value)
        };
        let is_asked = asked.iter().any(|asked| asked == name);
        let stays = !is_asked && !variables.given_up.iter().any(is_old_value);
        given_up.extend(is_asked.then(|| name.to_owned()));
        kept.extend(stays.then(|| name.to_owned()));
        stays
    };
    for (service, entry) in content.services.iter_mut().filter(|(_, entry)| !is_one_off(&entry.spec)) {
        for (member, container) in entry.spec.task.containers_mut() {
            let now = base.services.get(service).and_then(|entry| entry.spec.task.container_named(member));
            // A line that the present variables have changed is newer than the one that runs.
            let old = target.services.get(service).and_then(|entry| entry.spec.task.container_named(member));
            for line in container.env.iter_mut().filter(|line| old.is_some_and(|old| old.env.contains(line))) {
                let Some((name, password)) = key_in_line(line) else { continue };
                // A URL that differs in more than its password leads to another server.
                let is_successor =
                    |other: &&String| *other != line && with_password(other, password).as_ref() == Some(line);
                if let Some(newer) = now.into_iter().flat_map(|now| &now.env).find(is_successor)
                    && stays(name, password.as_bytes())
                {
                    line.clone_from(newer);
                }
            }
            // A secret variable follows the stack's variables.
            for used in container.secrets.iter_mut().filter(|used| name_at(&used.file.name).is_none()) {
                let old = view.secret(&used.secret_id).map_or(&[][..], |secret| &secret.data.0);
                if let Some(newer) = successor(view, now, used).filter(|newer| newer.secret_id != used.secret_id)
                    && stays(&newer.secret_name, old)
                {
                    *used = newer;
                }
            }
        }
    }
    for (place, password) in revived_passwords(present, &replaced(present), content) {
        let (service, name) = place.split_once('/').unwrap_or_default();
        let is_stored = |variable: &StackVariable| variable.value.contains(password);
        let is_set_by_person = variables.source.iter().any(|source| source.variables.values().any(is_stored));
        if !is_set_by_person && stays(name, password.as_bytes()) {
            return Err(Denied::BadRequest(format!(
                "nothing was rolled back, because {service} would get an old value of {name}, which was replaced \
                 since.\nDeploy the old files with the present value. To return to the old value, add: --give-up {name}"
            )));
        }
    }
    Ok((kept, given_up))
}

/// Returns the secret that the container has at the same path now, or else the version in use of the same name.
fn successor(view: &View, now: Option<&ContainerSpec>, used: &SecretReference) -> Option<SecretReference> {
    let at_same_path = now.into_iter().flat_map(|now| &now.secrets).find(|other| other.file.name == used.file.name);
    let secret_name = at_same_path.unwrap_or(used).secret_name.clone();
    let in_use = view.secret_versions(&secret_name).first().map(|secret| &secret.id);
    let secret_id = in_use.or(at_same_path.map(|other| &other.secret_id))?.clone();
    Some(SecretReference { secret_id, secret_name, file: used.file.clone() })
}

/// Gives a job the keys that have replaced those of its last run. No change of a key writes to a job, because that
/// would run it.
pub(super) fn renew_job(present: &Present<'_>, job: &mut ServiceSpec) {
    let (view, base) = (present.view, present.base());
    let running = passwords(&base);
    let good = view.good_revisions(present.name);
    let earlier = good.iter().flat_map(|revision| passwords(&revision.content));
    let mut successors = BTreeMap::from_iter(earlier.filter_map(|(place, old)| Some((old, *running.get(&place)?))));
    successors.retain(|old, _| !running.values().any(|password| password == old));
    let lasting = base.services.values().map(|entry| &entry.spec).filter(|spec| !is_one_off(spec));
    let secrets = Vec::from_iter(lasting.flat_map(|spec| spec.task.containers()).flat_map(|it| &it.secrets));

    for (_, container) in job.task.containers_mut() {
        for line in &mut container.env {
            let newer = key_in_line(line).and_then(|(_, old)| with_password(line, successors.get(old)?));
            newer.into_iter().for_each(|newer| *line = newer);
        }
        for used in &mut container.secrets {
            // Each service has its own secret for a secret variable.
            let old = view.secret(&used.secret_id).map(|secret| &secret.data);
            let has_had_it = |other: &&&SecretReference| {
                let mut versions = view.secret_versions(&other.secret_name).into_iter();
                other.file.name == used.file.name && versions.any(|version| Some(&version.data) == old)
            };
            let newer = match name_at(&used.file.name) {
                Some(_) => secrets.iter().find(has_had_it).map(|other| (*other).clone()),
                None => successor(view, None, used),
            };
            let is_other = |newer: &SecretReference| view.secret(&newer.secret_id).map(|secret| &secret.data) != old;
            newer.filter(is_other).into_iter().for_each(|newer| *used = newer);
        }
    }
}

/// Returns the names of the keys in which two contents differ, or `None` if they differ in more than keys.
pub(super) fn only_difference(old: &Content, new: &Content) -> Option<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    let lasting = |content: &Content| {
        let specs = content.services.values().map(|entry| &entry.spec);
        Vec::from_iter(specs.filter(|spec| !is_one_off(spec)).cloned())
    };
    let (old, mut new) = (lasting(old), lasting(new));
    for (old, new) in old.iter().zip(&mut new) {
        new.task.force_update = old.task.force_update;
        for (member, container) in new.task.containers_mut() {
            let old = old.task.container_named(member)?;
            container.pull_auth.clone_from(&old.pull_auth);
            for (old, line) in old.env.iter().zip(&mut container.env).filter(|(old, line)| old != line) {
                let (name, password) = key_in_line(old)?;
                *line = with_password(line, password)?;
                names.insert(name.to_owned());
            }
            for (old, used) in old.secrets.iter().zip(&mut container.secrets).filter(|(old, used)| old != used) {
                used.secret_id.clone_from(&old.secret_id);
                names.insert(name_at(&used.file.name).unwrap_or(&used.secret_name).to_owned());
            }
        }
        // These follow from the caller and the flags of a deploy.
        (new.update, new.rollback) = (old.update, old.rollback);
        new.rollback_chosen_by.clone_from(&old.rollback_chosen_by);
    }
    (old == new).then_some(names)
}
