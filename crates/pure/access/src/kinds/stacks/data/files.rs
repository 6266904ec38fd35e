//! Checks the files of a Compose project that a deploy would copy into a volume.
//!
//! The deploy copies the files that the user has edited. But it must not replace or remove files that tasks have
//! written, or mix the project's files with them.

use std::collections::BTreeSet;

use skep_model::containers::shipped::{FileRules, Shipped, is_in, is_in_any};
use skep_model::data::seed::SurveyQuery;
use skep_model::deploys::stack::Content;
use skep_model::deploys::stack::plan::{DataPlan, PlannedImport};
use skep_model::deploys::stack::tree::{Tree, TreeRequest};
use skep_model::path::clean;
use skep_model::services::task::{ContainerSpec, Mount};
use skep_store::Format;

use super::verdict::{Judge, Verdict};
use crate::denied::{Denied, Result};
use crate::intent::{Consent, Deployment};
use crate::kinds::recovery::transfers::is_provisional;
use crate::kinds::stacks::present::Present;
use crate::kinds::storage::data_rules::{is_same_part, subpath};
use crate::kinds::storage::volume_facts::{describe, epoch, exists, home, is_forgotten, list, survey};
use crate::request::Request;

/// Limit of the files that one consent replaces. The specs of the tasks list them.
const MAX_REPLACED: usize = 1_000;

/// Completes the rules of the shipped files in `content`, or refuses the deploy.
pub(in crate::kinds::stacks) fn check_files(
    request: &Request<'_>,
    present: &Present<'_>,
    deployment: &Deployment,
    content: &mut Content,
) -> Result<DataPlan> {
    let mut plan = DataPlan::default();
    let mut changed = BTreeSet::new();
    for (container, live) in containers(present, content) {
        changed.extend(keep_unchanged(request, &deployment.requested.trees, container, live));
    }
    let mut refusals = Vec::new();
    for requested in &deployment.requested.trees {
        let volume = &requested.tree.volume;
        plan_import(request, present.name, requested, &mut plan)?;
        refusals.extend(super::left_by_compose::refusal(request.view, present.name, requested, &deployment.consent));
        refusals.extend(check_added_data(request, present, content, requested, &deployment.consent)?);
        let has_consent = !deployment.consent.replace_files.is_empty();
        if !(changed.contains(volume) || has_consent) {
            continue;
        }
        let rules = compare(request, requested, &deployment.consent, &mut plan, &mut refusals)?;
        for (container, _) in containers(present, content) {
            for files in &mut container.shipped {
                let Some(mount) = mount_at(&container.mounts, &files.target) else { continue };
                if mount.source == *volume && files.is_seed {
                    set_rules(files, subpath(mount), requested, &rules);
                }
            }
        }
    }
    if !refusals.is_empty() {
        return Err(Denied::BadRequest(refusals.join("\n\n")));
    }
    let Consent { replace_files, leave_data, .. } = &deployment.consent;
    // `--give-up` sends a path as both.
    if plan.copies.is_empty() && replace_files.iter().any(|path| !leave_data.contains(path)) {
        let other_way = "Only `skep volume import` replaces data";
        plan.changes.push(format!("--replace-files has no effect: no shipped file there needs it. {other_way}."));
    }
    Ok(plan)
}

/// Makes the seeds of an older revision leave alone what has become data since.
pub(in crate::kinds::stacks) fn keep_files_in_rollback(
    request: &Request<'_>,
    present: &Present<'_>,
    content: &mut Content,
) -> Result<DataPlan> {
    let mut changed = BTreeSet::new();
    for (container, live) in containers(present, content) {
        for mut files in std::mem::take(&mut container.shipped) {
            let now = live.and_then(|live| counterpart(container, live, &files.target)).filter(|_| files.is_seed);
            let kept_now = match now {
                Some((_, Some(seed))) => seed.rules.iter().flat_map(|rules| rules.kept.clone()).collect(),
                // A volume that has no seed any more has only data.
                Some((mount, None)) => vec![subpath(mount).to_owned()],
                None => Vec::new(),
            };
            if !kept_now.is_empty() && request.view.format() >= Format::THIRD {
                files.rules.get_or_insert_default().kept.extend(kept_now);
            }
            files.rules.iter_mut().for_each(|rules| rules.replaced.clear());
            container.shipped.push(files);
        }
        changed.extend(keep_unchanged(request, &[], container, live));
    }
    let mut plan = DataPlan::default();
    for volume in changed {
        let Some(survey) = survey(request, &volume, SurveyQuery::default(), false)? else { continue };
        let written = list(survey.written().filter(|path| survey.record.contains_key(*path)).map(str::to_owned));
        if !written.is_empty() {
            let volume = describe(request.view, &volume);
            plan.changes.push(format!("These files in {volume} stay as tasks have written them: {written}."));
        }
    }
    Ok(plan)
}

