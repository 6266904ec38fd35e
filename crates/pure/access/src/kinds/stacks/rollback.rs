//! Rolls a stack back by making a new revision with the content of an earlier revision, and with the present keys and
//! stored variables (ADR 0051).
//!
//! The rollback is checked like a deploy, because the old content may have a privilege that an admin has since taken
//! away.

use std::collections::BTreeMap;

use skep_model::containers::reference::Reference;
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::{Content, DataStep, Origin, Revision, Source};
use skep_model::services::service::ServiceSpec;

use super::images::{Pins, credentials_for};
use super::present::Present;
use super::reruns::{self, Jobs};
use super::revisions::{self, Draft};
use super::rollback_target::default_rollback;
use super::uploads::{Uploads, look_for_local_networks};
use super::{assembly, clashes, data, keys, merge, private_ports, specs, steps, stopped, with_data};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::intent::{Deployment, StackRollback};
use crate::kinds::storage::data_rules::keep_policy_labels;
use crate::request::Request;

pub(crate) fn roll_back(request: &Request<'_>, requested: &StackRollback) -> Result<Admitted> {
    let present = Present::open(request, &requested.stack, &requested.basis)?;
    let target = find_target(&present, requested.to)?;
    look_for_local_networks(request, &mut target.content.networks.values().map(|network| &network.name))?;
    let mut content = target.content.clone();
    reruns::keep_jobs(&present, &mut content);
    if requested.consent.with_data {
        with_data::drop_migrations(&target.content, &mut content);
    }
    // A network that a later revision dropped is made again, with a new id.
    let mut uploads = Uploads::new(request, &present);
    let mut renewed = BTreeMap::new();
    for (old_id, spec) in &content.networks {
        let uploaded = uploads.network(spec, &spec.driver_options);
        renewed.insert(old_id.clone(), uploaded.map_err(|denied| denied.about("network", &spec.name))?);
    }
    content.replace_networks(renewed);
    if let Some(reloaded) = &requested.keys.reloaded {
        put_variables_in(request, &present, reloaded, target, &mut uploads, &mut content)?;
    }
    let asked = &requested.consent.leave_data;
    let (mut kept, mut given_up) =
        keys::keep_in_rollback(&present, &requested.keys, asked, &target.content, &mut content)?;
    kept.extend(requested.keys.kept.iter().cloned());
    given_up.extend(requested.keys.given_up.iter().map(|(name, _)| name.clone()));

    let mut effects = data::keep_files_in_rollback(request, &present, &mut content)?;
    effects.remarks.extend(target.commit().map(|commit| format!("The files are from commit {}.", commit.describe())));
    if !kept.is_empty() {
        let names = Vec::from_iter(kept).join(", ");
        effects
            .remarks
            .push(format!("These stay as they are now: {names}. `--give-up NAME` returns one to its old value."));
    }
    if !given_up.is_empty() {
        let names = Vec::from_iter(std::collections::BTreeSet::from_iter(given_up.iter().cloned())).join(", ");
        effects.changes.push(format!("These return to their old values: {names}."));
    }
    effects.remarks.extend(private_ports::close(&present, &mut content));
    private_ports::leave_out_purposes(&present, &mut content);
    let after = uploads.view_after()?;
    let on_uploaded = Request { view: &after, ..*request };

    let base = present.base();
    for (name, entry) in content.services.iter_mut().filter(|(_, entry)| !is_one_off(&entry.spec)) {
        let spec = &mut entry.spec;
        take_newer_credentials(spec, present.live_spec(name));
        present.live_spec(name).into_iter().for_each(|live| keep_policy_labels(spec, live));
        let admitted = specs::admit(&on_uploaded, &present, base.services.get(name), entry);
        admitted.map_err(|denied| denied.about(&format!("revision {} of the service", target.number), name))?;
    }
    clashes::check(request, &present, &content)?;
    content
        .services
        .values()
        .try_for_each(|entry| crate::kinds::workloads::domains::check(request.view, &entry.spec))?;
    reruns::decide(&present, &mut content, Jobs::Keep);

    let Uploads { mut steps, mut warnings, .. } = uploads;
    warnings.extend(requested.keys.warnings.iter().cloned());
    let has_run = |name: &&String| present.live_spec(name) != target.content.services.get(*name).map(|old| &old.spec);
    for name in base
        .services
        .keys()
        .filter(|name| base.is_migration(name))
        .filter(has_run)
        .filter(|_| !requested.consent.with_data)
    {
        warnings.push(format!("a rollback runs no migration, so the changes that {name} has made to the data stay"));
    }
    for name in target.content.services.keys().filter(|name| !content.services.contains_key(*name)) {
        warnings
            .push(format!("a rollback runs no job, so it leaves out {name}; deploy a file with that job to run it"));
    }
    // A rollback must also work while the target is down, so it takes no backup.
    let mut data_step = revisions::backup_unless(request.view, true);
    if requested.consent.with_data {
        let (volumes, sentences) = with_data::restorations(request, target)?;
        data_step = DataStep::Restore(volumes);
        effects.changes.extend(sentences);
    } else {
        super::major_versions::check_rollback(request, &present, &content)?;
    }
    let draft = Draft {
        tries: None,
        starts: stopped::started_by_person(&present, |name| content.services.contains_key(name), &mut warnings),
        data_step,
        origin: Origin::Rollback { to: target.number },
        author: &requested.author,
        content,
        source: &Source {
            commit: target.commit(),
            ..requested.keys.source.as_deref().unwrap_or(&target.source).clone()
        },
        takes_back_writers: requested.takes_back_writers,
    };
    steps.push(revisions::propose(request, &present, &base, draft)?);
    let mut admitted = steps::first_batch(request, steps).warning(warnings).with_data(effects);
    admitted.reply.given_up = given_up;
    Ok(admitted)
}

