//! Shows the progress of a deploy until the rollout ends. The swarm's leader carries out the deploy, so the deploy
//! continues if this client disconnects.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context;
use skep_model::monitoring::overview::{DeployEnd, DeployProgress, StackDetail, Tone};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::display::{Display, FRAME, Form};
use super::flags::WaitFlags;
use super::seen::Seen;
use super::{path, words};
use crate::api::{Api, PATIENCE, is_temporary};
use crate::output::{Line, to_stderr, to_stdout};
use crate::start_log::StartLog;
use crate::system;

/// Exit code of a deploy whose end this program has not seen.
pub(super) const UNKNOWN: u8 = 5;
/// The daemon sends a message every 10 seconds.
const SILENCE: Duration = Duration::from_secs(30);
pub(super) const RETRY_PERIOD: Duration = Duration::from_millis(250);

enum News {
    Progress(Box<DeployProgress>),
    Disconnected,
    Lost(anyhow::Error),
}

/// Watches revisions. While it exists, Ctrl-C does not end the program, but the watching.
pub(crate) struct Watcher<'a> {
    api: &'a Api,
    flags: WaitFlags,
    pub(super) interrupts: system::Interrupts,
    was_interrupted: bool,
}

impl<'a> Watcher<'a> {
    pub(crate) fn new(api: &'a Api, flags: WaitFlags) -> anyhow::Result<Self> {
        Ok(Self { api, flags, interrupts: system::interrupts()?, was_interrupted: false })
    }

    pub(crate) fn was_interrupted(&self) -> bool {
        self.was_interrupted
    }

    /// Shows the rollout and its end, and returns the exit code.
    pub(crate) async fn watch(&mut self, stack: &str, revision: u64) -> u8 {
        let history = format!("`skep stack history {stack}` shows how it ends.");
        if self.flags.detach {
            self.print(&[Line::text(&format!("The swarm is deploying revision {revision} of {stack}. {history}"))]);
            return 0;
        }
        let (sender, mut news) = mpsc::channel(16);
        let stream = format!("{}/progress?revision={revision}", path(stack));
        let _reader = AbortOnDropHandle::new(tokio::spawn(read(self.api.clone(), stream, sender)));
        let mut display = Display::new(Form::of(self.flags));
        let mut seen = Seen::default();
        let mut logs = BTreeMap::<String, StartLog>::new();
        let end = loop {
            let next = tokio::select! {
                // Ctrl-C also ends `ssh`, which must not count as a lost connection.
                biased;
                _ = self.interrupts.recv() => {
                    self.was_interrupted = true;
                    break Err("Stopped watching.".to_owned());
                }
                next = news.recv() => next,
                () = sleep(FRAME) => None,
            };
            match next {
                Some(News::Progress(progress)) => seen.learn(*progress, display.seconds()),
                Some(News::Disconnected) => RECONNECTING.clone_into(&mut seen.summary),
                Some(News::Lost(error)) => break Err(format!("Lost contact with the swarm: {error:#}.")),
                None => {}
            }
            seen.new_lines(display.seconds()).iter().for_each(|line| display.log(line));
            if let Some(end) = seen.end.take() {
                break Ok(end);
            }
            let starting = seen.starting();
            logs.retain(|name, _| starting.contains(name));
            for name in starting {
                let lines = logs.entry(name.clone()).or_insert_with(StartLog::new).news(self.api, &name).await;
                lines.iter().for_each(|text| display.show_output(&format!("{name} | {text}")));
            }
            display.draw(&seen.rows(display.seconds()), &seen.summary);
        };
        display.draw(&seen.rows(display.seconds()), "");
        if let Some(report) = &seen.failure {
            to_stderr(&words::failure(report));
        }
        match end {
            Ok(end) if end.exit_code == 0 && !self.flags.quiet => {
                to_stdout(&Vec::from_iter([Line::default()].into_iter().chain(seen.backup_time())));
                self.finish(&end);
                // The addresses are a courtesy, and the deploy has succeeded without them.
                if let Ok(detail) = self.api.get::<StackDetail>(&path(stack)).await {
                    to_stdout(&words::entrances(&detail));
                }
                0
            }
            Ok(end) => self.finish(&end),
            Err(cause) => {
                let goes_on = format!("The swarm goes on with revision {revision} of {stack}. {history}");
                to_stderr(&[Line::default(), Line::new(Tone::Warning, &cause, ""), Line::text(&goes_on)]);
                UNKNOWN
            }
        }
    }

    /// Prints the end, and returns its exit code.
    pub(super) fn finish(&self, end: &DeployEnd) -> u8 {
        match end.exit_code {
            0 => self.print(&words::end(end)),
            _ => to_stderr(&[vec![Line::default()], words::end(end)].concat()),
        }
        end.exit_code
    }

    pub(crate) fn print(&self, lines: &[Line]) {
        if !self.flags.quiet {
            to_stdout(lines);
        }
    }
}

const RECONNECTING: &str = "The connection to the swarm was lost; trying again.";

/// Forwards the stream's messages, and opens it again whenever it ends early.
async fn read(api: Api, path: String, news: mpsc::Sender<News>) {
    let mut deadline = Instant::now() + PATIENCE;
    loop {
        let forward = async {
            let mut lines = timeout(SILENCE, api.lines(&path)).await.context("the daemon did not answer")??;
            loop {
                let line = timeout(SILENCE, lines.next_line()).await.context("the daemon fell silent")??;
                let line = line.context("the daemon closed the connection")?;
                // A line that was cut off is a lost connection, too.
                let progress: DeployProgress = serde_json::from_str(&line).ok().context("a message is damaged")?;
                let has_ended = progress.end.is_some();
                deadline = Instant::now() + PATIENCE;
                if news.send(News::Progress(Box::new(progress))).await.is_err() || has_ended {
                    return anyhow::Ok(());
                }
            }
        };
        match forward.await {
            Ok(()) => return,
            Err(error) if is_temporary(&error) && Instant::now() < deadline => {
                drop(news.send(News::Disconnected).await)
            }
            Err(error) => {
                let _ = news.send(News::Lost(error)).await;
                return;
            }
        }
        sleep(RETRY_PERIOD).await;
    }
}
