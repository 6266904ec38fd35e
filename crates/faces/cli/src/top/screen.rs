//! Lays out the state of `skep top` as the lines of a screen. Every text passes through [`fit`], which removes escape
//! codes.

use crossterm::style::{StyledContent, Stylize};
use skep_model::deploys::automation::Feature;
use skep_model::monitoring::overview::{NodeRowState, TaskRowState, Tone, each};
use skep_model::text::plain;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use super::pages::{Action, Page, problem};
use super::row::{Kind, Row};
use super::state::{Prompt, State};

pub(super) type Line = StyledContent<String>;

const MAX_COLUMN: usize = 48;

/// Also brings the selection up to date, so that keys act on what the user sees.
pub(super) fn render(state: &mut State, width: usize, height: usize) -> Vec<Line> {
    let (rows, room) = (state.rows(), height.saturating_sub(4));
    let mut title = state.place.page.title();
    title.extend((!state.place.filter.is_empty()).then(|| format!(" /{}", state.place.filter)));
    let mut body = if state.place.page.columns().is_empty() {
        text(state, &rows, width, room)
    } else {
        title += &format!(" [{}] by {:?}", rows.len(), state.order).to_lowercase();
        table(state, &rows, width, room.saturating_sub(1).max(1))
    };
    body.resize(room, fit("", width).stylize());
    let head = [fit(&summary(state), width).reverse(), fit(&title, width).bold()];
    let foot = [fit(remark(state), width).dark_yellow(), fit(&last_line(state), width).stylize()];
    head.into_iter().chain(body).chain(foot).take(height).collect()
}

/// Returns all rows of the page without colours, for a pipe or a file.
pub(super) fn plain_table(state: &mut State) -> String {
    const WIDTH: usize = 400;
    let rows = state.rows();
    let lines = table(state, &rows, WIDTH, rows.len().max(1));
    Vec::from_iter(lines.iter().map(|line| line.content().trim_end())).join("\n")
}

/// Splits a text after `width` columns.
fn split(text: &str, width: usize) -> (&str, &str) {
    let mut used = 0;
    let end = text.find(|letter: char| {
        used += letter.width().unwrap_or(0);
        used > width
    });
    text.split_at(end.unwrap_or(text.len()))
}

/// Cuts or pads a text to `width` columns.
fn fit(text: &str, width: usize) -> String {
    let shown = split(&plain(text), width).0.to_owned();
    format!("{shown}{}", " ".repeat(width.saturating_sub(shown.width())))
}

fn table(state: &mut State, rows: &[Row], width: usize, room: usize) -> Vec<Line> {
    let (place, last) = (&mut state.place, rows.len().saturating_sub(1));
    state.extent = (last, room);
    place.position = rows.iter().position(|row| row.target == place.selected).unwrap_or(place.position.min(last));
    place.selected = rows.get(place.position).map(|row| row.target.clone()).unwrap_or_default();
    let titles = Row::new(Kind::None, "", place.page.columns());
    let widest = |column: usize| rows.iter().chain([&titles]).map(|row| row.cells[column].width()).fold(0, usize::max);
    let widths =
        Vec::from_iter((0..titles.cells.len() - 1).map(|column| widest(column).min(MAX_COLUMN)).chain([width]));
    let line = |row: &Row| {
        fit(&Vec::from_iter(row.cells.iter().zip(&widths).map(|(cell, width)| fit(cell, *width))).join("   "), width)
    };
    let shown = rows.iter().enumerate().skip(place.position / room * room).take(room).map(|(position, row)| {
        let line = coloured(line(row), row);
        if position == place.position { line.reverse() } else { line }
    });
    [line(&titles).bold()].into_iter().chain(shown).collect()
}

fn text(state: &mut State, rows: &[Row], width: usize, room: usize) -> Vec<Line> {
    let next = |text| split(text, width.max(2));
    let wrapped = rows.iter().flat_map(|row| {
        let parts =
            std::iter::successors(Some(next(&row.cells[0])), |(_, rest)| (!rest.is_empty()).then(|| next(rest)));
        parts.map(move |(line, _)| (line, row))
    });
    let lines = Vec::from_iter(wrapped);
    state.extent = (lines.len().saturating_sub(room), room);
    let shown = lines[state.place.position.min(state.extent.0)..].iter().take(room);
    shown.map(|(line, row)| coloured(fit(line, width), row)).collect()
}

fn coloured(line: String, row: &Row) -> Line {
    if row.is_unwell { line.red() } else { line.stylize() }
}

