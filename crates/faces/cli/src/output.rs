//! Terminal output of the CLI: coloured lines, and live regions that are redrawn in place. All text is sanitized here,
//! so that no name or log line reaches the terminal with escape codes.

use std::io::{self, IsTerminal, Write};

use crossterm::cursor::MoveToPreviousLine;
use crossterm::style::Stylize;
use crossterm::terminal::{self, Clear, ClearType};
use skep_model::monitoring::overview::Tone;
pub(crate) use skep_model::text::count;
use skep_model::text::plain;
use unicode_width::UnicodeWidthChar;

/// A line whose head has the colour of its tone.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Line {
    pub(crate) tone: Tone,
    head: String,
    rest: String,
}

impl Line {
    pub(crate) fn new(tone: Tone, head: &str, rest: &str) -> Self {
        Self { tone, head: plain(head), rest: plain(rest) }
    }

    pub(crate) fn text(text: &str) -> Self {
        Self::new(Tone::Idle, "", text)
    }

    pub(crate) fn warning(text: &str) -> Vec<Self> {
        let mut lines = text.lines();
        let first = Self::new(Tone::Warning, "Warning: ", lines.next().unwrap_or_default());
        [first].into_iter().chain(lines.map(Self::text)).collect()
    }

    /// Cuts the line after `width` columns.
    pub(crate) fn cut(mut self, width: usize) -> Self {
        let mut used = 0;
        for part in [&mut self.head, &mut self.rest] {
            part.retain(|letter| {
                used += letter.width().unwrap_or(0);
                used <= width
            });
        }
        self
    }

    pub(crate) fn render(&self, has_colour: bool) -> String {
        let head = self.head.as_str();
        let head = match self.tone {
            _ if !has_colour || head.is_empty() => head.stylize(),
            Tone::Idle => head.bold(),
            Tone::Good => head.dark_green(),
            Tone::Busy => head.dark_cyan(),
            Tone::Warning => head.dark_yellow(),
            Tone::Bad => head.dark_red(),
        };
        format!("{head}{}", self.rest).trim_end().to_owned()
    }
}

/// Whether a stream is a terminal that understands escape codes.
pub(crate) fn is_screen(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

pub(crate) fn has_colour(stream: &impl IsTerminal) -> bool {
    is_screen(stream) && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

pub(crate) fn joined(lines: &[Line], has_colour: bool) -> String {
    lines.iter().map(|line| line.render(has_colour) + "\n").collect()
}

/// Prints results. A reader that has gone away does not change the exit code of a deploy.
pub(crate) fn to_stdout(lines: &[Line]) {
    let _ = io::stdout().write_all(joined(lines, has_colour(&io::stdout())).as_bytes());
}

/// Prints progress, warnings and failures.
pub(crate) fn to_stderr(lines: &[Line]) {
    let _ = io::stderr().write_all(joined(lines, has_colour(&io::stderr())).as_bytes());
}

/// Columns and rows of the terminal.
pub(crate) fn screen_size() -> (usize, usize) {
    let size = terminal::size().ok().filter(|(columns, rows)| *columns > 1 && *rows > 1);
    size.map_or((80, 24), |(columns, rows)| (columns.into(), rows.into()))
}

/// Draws `lines` on standard error over those that are `shown`. They must fit the screen.
pub(crate) fn replace(shown: &mut Vec<String>, lines: Vec<String>) {
    if *shown == lines {
        return;
    }
    let up = MoveToPreviousLine(1).to_string().repeat(shown.len());
    let text = String::from_iter(lines.iter().map(|line| format!("{line}{}\n", Clear(ClearType::UntilNewLine))));
    let _ = io::stderr().write_all(format!("{up}{text}{}", Clear(ClearType::FromCursorDown)).as_bytes());
    *shown = lines;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_no_escape_code_of_its_text_and_fits_its_width() {
        let line = Line::new(Tone::Bad, "蜂\x1b[2Jの", "\x1b]0;title\x07\r\nrest");
        assert_eq!(line.render(false), "蜂の ]0;title   rest");
        assert_eq!(line.clone().cut(3).render(false), "蜂");
        assert_eq!(line.cut(7).render(false), "蜂の ]0");
    }
}