/// Applies to the services what the present variables change in the old revision's files.
fn put_variables_in(
    request: &Request<'_>,
    present: &Present<'_>,
    reloaded: &Deployment,
    target: &Revision,
    uploads: &mut Uploads<'_>,
    content: &mut Content,
) -> Result<()> {
    // Both results have the same images, so no image has to be looked up.
    let assemble = |requested, uploads: &mut Uploads<'_>| {
        let pins = &mut Pins::new(reloaded, request.view, request.facts);
        assembly::content(request, reloaded, requested, &[&target.content], uploads, pins)
    };
    let Some(with_old_variables) = &reloaded.with_old_variables else { return Ok(()) };
    let old = assemble(with_old_variables, &mut Uploads::new(request, present))?;
    let new = assemble(&reloaded.requested, uploads)?;
    for (name, entry) in content.services.iter_mut().filter(|(_, entry)| !is_one_off(&entry.spec)) {
        if let Some((old, new)) = old.services.get(name).zip(new.services.get(name)) {
            *entry = merge::services(old, new, entry)?;
        }
    }
    content.networks.extend(new.networks);
    Ok(())
}

fn find_target<'a>(present: &Present<'a>, to: Option<u64>) -> Result<&'a Revision> {
    let name = present.name;
    if present.stored.is_none() && present.live.is_empty() {
        return Err(Denied::no_stack(name));
    }
    let number = to.map_or_else(|| default_rollback(present.view, name), Ok).map_err(Denied::BadRequest)?;
    present.view.revision(name, number).ok_or_else(|| {
        Denied::BadRequest(format!("the stack {name} has no revision {number}; `skep stack history {name}` lists them"))
    })
}

/// The old credentials may have expired. Newer ones were not given for the images that an old spec mounts.
fn take_newer_credentials(spec: &mut ServiceSpec, live: Option<&ServiceSpec>) {
    for (name, container) in spec.task.containers_mut() {
        let live = live.and_then(|live| live.task.container_named(name));
        let image = container.image.parse::<Reference>().ok().filter(|_| container.named_images().count() == 1);
        if let Some(credentials) = image.zip(live).and_then(|(image, live)| credentials_for(&image, live)) {
            container.pull_auth = Some(credentials);
        }
    }
}
