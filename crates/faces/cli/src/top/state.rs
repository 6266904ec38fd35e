//! The state of `skep top`, and how key presses and the daemon's responses change it. This module does no I/O.

use std::collections::VecDeque;

use crossterm::event::KeyCode;
use skep_model::deploys::automation::Feature;
use skep_model::monitoring::overview::Overview;

use super::pages::{Action, JUMPS, Page};
use super::row::{Kind, Row, Target};

const MAX_LOADED_ROWS: usize = 5000;

/// A result of `requests`.
pub(super) enum News {
    /// The first message of a connection.
    Whole(Box<Overview>),
    Difference(Box<Overview>),
    Disconnected,
    /// More rows for the page.
    Rows(Vec<Row>),
    /// All rows of the page, in place of the earlier ones.
    AllRows(Vec<Row>),
    Notice(String),
}

#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    Quit,
    Load(Page),
    Shell(Target),
    /// With the user's input.
    Act(Action, Target, String),
}

pub(super) enum Prompt {
    Filter,
    Jump,
    /// Asks for the action's input.
    Ask(Action, Target),
    /// Asks for a yes.
    Confirm(Action, Target),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Order {
    Name,
    Cpu,
    Memory,
}

/// A page that is open, with the user's position on it.
pub(super) struct Place {
    pub(super) page: Page,
    pub(super) filter: String,
    /// The selected row or, in a text, the first line. `usize::MAX` follows the end.
    pub(super) position: usize,
    /// It stays selected while rows come and go.
    pub(super) selected: Target,
}

impl Place {
    fn new(page: Page) -> Self {
        let position = if page.is_log() { usize::MAX } else { 0 };
        Self { page, filter: String::new(), position, selected: Target::default() }
    }
}

pub(super) struct State {
    pub(super) host: String,
    pub(super) swarm: Overview,
    pub(super) is_connected: bool,
    pub(super) place: Place,
    pub(super) order: Order,
    pub(super) prompt: Option<(Prompt, String)>,
    pub(super) notice: String,
    /// The last position and the number of rows on the screen, as they were drawn.
    pub(super) extent: (usize, usize),
    earlier: Vec<Place>,
    loaded: VecDeque<Row>,
}

impl State {
    pub(super) fn new(host: String) -> Self {
        Self {
            host,
            swarm: Overview::default(),
            is_connected: true,
            place: Place::new(Page::Services(None)),
            order: Order::Name,
            prompt: None,
            notice: String::new(),
            extent: (0, 0),
            earlier: Vec::new(),
            loaded: VecDeque::new(),
        }
    }

    pub(super) fn learn(&mut self, news: News) -> Option<Effect> {
        match news {
            News::Whole(swarm) => {
                (self.swarm, self.is_connected) = (*swarm, true);
                return self.load();
            }
            News::Difference(difference) => self.swarm.apply(*difference),
            News::Disconnected => self.is_connected = false,
            News::Notice(text) => self.notice = text,
            News::AllRows(rows) => self.loaded = rows.into(),
            News::Rows(rows) => {
                self.loaded.extend(rows);
                self.loaded.drain(..self.loaded.len().saturating_sub(MAX_LOADED_ROWS));
            }
        }
        None
    }

    /// The node or service whose tasks are shown, if the swarm has too many to list all.
    pub(super) fn focus(&self) -> Option<&str> {
        let Page::Tasks(Some(of)) = &self.place.page else { return None };
        (self.swarm.unlisted_tasks > 0).then_some(&of.id)
    }

    /// A log stands still while the user has scrolled up.
    pub(super) fn takes_rows(&self) -> bool {
        !self.place.page.is_log() || self.place.position == usize::MAX
    }

    /// The page's rows, filtered and sorted. The lines of a log have their time as their name.
    pub(super) fn rows(&self) -> Vec<Row> {
        let mut rows = self.place.page.rows(&self.swarm).unwrap_or_else(|| self.loaded.clone().into());
        let filter = self.place.filter.to_lowercase();
        rows.retain(|row| filter.is_empty() || row.cells.iter().any(|cell| cell.to_lowercase().contains(&filter)));
        rows.sort_by_cached_key(|row| {
            let load = match self.order {
                Order::Name => 0.0,
                Order::Cpu => row.usage.cpu * 1000.0,
                Order::Memory => row.usage.memory,
            };
            // `node9` comes before `node10`.
            let name = &row.target.name;
            let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
            (-load as i64, stem.to_owned(), name[stem.len()..].parse::<u64>().ok())
        });
        rows
    }