/// Returns each container of the new content with the one that runs in its place.
fn containers<'a>(
    present: &'a Present<'a>,
    content: &'a mut Content,
) -> impl Iterator<Item = (&'a mut ContainerSpec, Option<&'a ContainerSpec>)> {
    content.services.iter_mut().flat_map(move |(service, entry)| {
        let live = present.live_spec(service);
        let containers = entry.spec.task.containers_mut();
        containers.map(move |(name, container)| (container, live.and_then(|live| live.task.container_named(name))))
    })
}

fn mount_at<'a>(mounts: &'a [Mount], target: &str) -> Option<&'a Mount> {
    mounts.iter().find(|mount| clean(&mount.target) == clean(target))
}

/// Returns the live container's mount and seed at a target, if it has the same part of the same volume there.
fn counterpart<'a>(
    container: &ContainerSpec,
    live: &'a ContainerSpec,
    target: &str,
) -> Option<(&'a Mount, Option<&'a Shipped>)> {
    let (new, old) = (mount_at(&container.mounts, target)?, mount_at(&live.mounts, target)?);
    let is_same = new.source == old.source && is_same_part(subpath(new), subpath(old));
    is_same.then(|| (old, live.shipped.iter().find(|files| files.target == target)))
}

/// Takes over the live container's shipped files where the new ones would have no other effect, so that a local run or
/// another clone replaces no task. Returns the volumes whose files may change.
fn keep_unchanged(
    request: &Request<'_>,
    trees: &[TreeRequest],
    container: &mut ContainerSpec,
    live: Option<&ContainerSpec>,
) -> Vec<String> {
    let mut changed = Vec::new();
    for mut files in std::mem::take(&mut container.shipped) {
        let mount = mount_at(&container.mounts, &files.target).filter(|_| files.is_seed);
        let part = mount.map_or("", subpath);
        // Owners alone are no reason to refuse a deploy during an upgrade.
        if request.view.format() < Format::THIRD && part.is_empty() {
            files.rules.take_if(|rules| rules.kept.is_empty());
        }
        let rules = files.rules.clone().unwrap_or_default();
        let Some(mount) = mount else {
            // A fresh clone has no owners.
            let is_same = |old: &&Shipped| old.target == files.target && old.archive == files.archive && !old.is_seed;
            let old = live.and_then(|live| live.shipped.iter().find(is_same));
            container.shipped.push(old.filter(|_| rules.owners.is_empty()).cloned().unwrap_or(files));
            continue;
        };
        let keeps = |old: &Shipped, path: &str| old.rules.as_ref().is_some_and(|old| is_in_any(path, &old.kept));
        let is_all_data = is_in_any(part, &rules.kept);
        let has_home = home(request.view, &mount.source).is_some();
        let tree = trees.iter().find(|requested| requested.tree.volume == mount.source);
        let is_missing = is_all_data && tree.is_some_and(|requested| !has_part(requested, part));
        let shipped = match live.and_then(|live| counterpart(container, live, &files.target)) {
            Some((_, old)) if is_missing => old.cloned(),
            None if is_missing && part.is_empty() => None,
            Some((old, None)) if is_all_data && has_home && subpath(old) == part => None,
            Some((_, Some(old))) if is_all_data && has_home && keeps(old, part) => Some(old.clone()),
            Some((_, Some(old))) if old.archive == files.archive && rules.kept.iter().all(|path| keeps(old, path)) => {
                Some(old.clone())
            }
            Some(_) | None => {
                if !is_all_data {
                    changed.push(mount.source.clone());
                }
                Some(files)
            }
        };
        container.shipped.extend(shipped);
    }
    changed
}

/// False if the client lacks the mounted path, or its archive is that of an earlier revision.
fn has_part(requested: &TreeRequest, part: &str) -> bool {
    requested.seed.parts.iter().any(|sent| is_same_part(sent, part))
}

fn shown(tree: &Tree, paths: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    list(paths.into_iter().map(|path| tree.shown(path.as_ref())))
}

