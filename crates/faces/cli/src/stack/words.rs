//! Formats a deploy's plan, its failures and a stack's details as text for the terminal.

use std::collections::BTreeMap;

use skep_model::deploys::stack::plan::{DataPlan, FieldChange, HIDDEN, PlannedAction, ServicePlan, StackPlan};
use skep_model::monitoring::overview::{DeployEnd, FailureReport, StackDetail, StackMember, Tone};

use crate::output::{Line, count};
use crate::time;

/// A longer list of names is replaced by its length.
const MAX_NAMES: usize = 8;

pub(super) fn plan(plan: &StackPlan) -> Vec<Line> {
    let title = format!("Plan for revision {} of {}:", plan.revision, plan.stack);
    let mut lines = vec![Line::new(Tone::Idle, &title, "")];
    lines.extend(data(&plan.data));
    lines.extend(services(&plan.services));
    lines.extend(plan.others.iter().map(|sentence| Line::text(&format!("  {sentence}"))));
    if plan.revision == 1 {
        lines.push(Line::text("  Unlike under Compose, files outside volumes are gone after a restart or a reboot."));
    }
    lines
}

pub(super) fn data(plan: &DataPlan) -> Vec<Line> {
    let changes = plan.changes.iter().map(|sentence| Line::new(Tone::Warning, "  ! data    ", sentence));
    let notes = plan.notes.iter().map(|sentence| Line::text(&format!("  = data    {sentence}")));
    let tried = plan.is_tried.then(|| Line::text("  The release is first tried on a sealed copy of the stack."));
    let remarks = plan.remarks.iter().map(|sentence| Line::text(&format!("  {sentence}")));
    remarks.chain(changes).chain(notes).chain(tried).collect()
}

