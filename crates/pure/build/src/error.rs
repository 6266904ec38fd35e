//! Errors in a Dockerfile. An error has the numbers of the faulty lines, so that a client can highlight those lines.

/// A range of lines, counted from 1.
pub type Lines = std::ops::RangeInclusive<usize>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub message: String,
    pub lines: Option<Lines>,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

impl Error {
    /// Records the lines that caused the error, unless it names lines already.
    pub(crate) fn at(self, lines: &Lines) -> Self {
        Self { lines: self.lines.or_else(|| Some(lines.clone())), ..self }
    }
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Self { message, lines: None }
    }
}

pub(crate) fn fail<T>(message: impl Into<String>) -> Result<T> {
    Err(message.into().into())
}

/// Returns ` (did you mean x?)` if a candidate is at most two edits away from `word`.
pub(crate) fn suggestion<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> String {
    let distances =
        candidates.into_iter().map(|other| (strsim::levenshtein(&word.to_lowercase(), &other.to_lowercase()), other));
    let nearest = distances.filter(|(distance, other)| *distance < 3 && *other != word && !other.is_empty()).min();
    nearest.map(|(_, other)| format!(" (did you mean {other}?)")).unwrap_or_default()
}