fn summary(State { swarm, host, is_connected, .. }: &State) -> String {
    if !is_connected {
        return format!(" DISCONNECTED, trying again   {host}");
    }
    let ready = each(&swarm.nodes).filter(|(_, it)| it.state == NodeRowState::Ready).count();
    let running =
        each(&swarm.tasks).filter(|(_, it)| it.state == TaskRowState::Running).count() + swarm.unlisted_running;
    let (nodes, tasks, alerts) = (swarm.nodes.len(), swarm.tasks.len() + swarm.unlisted_tasks, swarm.alerts.len());
    format!(" nodes {ready}/{nodes}   tasks {running}/{tasks}   alerts {alerts}   {host}")
}

/// The last notice, or the progress or problem of the selection.
fn remark(State { swarm, place, notice, .. }: &State) -> &str {
    if place.page == Page::Tasks(None) && swarm.unlisted_tasks > 0 && notice.is_empty() {
        return "There are too many tasks to list. Enter on a service or node shows its own.";
    }
    let id = &place.selected.id;
    let of_service = || {
        let service = swarm.services.get(id)?.as_ref()?;
        let of_automation = service.automation.iter().map(|row| &row.problem).find(|problem| !problem.is_empty());
        let of_health = Some(&service.health.summary).filter(|_| service.health.tone >= Tone::Warning);
        service.finding.as_ref().map(|finding| &finding.says).or(of_health).or(of_automation)
    };
    let of_node = || Some(&swarm.nodes.get(id)?.as_ref()?.problem);
    let of_volume = || {
        let volume = swarm.volumes.get(id).filter(|_| place.selected.kind == Kind::Volume)?.as_ref()?;
        // A narrow screen has no room for the column with the progress.
        let of_job = volume.job.as_ref().map(|job| &job.progress);
        let progress = volume.moving.as_ref().map(|moving| &moving.progress).or(of_job);
        Some(progress.or(problem(volume)).unwrap_or(&volume.summary))
    };
    let of_stack =
        || Some(&swarm.stacks.get(id).filter(|_| place.selected.kind == Kind::Stack)?.as_ref()?.health.summary);
    of_stack().or_else(of_volume).or_else(of_service).or_else(of_node).filter(|_| notice.is_empty()).unwrap_or(notice)
}

fn last_line(state: &State) -> String {
    let keys = match state.place.selected.kind {
        Kind::None => "Esc back",
        Kind::Stack => "Enter services  r rollout  h history  l logs  t timeline",
        Kind::Secret | Kind::Config => "i inspect",
        Kind::Service if state.place.page == Page::Automation => "Enter decisions  N run now  P promote  l logs",
        Kind::Service if state.selection_has(Feature::Schedule) => "a runs  N run now  l logs  e explain  i inspect",
        Kind::Service => "Enter tasks  l logs  e explain  t timeline  S scale  R restart",
        Kind::Task => "l logs  s shell  f forward  i inspect",
        Kind::Container => "s shell  f forward  i inspect",
        Kind::Node => "Enter tasks  D drain  A activate  P promote  i inspect",
        Kind::Volume => "Enter details  M move  B back up  s snapshots  P promote  C cancel",
        Kind::Snapshot => "R restore in place  N restore under a new name  Esc back",
    };
    match &state.prompt {
        None => format!("{keys}  / filter  : jump  ? help  q quit"),
        Some((Prompt::Filter, input)) => format!("/{input}_"),
        Some((Prompt::Jump, input)) => format!(":{input}_"),
        Some((Prompt::Ask(Action::Scale, it), input)) => format!("Replicas of {}: {input}_", it.name),
        Some((Prompt::Ask(Action::Forward, it), input)) => format!("[LOCAL:]PORT of {}: {input}_", it.name),
        Some((Prompt::Ask(Action::Move, volume), input)) => format!("Move {} to the node: {input}_", volume.name),
        Some((Prompt::Ask(Action::RestoreAs, _), input)) => format!("Name of the new volume: {input}_"),
        Some((Prompt::Ask(Action::PromoteCopy, volume), input)) => {
            format!("Node with the copy of {} (none for the standby): {input}_", volume.name)
        }
        Some((Prompt::Ask(_, volume), input)) => format!("Node with the copy of {}: {input}_", volume.name),
        Some((Prompt::Confirm(Action::RunNow, service), _)) => format!("Run {} now? [y/N]", service.name),
        Some((Prompt::Confirm(Action::PromoteCanary, of), _)) => format!("Promote the canary of {}? [y/N]", of.name),
        Some((Prompt::Confirm(Action::BackUp, volume), _)) => format!("Back up {} now? [y/N]", volume.name),
        Some((Prompt::Confirm(Action::Cancel, volume), _)) => format!("Cancel the work on {}? [y/N]", volume.name),
        Some((Prompt::Confirm(Action::RestoreAs, of), name)) => format!("Restore {} as {name}? [y/N]", of.name),
        Some((Prompt::Confirm(Action::PromoteCopy, _), node)) if node.trim().is_empty() => {
            "Promote the standby? [y/N]".to_owned()
        }
        Some((Prompt::Confirm(Action::PromoteCopy, _), node)) => format!("Promote the copy on {node}? [y/N]"),
        Some((Prompt::Confirm(Action::DiscardCopies, _), node)) => format!("Delete the copies on {node}? [y/N]"),
        Some((Prompt::Confirm(action, target), _)) => format!("{action:?} {}? [y/N]", target.name),
    }
}