/// Data comes in once: when the swarm has no volume for its tree.
fn plan_import(request: &Request<'_>, stack: &str, requested: &TreeRequest, plan: &mut DataPlan) -> Result<()> {
    let TreeRequest { tree, importable, .. } = requested;
    let volume = &tree.volume;
    // Only the plan leads to an import, and the deploy itself finds the volume still unused.
    let is_repeated = request.facts.is_plan && !importable.is_empty() && is_provisional(request.view, volume);
    if (exists(request.view, volume) && !is_repeated) || is_forgotten(request.view, volume) {
        if !tree.data.is_empty() {
            let (data, volume) = (shown(tree, &tree.data), describe(request.view, volume));
            plan.notes.push(format!("The data in {data} is not sent: tasks use what is in {volume}."));
        }
        return Ok(());
    }
    if importable.is_empty() {
        return Ok(());
    }
    let data = shown(tree, importable);
    if request.view.as_preview(stack).is_some() {
        plan.notes.push(format!("The data in {data} is not sent to a preview."));
        return Ok(());
    }
    if !request.facts.is_plan {
        return Err(Denied::BadRequest(format!(
            "the data in {data} is not in the volume {volume} yet: `skep deploy` imports it for its services, and \
             `skep volume import {volume}` for a run"
        )));
    }
    plan.changes.push(if is_repeated {
        format!("The data in {data} is imported again into the volume {volume}, which no service has used yet.")
    } else {
        format!("The data in {data} is imported into the new volume {volume}, this once only.")
    });
    let parts = if tree.is_file { vec![String::new()] } else { importable.iter().cloned().collect() };
    plan.imports.push(PlannedImport { volume: volume.clone(), root: tree.path.clone(), parts, node: String::new() });
    Ok(())
}

/// Returns the refusal if a new mount shows data of the project that its volume, which is older, does not have.
fn check_added_data(
    request: &Request<'_>,
    present: &Present<'_>,
    content: &Content,
    requested: &TreeRequest,
    consent: &Consent,
) -> Result<Option<String>> {
    let TreeRequest { tree, importable, .. } = requested;
    let volume = &tree.volume;
    if present.live.is_empty() || is_provisional(request.view, volume) {
        return Ok(None);
    }
    let live = present.live.values().flat_map(|service| service.spec.task.mounts());
    let known = BTreeSet::from_iter(live.filter(|mount| mount.source == *volume).map(subpath));
    let mounts = content.services.values().flat_map(|entry| entry.spec.task.mounts());
    let mut added = BTreeSet::from_iter(mounts.filter(|mount| mount.source == *volume).map(subpath));
    added.retain(|part| {
        let has_data = importable.iter().any(|data| is_in(data, part) || is_in(part, data));
        has_data && !part.is_empty() && !known.contains(part) && !consent.leave_data.contains(&tree.shown(part))
    });
    for part in added {
        let query = SurveyQuery::of_paths([part.to_owned()]);
        let Some(survey) = survey(request, volume, query, true)? else { continue };
        if !survey.found.iter().any(|(path, found)| is_in(path, part) && (path != part || !found.is_folder())) {
            let (data, place) = (tree.shown(part), describe(request.view, volume));
            return Ok(Some(format!(
                "nothing was deployed, because {data} would start empty: it is a part of {place}, which was filled \
                 earlier.\nTo bring it, stop that volume's writers and run: skep volume export {volume} FOLDER; cp -aT \
                 {data} FOLDER/{part}; skep volume import {volume} FOLDER --give-up {volume}\nTo start empty, add: --give-up \
                 {data}"
            )));
        }
    }
    Ok(None)
}