    pub(super) fn press(&mut self, key: KeyCode) -> Option<Effect> {
        self.notice.clear();
        let scrolls_preview = matches!(self.place.page, Page::Preview(..))
            && matches!(key, KeyCode::Down | KeyCode::Up | KeyCode::PageDown | KeyCode::PageUp);
        if let Some((prompt, input)) = self.prompt.take_if(|_| !scrolls_preview) {
            return self.edit(prompt, input, key);
        }
        let screen = self.extent.1 as isize;
        match key {
            KeyCode::Char('q') => return Some(Effect::Quit),
            KeyCode::Down | KeyCode::Char('j') => self.step(1),
            KeyCode::Up | KeyCode::Char('k') => self.step(-1),
            KeyCode::PageDown => self.step(screen),
            KeyCode::PageUp => self.step(-screen),
            KeyCode::End | KeyCode::Char('G') => self.step(isize::MAX),
            KeyCode::Home | KeyCode::Char('g') => self.step(isize::MIN),
            KeyCode::Char('/') => self.prompt = Some((Prompt::Filter, String::new())),
            KeyCode::Char(':') => self.prompt = Some((Prompt::Jump, String::new())),
            KeyCode::Char('o') => self.order = [Order::Cpu, Order::Memory, Order::Name][self.order as usize],
            KeyCode::Char('?') => return self.open(Page::Help),
            KeyCode::Char(digit @ '1'..='9') => return self.open(JUMPS[digit as usize - '1' as usize].clone()),
            KeyCode::Esc if !self.place.filter.is_empty() => self.place.filter.clear(),
            KeyCode::Esc => {
                self.place = self.earlier.pop()?;
                return self.load();
            }
            KeyCode::Enter => return self.on_selection('\n'),
            KeyCode::Char(letter) => return self.on_selection(letter),
            _ => {}
        }
        None
    }

    fn step(&mut self, by: isize) {
        let (last, place) = (self.extent.0, &mut self.place);
        let next = place.position.min(last).saturating_add_signed(by);
        (place.position, place.selected) = (if next >= last { usize::MAX } else { next }, Target::default());
    }

    fn open(&mut self, page: Page) -> Option<Effect> {
        self.earlier.push(std::mem::replace(&mut self.place, Place::new(page)));
        self.load()
    }

    fn load(&mut self) -> Option<Effect> {
        self.loaded.clear();
        Some(Effect::Load(self.place.page.clone()))
    }