#[cfg(test)]
mod tests {
    use crossterm::event::KeyCode;
    use skep_model::monitoring::overview::{
        AutomationRow, Health, NodeRow, ServiceRow, SnapshotRow, StackRow, TrafficRow, VolumeRow,
    };
    use skep_model::monitoring::timeline::TimelineEntry;
    use skep_model::monitoring::usage::RequestCounts;

    use super::super::pages::snapshot;
    use super::super::state::{Effect, News};
    use super::super::timeline;
    use super::*;

    fn add_node(state: &mut State, name: &str) {
        state.swarm.nodes.insert(name.into(), Some(NodeRow { name: name.into(), ..NodeRow::default() }));
    }

    fn press(state: &mut State, keys: &str) -> Option<Effect> {
        keys.chars().fold(None, |_, key| {
            render(state, 80, 24);
            state.press(KeyCode::Char(key))
        })
    }

    #[test]
    fn an_action_needs_a_yes_and_stays_with_its_row() {
        let mut state = State::new(String::new());
        ["node10", "node9"].iter().for_each(|name| add_node(&mut state, name));
        assert_eq!(press(&mut state, "3jDn"), None);
        add_node(&mut state, "node1");
        assert!(matches!(press(&mut state, "Dy"), Some(Effect::Act(Action::Drain, it, _)) if it.id == "node10"));
    }

    #[test]
    fn a_promotion_asks_for_the_node_and_shows_its_effect_before_the_yes() {
        let mut state = State::new(String::new());
        state.swarm.volumes.insert("data".into(), Some(VolumeRow { name: "data".into(), ..VolumeRow::default() }));
        assert_eq!(press(&mut state, "9Pnode2"), None);
        let preview = state.press(KeyCode::Enter);
        assert!(matches!(preview, Some(Effect::Load(Page::Preview(Action::PromoteCopy, _, node))) if node == "node2"));
        assert_eq!(state.press(KeyCode::Down), None);
        let act = press(&mut state, "y");
        assert!(matches!(act, Some(Effect::Act(Action::PromoteCopy, to, node)) if to.id == "data" && node == "node2"));
        assert_eq!(state.place.page, Page::Volumes);
    }

    #[test]
    fn a_restore_takes_the_chosen_snapshot_and_a_no_leads_back_to_the_list() {
        let mut state = State::new(String::new());
        state.swarm.volumes.insert("data".into(), Some(VolumeRow { name: "data".into(), ..VolumeRow::default() }));
        let row = |id: &str| snapshot(&SnapshotRow { id: id.into(), volume: "data".into(), ..SnapshotRow::default() });
        for keys in ["9s", "Rn"] {
            assert!(
                matches!(press(&mut state, keys), Some(Effect::Load(Page::Snapshots(Some(of)))) if of.id == "data")
            );
            state.learn(News::Rows(vec![row("newer"), row("older")]));
        }
        let act = press(&mut state, "jRy");
        assert!(matches!(act, Some(Effect::Act(Action::Restore, of, _)) if of.id == "older" && of.name == "data"));
        assert_eq!(state.place.page, Page::Volumes);
    }

