//! Errors and warnings with their place in a file.

use std::fmt;
use std::sync::Arc;

/// Characters of a long line that are shown on each side of the caret.
const CONTEXT: usize = 80;

/// Place in a file. Lines and columns count from 1, and columns count characters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Path as the user knows it: relative to the working directory if it is inside, else absolute. Empty for none.
    pub file: Arc<str>,
    /// 0 if the whole file is meant.
    pub line: u32,
    pub column: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => formatter.write_str(&self.file),
            line => write!(formatter, "{}:{line}:{}", self.file, self.column),
        }
    }
}

/// An error or a warning. It holds no value that came from a variable or an env file.
///
/// `Display` prints `file:line:column: message`, then the line with a caret under it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub message: String,
    /// `None` if a flag or a variable is at fault.
    pub at: Option<Position>,
    /// The line as it is written in the Compose file. Lines of env files are never kept.
    pub excerpt: Option<String>,
    pub kind: ProblemKind,
}

/// The kinds of problems that a caller treats differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// The files use a variable that is not set.
    UnsetVariable,
    Other,
}

impl Problem {
    /// Returns a problem that belongs to no file.
    pub fn new(message: impl Into<String>) -> Problem {
        Problem { message: message.into(), at: None, excerpt: None, kind: ProblemKind::Other }
    }

    /// Returns a problem without its excerpt, which [`crate::Project::problem`] would add.
    pub fn at(at: &Position, message: impl Into<String>) -> Problem {
        Problem {
            message: message.into(),
            at: (!at.file.is_empty()).then(|| at.clone()),
            excerpt: None,
            kind: ProblemKind::Other,
        }
    }

    pub(crate) fn of_kind(self, kind: ProblemKind) -> Problem {
        Problem { kind, ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(at) = &self.at else { return formatter.write_str(&printable(&self.message)) };
        formatter.write_str(&printable(&format!("{at}: {}", self.message)))?;
        let Some(excerpt) = &self.excerpt else { return Ok(()) };
        let before_caret = (at.column as usize).saturating_sub(1).min(excerpt.chars().count());
        let skipped = before_caret.saturating_sub(CONTEXT);
        let shown: String = excerpt.chars().skip(skipped).take(2 * CONTEXT).collect();
        let number = at.line.to_string();
        let gutter = " ".repeat(number.len());
        let indent = " ".repeat(before_caret - skipped);
        write!(formatter, "\n {number} | {}\n {gutter} | {indent}^", printable(&shown))
    }
}

impl std::error::Error for Problem {}

/// Replaces control characters, with which a file could steer the terminal.
fn printable(text: &str) -> String {
    text.replace(|character: char| character.is_control() && character != '\n', " ")
}
