//! Rolls a stack back by making a new revision with the content of an earlier revision.
//!
//! The rollback is checked like a deploy, because the old content may have a privilege that an admin has since taken
//! away.

use std::collections::BTreeMap;

use skep_model::containers::reference::Reference;
use skep_model::deploys::automation::cron::is_one_off;
use skep_model::deploys::stack::{DataStep, Origin, Revision, Stack};
use skep_model::services::service::ServiceSpec;
use skep_store::View;

use super::images::credentials_for;
use super::present::Present;
use super::reruns::{self, Jobs};
use super::revisions::{self, Draft};
use super::uploads::{Uploads, look_for_local_networks};
use super::{clashes, data, specs, steps, with_data};
use crate::admitted::Admitted;
use crate::denied::{Denied, Result};
use crate::intent::StackRollback;
use crate::kinds::storage::data_rules::keep_policy_labels;
use crate::request::Request;

/// Returns the revision that a rollback without a number returns to: the last good one or, if the stack is exactly
/// that, the last good one that differs from it. A deploy that only starts a stopped stack makes an equal one.
pub fn rollback_target(view: &View, stack: &str) -> Option<u64> {
    let stored = view.get::<Stack>(stack)?;
    let good = view.good_revisions(stack).into_iter().map(|revision| revision.number);
    let is_changed = stored.spec.is_edited
        && !view.revision(stack, stored.spec.wanted).is_some_and(|wanted| is_only_restarted(view, wanted));
    let mut earlier = good.rev().filter(|number| is_changed || *number != stored.spec.wanted);
    let content = |number: u64| view.revision(stack, number).map(|revision| &revision.content);
    let has_failed = stored.status.ended.get(&stored.spec.wanted).is_some_and(|it| it.outcome.failure().is_some());
    let differs = |number: &u64| is_changed || has_failed || content(*number) != content(stored.spec.wanted);
    earlier.clone().find(differs).or_else(|| earlier.next())
}

/// Whether the stack is as in this revision, except for restarts. People try one before they roll a release back.
fn is_only_restarted(view: &View, revision: &Revision) -> bool {
    let wanted = &revision.content.services;
    let live = || view.services_of(&revision.stack).map(|service| &service.spec);
    let is_same = |spec: &ServiceSpec| {
        wanted.get(&spec.name).is_some_and(|entry| {
            let mut spec = spec.clone();
            spec.task.force_update = entry.spec.task.force_update;
            spec == entry.spec
        })
    };
    live().count() == wanted.len() && live().all(is_same) && live().any(|spec| *spec != wanted[&spec.name].spec)
}

pub(crate) fn roll_back(request: &Request<'_>, requested: &StackRollback) -> Result<Admitted> {
    let present = Present::open(request, &requested.stack, &requested.basis)?;
    let target = find_target(&present, requested.to)?;
    look_for_local_networks(request, &mut target.content.networks.values().map(|network| &network.name))?;
    let mut content = target.content.clone();
    reruns::keep_jobs(&present, &mut content);
    if requested.consent.with_data {
        with_data::drop_migrations(&target.content, &mut content);
    }
    let mut effects = data::keep_files_in_rollback(request, &present, &mut content)?;

    // A network that a later revision dropped is made again, with a new id.
    let mut uploads = Uploads::new(request, &present);
    let mut new_ids = BTreeMap::new();
    for (old_id, spec) in std::mem::take(&mut content.networks) {
        let uploaded = uploads.network(&spec, &spec.driver_options);
        let (id, spec) = uploaded.map_err(|denied| denied.about("network", &spec.name))?;
        new_ids.insert(old_id.to_string(), id.to_string());
        content.networks.insert(id, spec);
    }
    let after = uploads.view_after()?;
    let on_uploaded = Request { view: &after, ..*request };

    let base = present.base();
    for (name, entry) in content.services.iter_mut().filter(|(_, entry)| !is_one_off(&entry.spec)) {
        let spec = &mut entry.spec;
        for attachment in spec.task.networks.iter_mut().chain(&mut spec.networks) {
            if let Some(id) = new_ids.get(&attachment.target) {
                attachment.target.clone_from(id);
            }
        }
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
        starts: revisions::stopped_among(&present, |name| content.services.contains_key(name), &mut warnings),
        data_step,
        origin: Origin::Rollback { to: target.number },
        author: &requested.author,
        content,
        source: &target.source,
        takes_back_writers: requested.takes_back_writers,
    };
    steps.push(revisions::propose(request, &present, &base, draft)?);
    Ok(steps::first_batch(request, steps).warning(warnings).with_data(effects))
}

fn find_target<'a>(present: &Present<'a>, to: Option<u64>) -> Result<&'a Revision> {
    let name = present.name;
    if present.stored.is_none() && present.live.is_empty() {
        return Err(Denied::no_stack(name));
    }
    let Some(number) = to.or_else(|| rollback_target(present.view, name)) else {
        return Err(Denied::BadRequest(format!(
            "the stack {name} has no earlier good revision to return to. Only `skep deploy` makes revisions; `docker \
             service rollback` and `skep backup restore` need none"
        )));
    };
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