/// Returns the rules that the comparison with the volume adds to those of the tree.
fn compare(
    request: &Request<'_>,
    requested: &TreeRequest,
    consent: &Consent,
    plan: &mut DataPlan,
    refusals: &mut Vec<String>,
) -> Result<FileRules> {
    let TreeRequest { tree, seed, .. } = requested;
    let mut rules = FileRules { consent_epoch: epoch(request.view, &tree.volume), ..FileRules::default() };
    // It has only what this deploy has imported.
    if is_provisional(request.view, &tree.volume) {
        return Ok(rules);
    }
    let Some(survey) = survey(request, &tree.volume, seed.query(), true)? else { return Ok(rules) };
    let plain = |path: &str| Vec::from_iter(path.split('/').filter(|name| !matches!(*name, "" | "."))).join("/");
    let consented = BTreeSet::from_iter(consent.replace_files.iter().map(|path| plain(path)));
    let judge = Judge::new(requested, survey);
    let (mut conflicts, mut unclear, mut replaced) = (Vec::new(), Vec::new(), Vec::new());
    for difference in seed.differences(survey) {
        let path = difference.path;
        let verdict = judge.verdict(&difference);
        let has_consent = is_in_any(&plain(&tree.shown(path)), &consented);
        // The node would take a declared database for data.
        let is_declared_database = requested.declared_files.contains(path) && seed.binaries.contains(path);
        let needs_consent = !matches!(verdict, Verdict::Arrives | Verdict::HasNoEffect);
        if (needs_consent && has_consent) || (verdict == Verdict::Arrives && is_declared_database) {
            rules.replaced.insert(path.to_owned(), difference.consent_key());
        }
        match verdict {
            Verdict::Arrives | Verdict::HasNoEffect => {}
            _ if has_consent => replaced.push(path),
            Verdict::Stays(ignored) => _ = rules.kept.insert(ignored.to_owned()),
            Verdict::Conflict => conflicts.push(path),
            Verdict::Unclear => unclear.push(path),
        }
    }
    let volume = describe(request.view, &tree.volume);
    if rules.replaced.len() > MAX_REPLACED {
        let advice = format!("replace all its files with `skep volume import {0} FOLDER --give-up {0}`", tree.volume);
        refusals.push(format!("a deploy may replace {MAX_REPLACED} files in {volume}: {advice}"));
    }
    if !conflicts.is_empty() || !unclear.is_empty() {
        refusals.push(refusal(tree, &volume, &conflicts, &unclear));
    }
    if !rules.kept.is_empty() {
        let kept = shown(tree, &rules.kept);
        plan.notes.push(format!("{kept} is missing here and ignored by git, so it stays in {volume}."));
    }
    if !replaced.is_empty() {
        let undo = format!("`skep volume undo {}` brings the volume back as it is now", tree.volume);
        plan.changes.push(format!("In {volume}, the local state replaces {}. {undo}.", shown(tree, replaced)));
        plan.copies.push(tree.volume.clone());
    }
    Ok(rules)
}

/// The first line has all the facts, because the status of a followed branch shows no more.
fn refusal(tree: &Tree, volume: &str, conflicts: &[&str], unclear: &[&str]) -> String {
    let all = [conflicts, unclear].concat();
    let mut above_first = skep_model::containers::shipped::ancestors(all.first().copied().unwrap_or_default());
    let common = above_first.find(|folder| all.iter().all(|path| is_in(path, folder))).unwrap_or_default();
    let (root, common) = (tree.shown(""), tree.shown(common));
    let mut text = format!("nothing was deployed, because {root} differs from {volume} in files that may be data.");
    if !conflicts.is_empty() {
        text += &format!(" Changed both here and by a task: {}.", shown(tree, conflicts));
    }
    if !unclear.is_empty() {
        text += &format!(" New, changed or missing here: {}.", shown(tree, unclear));
    }
    text += "\nTo settle it for good, name them or their folder at the top level of the Compose file:";
    text += &format!("\n  x-skep: {{data: [{common}]}}    if tasks own them: the swarm's stay, and yours are not sent");
    if !unclear.is_empty() {
        text += &format!("\n  x-skep: {{files: [{common}]}}   if you own them: each deploy brings your changes");
    }
    text + &format!("\nTo put yours in their place this once: skep deploy --give-up {common}")
}

/// Gives a seed of `part` the rules that concern that part. Those of an earlier comparison end.
fn set_rules(files: &mut Shipped, part: &str, requested: &TreeRequest, compared: &FileRules) {
    if !has_part(requested, part) {
        return;
    }
    let overlaps = |path: &String| is_in(path, part) || is_in(part, path);
    let mut rules = files.rules.clone().unwrap_or_default();
    rules.kept = requested.tree.data.iter().chain(&compared.kept).filter(|path| overlaps(path)).cloned().collect();
    if compared.replaced.keys().any(overlaps) {
        rules.replaced = compared.replaced.clone().into_iter().filter(|(path, _)| overlaps(path)).collect();
        rules.consent_epoch = compared.consent_epoch;
    }
    if files.rules.is_some() || rules != FileRules::default() {
        files.rules = Some(rules);
    }
}
