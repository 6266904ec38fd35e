//! The state of the loader while it loads one project: the files read so far, the warnings, and how much of each limit
//! is used.

use std::sync::Arc;

use crate::files::{FileError, Files, Kind, follow_links};
use crate::problem::{Position, Problem, ProblemKind};
use crate::project::{Role, SourceFile};
use crate::tree::Node;
use crate::{encoding, limits, path};

pub(crate) struct Reader<'a> {
    pub(crate) files: &'a dyn Files,
    working_directory: &'a str,
    pub(crate) sources: Vec<SourceFile>,
    pub(crate) warnings: Vec<Problem>,
    /// `None` unless env files are replaced.
    pub(crate) unread_files: Option<Vec<String>>,
    /// See [`crate::Project::unset_variables`].
    pub(crate) unset_variables: Vec<(String, Position)>,
    reads: usize,
    values: usize,
    bytes: usize,
    merged_values: usize,
}

/// Decoded content of a file.
pub(crate) struct Text {
    pub(crate) name: Arc<str>,
    pub(crate) content: String,
}

impl Text {
    /// Returns the position of a byte of the content.
    pub(crate) fn position(&self, offset: usize) -> Position {
        let before = &self.content[..offset];
        let line = 1 + before.matches('\n').count();
        let column = 1 + before.chars().rev().take_while(|character| *character != '\n').count();
        Position { file: self.name.clone(), line: line as u32, column: column as u32 }
    }
}

/// Extent of a value with everything inside it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    pub(crate) values: usize,
    pub(crate) bytes: usize,
    pub(crate) depth: usize,
}

impl Size {
    pub(crate) fn of(node: &Node) -> Size {
        let values = if node.is_map() { limits::VALUES_PER_MAPPING } else { 1 };
        let mut size = Size { values, bytes: node.as_str().map_or(0, str::len), depth: 0 };
        for (key, child) in node.items().iter().map(|item| ("", item)).chain(node.entries()) {
            let inner = Size::of(child);
            size.values += inner.values;
            size.bytes += inner.bytes + key.len();
            size.depth = size.depth.max(inner.depth + 1);
        }
        size
    }
}

impl<'a> Reader<'a> {
    pub(crate) fn new(files: &'a dyn Files, working_directory: &'a str) -> Reader<'a> {
        Reader {
            files,
            working_directory,
            sources: Vec::new(),
            warnings: Vec::new(),
            unread_files: None,
            unset_variables: Vec::new(),
            reads: 0,
            values: 0,
            bytes: 0,
            merged_values: 0,
        }
    }

    pub(crate) fn warn(&mut self, at: &Position, message: impl Into<String>) {
        self.add_warning(Problem::at(at, message));
    }

    pub(crate) fn warn_of_unset_variable(&mut self, at: &Position, message: impl Into<String>) {
        self.add_warning(Problem::at(at, message).of_kind(ProblemKind::UnsetVariable));
    }

    fn add_warning(&mut self, warning: Problem) {
        if self.warnings.len() < limits::WARNINGS && !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Counts new values and text against the limits.
    pub(crate) fn spend(&mut self, values: usize, bytes: usize, at: &Position) -> Result<(), Problem> {
        self.values = self.values.saturating_add(values);
        self.bytes = self.bytes.saturating_add(bytes);
        let limit = if self.values > limits::VALUES {
            format!("{} values", limits::VALUES)
        } else if self.bytes > limits::TEXT_BYTES {
            format!("{} MiB of text", limits::TEXT_BYTES >> 20)
        } else {
            return Ok(());
        };
        Err(Problem::at(at, format!("the project has more than {limit} once it is expanded: split it")))
    }

    /// Returns a copy of a value, and counts it.
    pub(crate) fn copy(&mut self, node: &Node, at: &Position) -> Result<Node, Problem> {
        let size = Size::of(node);
        self.spend(size.values, size.bytes, at)?;
        Ok(node.clone())
    }

    /// Counts one more check of the merged project. Long texts count like several values.
    pub(crate) fn spend_merge(&mut self, model: &Node, at: &Position) -> Result<(), Problem> {
        let size = Size::of(model);
        self.merged_values += size.values + size.bytes / 256;
        if self.merged_values > limits::MERGED_VALUES {
            return Err(Problem::at(at, "the project has too many files and documents for its size: join some"));
        }
        Ok(())
    }

    /// Returns the kind of what `path` leads to, or `None` if that cannot be found.
    pub(crate) fn kind(&self, path: &str) -> Option<Kind> {
        match self.files.entry(path).ok()?.kind {
            Kind::Link(_) => follow_links(self.files, path).ok().map(|(_, entry)| entry.kind),
            kind => Some(kind),
        }
    }

    /// Returns a path as the user knows it.
    pub(crate) fn name_of<'p>(&self, path: &'p str) -> &'p str {
        path::inside(self.working_directory, path).filter(|name| !name.is_empty()).unwrap_or(path)
    }

    /// Reads the file whose absolute path is the text of `file`.
    pub(crate) fn read(&mut self, file: &Node, role: Role) -> Result<Text, Problem> {
        let path = path::clean(file.as_str().unwrap_or_default());
        let name = self.name_of(&path);
        self.reads += 1;
        if self.reads > limits::FILES {
            return Err(file.problem(format!("the project reads files more than {} times: split it", limits::FILES)));
        }
        if role == Role::Compose && self.sources.iter().any(|source| source.path == path && source.role != role) {
            // A syntax error would quote a line of it, which may have a password.
            return Err(file.problem("this is an env file, so it cannot be read as a Compose file"));
        }
        let bytes = self.files.read(&path, limits::FILE_BYTES).map_err(|error| {
            let reason = match error {
                FileError::TooLarge => format!("it is larger than {} MiB", limits::FILE_BYTES >> 20),
                // The caller's text may repeat the path.
                FileError::Other(_) if file.is_private => "it is no readable file".to_owned(),
                error => error.to_string(),
            };
            let what = if role == Role::Compose { "Compose file" } else { "env file" };
            file.problem(format!("cannot read the {what} {}: {reason}", file.shown_key(name)))
        })?;
        self.spend(0, bytes.len(), &file.at)?;

        let decoded = encoding::decode(&bytes);
        let mut text = Text { name: name.into(), content: decoded.text };
        let invalid_at = decoded.first_invalid.map(|offset| text.position(offset));
        // An env file keeps its CRLF, which is a part of a value of several lines for Compose.
        if text.content.contains('\r') && (role == Role::Compose || !text.content.contains('\n')) {
            text.content = text.content.replace("\r\n", "\n").replace('\r', "\n");
        }
        if !self.sources.iter().any(|source| source.path == path && source.role == role) {
            let kept = if role == Role::Compose { text.content.clone() } else { String::new() };
            self.sources.push(SourceFile { name: name.to_owned(), path, role, text: kept });
        }
        match (invalid_at, role) {
            (None, _) => {}
            (Some(at), Role::Compose) => return Err(Problem::at(&at, "the file is not valid UTF-8: save it as UTF-8")),
            (Some(at), Role::Variables) => {
                self.warn(&at, "the file is not valid UTF-8, so some characters are replaced: save it as UTF-8");
            }
        }
        Ok(text)
    }
}