    fn on_selection(&mut self, letter: char) -> Option<Effect> {
        let target = self.place.selected.clone();
        let action = match (target.kind, letter) {
            (Kind::Service, '\n') if self.place.page == Page::Automation => return self.open(Page::Decisions(target)),
            (Kind::Service, 'a') => return self.open(Page::Decisions(target)),
            (Kind::Stack, '\n') => return self.open(Page::Services(Some(target))),
            (Kind::Service | Kind::Node, '\n') => return self.open(Page::Tasks(Some(target))),
            (Kind::Stack | Kind::Service | Kind::Task, '\n' | 'l') => return self.open(Page::Logs(target)),
            (Kind::Stack | Kind::Service | Kind::Node | Kind::Volume, 't') => {
                return self.open(Page::Timeline(Some(target)));
            }
            (Kind::Node, 'p') => return self.open(Page::Paths(target)),
            (Kind::Stack, 'r') => return self.open(Page::Rollout(target)),
            (Kind::Stack, 'h') => return self.open(Page::History(target)),
            (Kind::None | Kind::Snapshot, 'i') => return None,
            (_, 'i') | (Kind::Secret | Kind::Config, '\n') => return self.open(Page::Inspect(target)),
            (Kind::Service, 'e') => return self.open(Page::Explain(target)),
            (Kind::Volume, '\n') => return self.open(Page::Volume(target)),
            (Kind::Volume, 's') => return self.open(Page::Snapshots(Some(target))),
            (Kind::Task | Kind::Container, 's') => return Some(Effect::Shell(target)),
            (Kind::Task | Kind::Container, 'f') => Action::Forward,
            (Kind::Service, 'S') if self.selection_has(Feature::Scale) => {
                return self.decline("Its tasks follow the load. Change the bounds in its label skep.scale.");
            }
            (Kind::Service, 'S' | 'R') if self.selection_has(Feature::Schedule) => {
                return self.decline("It has tasks only during a run. Press N to run it now.");
            }
            (Kind::Service, 'N') => Action::RunNow,
            (Kind::Service, 'P') => Action::PromoteCanary,
            (Kind::Service, 'S') => Action::Scale,
            (Kind::Stack | Kind::Service, 'R') => Action::Restart,
            (Kind::Stack, 'X') => Action::Stop,
            (Kind::Stack, 'S') => Action::Start,
            (Kind::Service, 'B') => Action::Rollback,
            (Kind::Node, 'D') => Action::Drain,
            (Kind::Node, 'A') => Action::Activate,
            (Kind::Node, 'P') => Action::Promote,
            (Kind::Node, 'W') => Action::Demote,
            (Kind::Volume, 'M') => Action::Move,
            (Kind::Volume, 'P') => Action::PromoteCopy,
            (Kind::Volume, 'F') => Action::Forget,
            (Kind::Volume, 'U') => Action::Undo,
            (Kind::Volume, 'X') => Action::DiscardCopies,
            (Kind::Volume, 'B') => Action::BackUp,
            (Kind::Volume, 'C') => Action::Cancel,
            (Kind::Snapshot, 'R') => Action::Restore,
            (Kind::Snapshot, 'N') => Action::RestoreAs,
            _ => return None,
        };
        if !action.takes_input() {
            return self.confirm(action, target, String::new());
        }
        self.prompt = Some((Prompt::Ask(action, target), String::new()));
        None
    }

    /// Whether the selected service has this feature of automation.
    pub(super) fn selection_has(&self, feature: Feature) -> bool {
        let service = self.swarm.services.get(&self.place.selected.id).and_then(Option::as_ref);
        service.is_some_and(|service| service.automation.iter().any(|row| row.feature == feature.into()))
    }

    fn decline(&mut self, reason: &str) -> Option<Effect> {
        reason.clone_into(&mut self.notice);
        None
    }

    fn confirm(&mut self, action: Action, target: Target, input: String) -> Option<Effect> {
        self.prompt = Some((Prompt::Confirm(action, target.clone()), input.clone()));
        if action.has_preview() { self.open(Page::Preview(action, target, input)) } else { None }
    }

    fn edit(&mut self, prompt: Prompt, mut input: String, key: KeyCode) -> Option<Effect> {
        match (&prompt, key) {
            (Prompt::Confirm(action, target), _) => {
                if let Some(place) = self.earlier.pop_if(|_| action.has_preview()) {
                    self.place = place;
                }
                let is_yes = key == KeyCode::Char('y');
                // The other pages below a preview come from the overview, so they need no loading.
                match self.place.page {
                    Page::Snapshots(_) if is_yes => self.place = Place::new(Page::Volumes),
                    Page::Snapshots(_) => return self.load(),
                    _ => {}
                }
                return is_yes.then(|| Effect::Act(*action, target.clone(), input));
            }
            (Prompt::Ask(action, target), KeyCode::Enter) if action.has_preview() => {
                return self.confirm(*action, target.clone(), input);
            }
            (Prompt::Ask(action, target), KeyCode::Enter) => return Some(Effect::Act(*action, target.clone(), input)),
            (Prompt::Jump, KeyCode::Enter) => match JUMPS.into_iter().find(|page| page.title().starts_with(&input)) {
                Some(page) => return self.open(page),
                None if "quit".starts_with(&input) => return Some(Effect::Quit),
                None => self.notice = format!("There is no page {input:?}. Press ? for help."),
            },
            (_, KeyCode::Char(letter)) => input.push(letter),
            (_, KeyCode::Backspace) => drop(input.pop()),
            (_, KeyCode::Esc) => input.clear(),
            _ => {}
        }
        if matches!(prompt, Prompt::Filter) {
            self.place.filter.clone_from(&input);
        }
        self.prompt = (!matches!(key, KeyCode::Enter | KeyCode::Esc)).then_some((prompt, input));
        None
    }
}
