//! `skep top`: a full-screen, live view of the swarm in the terminal.
//!
//! `state` decides what to do on each key press and API response. `pages` and `screen` turn the state into lines of
//! text, and `requests` talks to the daemon. This file connects those modules to the terminal.

mod details;
mod pages;
mod requests;
mod row;
mod screen;
mod state;
mod timeline;
mod traffic;

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use crossterm::event::{self, Event, KeyCode, KeyModifiers};
use crossterm::style::PrintStyledContent;
use crossterm::{cursor, execute, queue, terminal};
use futures_util::FutureExt;
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use self::row::Target;
use self::state::{Effect, News, State};
use crate::api::Api;
use crate::context::Daemon;
use crate::system;

/// Longest delay of news. Keys take effect at once.
const FRAME: Duration = Duration::from_millis(50);
const QUEUE: usize = 4096;

/// The terminal in full-screen mode, with the lines that it shows.
struct Terminal(Vec<screen::Line>);

impl Terminal {
    fn enter() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        execute!(io::stdout(), terminal::EnterAlternateScreen, terminal::DisableLineWrap, cursor::Hide)?;
        Ok(Self(Vec::new()))
    }

    /// Writes only the lines that have changed.
    fn draw(&mut self, state: &mut State) -> io::Result<()> {
        let (width, height) = terminal::size()?;
        let mut bytes = Vec::new();
        let lines = screen::render(state, width.into(), height.into());
        for (row, line) in (0..).zip(&lines).filter(|(row, line)| self.0.get(usize::from(*row)) != Some(line)) {
            queue!(bytes, cursor::MoveTo(0, row), PrintStyledContent(line.clone()))?;
        }
        self.0 = lines;
        io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = execute!(io::stdout(), terminal::LeaveAlternateScreen, terminal::EnableLineWrap, cursor::Show);
        let _ = terminal::disable_raw_mode();
    }
}

/// Blocks its thread; the requests run on the runtime's worker.
pub(crate) async fn run(daemon: &Daemon) -> anyhow::Result<()> {
    let mut api = Api::of(daemon)?;
    let (sender, mut news) = mpsc::channel(QUEUE);
    // Over SSH all requests share the first connection, and only that one may write to the terminal.
    let first = api.lines(requests::WATCH).await?;
    api.client.ssh_options.extend(["BatchMode=yes".into(), "LogLevel=QUIET".into()]);
    let focus = watch::Sender::new(String::new());
    tokio::spawn(requests::watch(api.clone(), first, focus.subscribe(), sender.clone()));
    let mut state = State::new(api.client.host.clone());
    if !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        let Some(whole @ News::Whole(_)) = news.recv().await else { anyhow::bail!("the daemon sent no overview") };
        state.learn(whole);
        return Ok(writeln!(io::stdout(), "{}", screen::plain_table(&mut state))?);
    }
    let mut terminate = system::terminations()?;
    let mut terminal = Terminal::enter()?;
    let mut has_changed = true;
    // Each page has a channel of its own, so that it gets nothing that was meant for the previous one.
    let mut page_news = mpsc::channel(1).1;
    let mut _loader = None;
    while terminate.recv().now_or_never().is_none() {
        let mut effect = None;
        let takes_rows = state.takes_rows();
        let mut next_row = || if takes_rows { page_news.try_recv().ok() } else { None };
        for next in std::iter::from_fn(|| news.try_recv().ok().or_else(&mut next_row)).take(QUEUE) {
            effect = state.learn(next).or(effect);
            has_changed = true;
        }
        if let Some(id) = state.focus().filter(|id| *focus.borrow() != *id) {
            focus.send_replace(id.to_owned());
        }
        if std::mem::take(&mut has_changed) {
            terminal.draw(&mut state)?;
        }
        if effect.is_none() && event::poll(FRAME)? {
            has_changed = true;
            match event::read()? {
                Event::Key(key) if key.is_release() => {}
                Event::Key(key) if !key.modifiers.contains(KeyModifiers::CONTROL) => effect = state.press(key.code),
                Event::Key(key) if key.code == KeyCode::Char('c') => break,
                _ => terminal.0.clear(),
            }
        }
        match effect {
            None => {}
            Some(Effect::Quit) => break,
            Some(Effect::Load(page)) => {
                terminal.0.clear();
                has_changed = true;
                let (sender, receiver) = mpsc::channel(QUEUE);
                _loader = Some(AbortOnDropHandle::new(tokio::spawn(requests::load(api.clone(), page, sender))));
                page_news = receiver;
            }
            Some(Effect::Act(action, target, input)) => {
                tokio::spawn(requests::act(api.clone(), action, target, input, sender.clone()));
            }
            Some(Effect::Shell(target)) => {
                drop(terminal);
                state.learn(News::Notice(shell(daemon, &target)?));
                terminal = Terminal::enter()?;
            }
        }
    }
    Ok(())
}

/// Runs `skep shell`, and returns its error. It is a process of its own, because its last read of the terminal would
/// swallow a key.
fn shell(daemon: &Daemon, target: &Target) -> io::Result<String> {
    let flags = [("host", &daemon.host), ("context", &daemon.context), ("node", &target.node)];
    let mut command = std::process::Command::new(std::env::current_exe()?);
    command.arg("shell").args(flags.iter().filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?))));
    let ended = command.args(["--", &target.id]).stderr(std::process::Stdio::piped()).spawn()?.wait_with_output()?;
    Ok(match ended.status.code() {
        Some(code @ (126 | 127)) => format!("The shell ended with {code}. The image may have none."),
        _ => String::from_utf8_lossy(&ended.stderr).into_owned(),
    })
}