pub(super) fn services(plans: &[ServicePlan]) -> Vec<Line> {
    let is_untouched =
        |plan: &&ServicePlan| plan.action == PlannedAction::Keep && plan.problems.is_empty() && plan.stops.is_empty();
    let (kept, changed): (Vec<_>, Vec<_>) = plans.iter().partition(is_untouched);
    let width = changed.iter().map(|plan| plan.name.len()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for plan in changed {
        let (tone, verb) = match plan.action {
            PlannedAction::Keep if !plan.stops.is_empty() => (Tone::Warning, "~ restart"),
            PlannedAction::Keep => (Tone::Idle, "= keep   "),
            PlannedAction::Create => (Tone::Good, "+ create "),
            PlannedAction::Update => (Tone::Warning, "~ update "),
            PlannedAction::Run => (Tone::Busy, "> run    "),
            PlannedAction::Replace => (Tone::Warning, "! replace"),
            PlannedAction::Remove => (Tone::Bad, "- remove "),
        };
        lines.push(Line::new(tone, &format!("  {verb} {:width$}", plan.name), &format!("   {}", effects(plan))));
        lines.extend(plan.changes.iter().map(|change| Line::text(&format!("      {}", field(change)))));
        let remark = |tone, head: &str, text: &str| Line::new(tone, &format!("      {head}: "), text);
        let is_stuck = plan.starts.is_empty() && !plan.problems.is_empty();
        let downtime = if is_stuck {
            "no task runs while the problem below lasts"
        } else {
            "no task runs from the end of the old one until the new one is up"
        };
        lines.extend(plan.has_downtime.then(|| remark(Tone::Warning, "downtime", downtime)));
        if !plan.overwritten.is_empty() {
            lines.push(remark(Tone::Warning, "overwrites edits", &plan.overwritten.join(", ")));
        }
        lines.extend(plan.problems.iter().map(|problem| remark(Tone::Bad, "problem", problem)));
    }
    if !kept.is_empty() {
        let names = Vec::from_iter(kept.iter().map(|plan| plan.name.clone()));
        lines.push(Line::text(&format!("  = keep    {}", few(&names, "service"))));
    }
    lines
}

fn few(names: &[String], noun: &str) -> String {
    if names.len() > MAX_NAMES { count(names.len(), noun) } else { names.join(", ") }
}

fn effects(plan: &ServicePlan) -> String {
    let mut parts = Vec::new();
    if !plan.starts.is_empty() {
        let mut tasks = BTreeMap::<&str, usize>::new();
        plan.starts.iter().for_each(|node| *tasks.entry(node).or_default() += 1);
        let nodes = Vec::from_iter(tasks.keys().map(|node| (*node).to_owned()));
        parts.push(format!("starts {} on {}", count(plan.starts.len(), "task"), few(&nodes, "node")));
    }
    parts.extend((!plan.stops.is_empty()).then(|| format!("stops {}", few(&plan.stops, "task"))));
    parts.extend((!plan.after.is_empty()).then(|| format!("after {}", few(&plan.after, "service"))));
    parts.join("; ")
}

fn field(FieldChange { field, old, new }: &FieldChange) -> String {
    match (old.as_str(), new.as_str()) {
        ("", "") | (HIDDEN, HIDDEN) => format!("{field}: changed"),
        ("", HIDDEN) => format!("{field}: added"),
        (HIDDEN, "") => format!("{field}: removed"),
        ("", new) => format!("{field}: {}", short_digests(new)),
        (old, "") => format!("{field}: removed, was {}", short_digests(old)),
        (old, new) => {
            // An image whose tag stays is named once.
            let digest = new.split_once('@').filter(|(name, _)| old.starts_with(&format!("{name}@")));
            let new = digest.filter(|_| field == "image").map_or(new, |(_, digest)| digest);
            format!("{field}: {} -> {}", short_digests(old), short_digests(new))
        }
    }
}

/// Cuts a digest at the end of a text to twelve digits, as docker shows ids.
pub(super) fn short_digests(text: &str) -> &str {
    match text.rsplit_once("sha256:") {
        Some((_, digits)) if digits.len() == 64 && digits.is_ascii() => &text[..text.len() - 52],
        _ => text,
    }
}

pub(crate) fn failure(report: &FailureReport) -> Vec<Line> {
    let mut lines = vec![Line::default(), Line::new(Tone::Bad, "Cause: ", &report.reason)];
    for finding in &report.findings {
        lines.extend(finding.says.lines().map(|line| Line::text(&format!("  {line}"))));
        lines.extend(finding.advice.lines().map(|line| Line::text(&format!("    {line}"))));
    }
    if report.task.is_empty() {
        return lines;
    }
    let title = match (report.lines.is_empty(), report.lines_error.as_str()) {
        (false, _) => format!("The last lines of {}:", report.task),
        (true, "") => format!("{} printed nothing.", report.task),
        (true, error) => format!("The output of {} cannot be read: {error}", report.task),
    };
    lines.extend([Line::default(), Line::text(&title)]);
    lines.extend(report.lines.iter().map(|line| Line::text(&format!("  | {line}"))));
    lines
}

pub(super) fn end(end: &DeployEnd) -> Vec<Line> {
    let tone = if end.exit_code == 0 { Tone::Good } else { end.outcome.tone.max(Tone::Warning) };
    let notes = end.notes.iter().map(|note| Line::text(&format!("  {note}")));
    [Line::new(tone, &end.outcome.summary, "")].into_iter().chain(notes).collect()
}

/// The places at which clients reach a service.
fn addresses(member: &StackMember) -> Vec<String> {
    let routes = member.routes.iter().map(|route| {
        let place = if route.url.is_empty() { &route.rule } else { &route.url };
        if route.problem.is_empty() { place.clone() } else { format!("{place} (not served: {})", route.problem) }
    });
    routes.chain(member.ports.iter().cloned()).collect()
}

/// A line for each service that has a route or a published port.
pub(super) fn entrances(detail: &StackDetail) -> Vec<Line> {
    let open = Vec::from_iter(detail.services.iter().filter(|member| !addresses(member).is_empty()));
    let width = open.iter().map(|member| member.service.name.len()).max().unwrap_or(0);
    let line = |member: &StackMember| format!("  {:width$}   {}", member.service.name, addresses(member).join(", "));
    open.into_iter().map(|member| Line::text(&line(member))).collect()
}

pub(crate) fn detail(detail: &StackDetail) -> Vec<Line> {
    let stack = &detail.stack;
    let mut lines = vec![Line::new(stack.health.tone, &format!("{}: {}", stack.name, stack.health.state), "")];
    let add = |lines: &mut Vec<Line>, title: &str, text: &str| {
        lines.extend((!text.is_empty()).then(|| Line::text(&format!("  {title:<12}{text}"))));
    };
    add(&mut lines, "reason", &stack.health.summary);
    let revision = match stack.revision {
        0 => "none: `skep deploy` has not deployed it".to_owned(),
        number => format!("{number}, by {} {}", stack.author, time::relative(&stack.deployed_at)),
    };
    add(&mut lines, "revision", &revision);
    if let Some(commit) = &stack.commit {
        add(&mut lines, "commit", &format!("{}: {}", commit.describe(), commit.subject));
    }
    add(&mut lines, "edited", if stack.edited { "since that revision; the next deploy overwrites it" } else { "" });
    if detail.rollback_to > 0 {
        add(&mut lines, "rollback", &format!("returns to revision {}", detail.rollback_to));
    }
    if let Some(git) = &stack.git {
        let path = if git.path.is_empty() { String::new() } else { format!(":{}", git.path) };
        let source = format!("{}#{}{path}", git.url, git.branch);
        let source = source.trim_end_matches('#');
        let after = if git.waits_for_ci { ", after CI" } else { "" };
        add(&mut lines, "follows", &format!("{source}, every {} s, as {}{after}", git.interval_seconds, git.author));
        let is_running = stack.commit.as_ref().is_some_and(|running| running.hash == git.commit);
        add(&mut lines, "last seen", if is_running { "" } else { &git.commit });
        add(&mut lines, "building", &git.building);
        add(&mut lines, "waiting", &git.waiting);
        add(&mut lines, "git error", &git.error);
        if !git.status_error.is_empty() {
            add(&mut lines, "forge", &format!("got no commit status: {}", git.status_error));
        }
    }
    for member in &detail.services {
        let service = &member.service;
        let title = format!("{}: {}", service.name, service.health.state);
        let tasks = format!(", {} of {} running", service.running, count(service.desired as usize, "task"));
        let is_job = service.mode.is_job();
        lines.extend([Line::default(), Line::new(service.health.tone, &title, if is_job { "" } else { &tasks })]);
        let gates = member.gates.iter().map(|gate| format!("{} ({})", gate.service, gate.condition));
        let mounts = member.mounts.iter().map(|mount| {
            let access = if mount.read_only { ", read-only" } else { "" };
            format!("{} at {} ({}{access})", mount.source, mount.target, mount.kind).trim_start().to_owned()
        });
        add(&mut lines, "reason", &service.health.summary);
        add(&mut lines, "image", short_digests(&service.image));
        add(&mut lines, "nodes", &member.nodes.join(", "));
        add(&mut lines, "after", &Vec::from_iter(gates).join(", "));
        add(&mut lines, "reached at", &addresses(member).join(", "));
        add(&mut lines, "networks", &member.networks.join(", "));
        add(&mut lines, "mounts", &Vec::from_iter(mounts).join(", "));
        add(&mut lines, "secrets", &member.secrets.join(", "));
        add(&mut lines, "configs", &member.configs.join(", "));
    }
    for volume in &detail.volumes {
        let title = format!("volume {}: {}", volume.name, volume.health.state);
        lines.extend([Line::default(), Line::new(volume.health.tone, &title, "")]);
        add(&mut lines, "reason", &volume.health.summary);
        add(&mut lines, "home", &volume.home);
        add(&mut lines, "used by", &volume.services.join(", "));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::joined;

    #[test]
    fn a_plan_names_the_fields_the_tasks_and_the_downtime() {
        let change =
            |field: &str, old: &str, new: &str| FieldChange { field: field.into(), old: old.into(), new: new.into() };
        let database = ServicePlan {
            name: "shop_db".into(),
            action: PlannedAction::Update,
            changes: vec![
                change("image", "db:1", &format!("db:2@sha256:{}", "a".repeat(64))),
                change("environment.TOKEN", HIDDEN, HIDDEN),
            ],
            starts: vec!["node2".into(), "node2".into()],
            stops: vec!["shop_db.1".into()],
            has_downtime: true,
            ..ServicePlan::default()
        };
        let services = vec![ServicePlan { name: "shop_web".into(), ..ServicePlan::default() }, database];
        let lines = plan(&StackPlan { stack: "shop".into(), revision: 2, services, ..StackPlan::default() });
        let expected = "\
Plan for revision 2 of shop:
  ~ update  shop_db   starts 2 tasks on node2; stops shop_db.1
      image: db:1 -> db:2@sha256:aaaaaaaaaaaa
      environment.TOKEN: changed
      downtime: no task runs from the end of the old one until the new one is up
  = keep    shop_web
";
        assert_eq!(joined(&lines, false), expected);
    }

    #[test]
    fn a_failure_tells_silence_from_output_that_cannot_be_read() {
        let mut report = FailureReport { task: "web.1@node2".into(), ..FailureReport::default() };
        assert!(joined(&failure(&report), false).ends_with("web.1@node2 printed nothing.\n"));
        report.lines_error = "node2 is down".into();
        assert!(joined(&failure(&report), false).ends_with("cannot be read: node2 is down\n"));
        report.lines = vec!["\x1b[2Jno such table".into()];
        assert!(joined(&failure(&report), false).ends_with("web.1@node2:\n  | no such table\n"));
    }
}
