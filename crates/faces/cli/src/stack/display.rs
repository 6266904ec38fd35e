//! Shows the progress of builds and rollouts on standard error. On a terminal the rows are redrawn in place; elsewhere
//! each change is a new line.

use std::io;
use std::time::{Duration, Instant};

use skep_model::monitoring::overview::Tone;

use super::flags::{Progress, WaitFlags};
use crate::output::{self, Line};

/// Time between two pictures of the spinner.
pub(super) const FRAME: Duration = Duration::from_millis(100);
const SPINNER: [&str; 10] = ["⠋", "⠙", "⠹", "⠸", "⠼", "⠴", "⠦", "⠧", "⠇", "⠏"];

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    Quiet,
    Live,
    Plain,
}

impl Form {
    pub(super) fn automatic() -> Self {
        if output::is_screen(&io::stderr()) { Self::Live } else { Self::Plain }
    }

    pub(super) fn of(flags: WaitFlags) -> Self {
        match flags.progress {
            _ if flags.quiet => Self::Quiet,
            Progress::Auto => Self::automatic(),
            Progress::Tty => Self::Live,
            Progress::Plain => Self::Plain,
        }
    }
}

/// The state of one service or build.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) tone: Tone,
    pub(super) text: String,
}

pub(super) struct Display {
    form: Form,
    began: Instant,
    /// The lines of the live region that are on the screen.
    shown: Vec<String>,
}

impl Display {
    pub(super) fn new(form: Form) -> Self {
        Self { form, began: Instant::now(), shown: Vec::new() }
    }

    pub(super) fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    /// Prints a line with its time, if the form is plain.
    pub(super) fn log(&self, text: &str) {
        if self.form == Form::Plain {
            output::to_stderr(&[Line::text(&format!("{:6.1}s  {text}", self.seconds()))]);
        }
    }

    /// Prints a line of a task's output, above the live region.
    pub(super) fn show_output(&mut self, text: &str) {
        if self.form == Form::Live {
            output::replace(&mut self.shown, Vec::new());
            output::to_stderr(&[Line::text(text)]);
        }
        self.log(text);
    }

    /// Draws the live region, if the form is live.
    pub(super) fn draw(&mut self, rows: &[Row], footer: &str) {
        if self.form != Form::Live {
            return;
        }
        let frame = (self.began.elapsed().as_millis() / FRAME.as_millis()) as usize;
        let footer = if footer.is_empty() { String::new() } else { format!("{footer} ({:.0} s)", self.seconds()) };
        let has_colour = output::has_colour(&io::stderr());
        let lines = region(rows, &footer, frame, output::screen_size());
        output::replace(&mut self.shown, lines.iter().map(|line| line.render(has_colour)).collect());
    }
}

/// Lines that wrap or scroll away cannot be drawn over, so the region stays within the screen. The rows that are done
/// are the first to be left out.
fn region(rows: &[Row], footer: &str, frame: usize, (columns, height): (usize, usize)) -> Vec<Line> {
    let room = height.saturating_sub(3);
    let mut order = Vec::from_iter(0..rows.len());
    order.sort_by_key(|index| match rows[*index].tone {
        Tone::Bad | Tone::Warning => 0,
        Tone::Busy => 1,
        Tone::Idle => 2,
        Tone::Good => 3,
    });
    order.truncate(room);
    order.sort_unstable();
    let width = rows.iter().map(|row| row.name.chars().count()).max().unwrap_or(0);
    let line = |row: &Row| {
        let mark = match row.tone {
            Tone::Idle => "·",
            Tone::Good => "✓",
            Tone::Busy => SPINNER[frame % SPINNER.len()],
            Tone::Warning => "!",
            Tone::Bad => "✗",
        };
        Line::new(row.tone, &format!("  {mark} {:width$}", row.name), &format!("   {}", row.text))
    };
    let mut lines = Vec::from_iter(order.iter().map(|index| line(&rows[*index])));
    lines.extend((rows.len() > room).then(|| Line::text(&format!("    and {} more", rows.len() - room))));
    lines.extend((!footer.is_empty()).then(|| Line::text(footer)));
    lines.into_iter().map(|line| line.cut(columns - 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_screen_shows_the_rows_that_are_not_done() {
        let row = |name: &str, tone| Row { name: name.into(), tone, text: "a text that is too long".into() };
        let rows = [row("db", Tone::Good), row("web", Tone::Busy), row("mail", Tone::Good), row("api", Tone::Bad)];
        let screen = output::joined(&region(&rows, "Deploying", 0, (18, 5)), false);
        assert_eq!(screen, "  ⠋ web    a text\n  ✗ api    a text\n    and 2 more\nDeploying\n");
    }
}