    #[test]
    fn a_stack_that_was_rolled_back_is_marked_and_leads_to_its_rollout() {
        let mut state = State::new(String::new());
        let health = Health { state: "rolled back".into(), tone: Tone::Warning, summary: "web exited".into() };
        state.swarm.stacks.insert("shop".into(), Some(StackRow { health, ..StackRow::default() }));
        press(&mut state, "4");
        let lines = render(&mut state, 80, 24);
        assert!(state.rows()[0].is_unwell && lines[3].content().contains("rolled back"));
        assert_eq!(lines[22].content().trim(), "web exited");
        assert!(matches!(press(&mut state, "r"), Some(Effect::Load(Page::Rollout(of))) if of.id == "shop"));
        state.press(KeyCode::Esc);
        assert!(matches!(press(&mut state, "i"), Some(Effect::Load(Page::Inspect(of))) if of.id == "shop"));
    }

    #[test]
    fn a_scheduled_service_is_run_but_not_scaled() {
        let mut state = State::new(String::new());
        let automation = vec![AutomationRow { feature: "schedule".into(), ..AutomationRow::default() }];
        state.swarm.services.insert("plain".into(), Some(ServiceRow::default()));
        state.swarm.services.insert("report".into(), Some(ServiceRow { automation, ..ServiceRow::default() }));
        press(&mut state, ":auto");
        state.press(KeyCode::Enter);
        press(&mut state, "S");
        assert!(state.prompt.is_none() && state.notice.contains("Press N"));
        assert!(matches!(press(&mut state, "Ny"), Some(Effect::Act(Action::RunNow, of, _)) if of.id == "report"));
        assert!(matches!(state.press(KeyCode::Enter), Some(Effect::Load(Page::Decisions(_)))));
    }

    /// A service whose tasks all run, and whose two routes fail every fourth request.
    fn degraded_shop() -> State {
        let mut state = State::new(String::new());
        let health = Health { state: "degraded".into(), tone: Tone::Warning, summary: "It answers 500.".into() };
        let service = ServiceRow { name: "shop_web".into(), running: 2, desired: 2, health, ..ServiceRow::default() };
        state.swarm.services.insert("id".into(), Some(service));
        for (route, requests) in [("", 12.0), ("shop.test", 8.0), ("shop.test/api", 4.0)] {
            let rates = RequestCounts {
                requests,
                errors: requests / 4.0,
                seconds: requests / 50.0,
                ..RequestCounts::default()
            };
            let row = TrafficRow { service: "id".into(), route: route.into(), rates, recent: rates };
            state.swarm.traffic.insert(format!("id {route}").trim().into(), Some(row));
        }
        state
    }

    fn words(line: &Line) -> String {
        Vec::from_iter(line.content().split_whitespace()).join(" ")
    }

    #[test]
    fn the_traffic_of_services_and_routes_fits_80_columns() {
        let mut state = degraded_shop();
        let lines = render(&mut state, 80, 24);
        assert_eq!(words(&lines[3]), "shop_web 2/2 degraded 12.0 25.0% - -");
        assert_eq!(words(&lines[22]), "It answers 500.");
        press(&mut state, ":traffic");
        state.press(KeyCode::Enter);
        let lines = render(&mut state, 80, 24);
        assert_eq!(words(&lines[3]), "shop_web 12.0 25.0% 20.0 ms (all)");
        assert_eq!(words(&lines[5]), "shop_web 4.0 25.0% 20.0 ms shop.test/api");
    }

    #[test]
    fn a_timeline_has_the_last_lines_of_failures_only() {
        let mut state = degraded_shop();
        assert!(
            matches!(press(&mut state, "t"), Some(Effect::Load(Page::Timeline(Some(of)))) if of.name == "shop_web")
        );
        let entries = [(Tone::Good, "Built."), (Tone::Bad, "Crashed.")].map(|(tone, text)| TimelineEntry {
            tone,
            text: text.into(),
            lines: vec!["output".into()],
            ..TimelineEntry::default()
        });
        state.learn(News::AllRows(timeline::rows(&entries)));
        let lines = render(&mut state, 80, 24);
        assert_eq!(Vec::from_iter(lines[2..5].iter().map(words)), ["Built.", "Crashed.", "| output"]);
    }

    #[test]
    fn every_line_is_plain_and_fits_any_screen() {
        let mut state = State::new("\x1b[2J".into());
        add_node(&mut state, "蜂の巣\x1b]0;title\x07\n");
        for (page, size) in ["3", "?"].into_iter().flat_map(|page| (0..30).map(move |size| (page, size))) {
            press(&mut state, page);
            let lines = render(&mut state, size, size);
            assert_eq!(lines.len(), size);
            assert!(lines.iter().all(|it| it.content().width() == size && !it.content().contains(char::is_control)));
        }
    }
}
