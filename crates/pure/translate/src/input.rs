//! The context that all steps share while they translate a Compose project to a stack: the loaded project, and helpers
//! that report an error or a warning with its position in the Compose file.

use std::cell::RefCell;
use std::time::Duration;

use skep_compose::{Node, Problem, Project, limits};
use skep_model::deploys::stack::request::ServiceRequest;
use skep_model::{Labels, STACK_LABEL};

use crate::bundle::Bundle;
use crate::reader::Reader;
use crate::source::Kept;
use crate::values::{scalar, string_map};

pub(crate) type Result<T> = std::result::Result<T, Problem>;

pub(crate) struct Input<'a> {
    pub(crate) project: &'a Project,
    pub(crate) reader: &'a Reader<'a>,
    /// The options and the built images. Its files are read through `reader`.
    pub(crate) bundle: &'a Bundle,
    pub(crate) warnings: RefCell<Vec<Problem>>,
    /// The files that a later edit of the revision needs.
    pub(crate) kept: RefCell<Vec<Kept>>,
}

/// A service while it is translated.
pub(crate) struct Service<'a> {
    /// Its name in the Compose file.
    pub(crate) key: &'a str,
    pub(crate) node: &'a Node,
    pub(crate) requested: ServiceRequest,
}

impl Input<'_> {
    pub(crate) fn stack(&self) -> &str {
        &self.project.name
    }

    /// Returns a refusal that points at a value.
    pub(crate) fn refuse(&self, node: &Node, message: impl Into<String>) -> Problem {
        self.project.problem(&node.at, message)
    }

    /// Returns a refusal that points at the key of a value.
    pub(crate) fn refuse_key(&self, node: &Node, message: impl Into<String>) -> Problem {
        self.project.problem(node.key_position(), message)
    }

    /// Adds a warning that points at the key of a value, unless there is one with the same text.
    pub(crate) fn warn(&self, node: &Node, message: impl Into<String>) {
        let (message, mut warnings) = (message.into(), self.warnings.borrow_mut());
        if warnings.len() < limits::WARNINGS && warnings.iter().all(|warning| warning.message != message) {
            warnings.push(self.project.problem(node.key_position(), message));
        }
    }

    /// Returns the labels of an object, with that of the stack.
    pub(crate) fn labels(&self, node: &Node) -> Labels {
        let mut labels = string_map(node, "labels");
        labels.insert(STACK_LABEL.to_owned(), self.stack().to_owned());
        labels
    }

    pub(crate) fn duration(&self, node: &Node, key: &str) -> Result<Option<Duration>> {
        let Some(value) = node.get(key).filter(|value| !value.is_null()) else { return Ok(None) };
        let refusal = || self.refuse(value, format!("{key} must be a duration such as 30s, and not negative"));
        value.as_duration().map(Some).ok_or_else(refusal)
    }

    pub(crate) fn count(&self, node: &Node, key: &str) -> Result<Option<u64>> {
        let Some(value) = node.get(key).filter(|value| !value.is_null()) else { return Ok(None) };
        let count = value.as_int().and_then(|count| u64::try_from(count).ok());
        count.map(Some).ok_or_else(|| self.refuse(value, format!("{key} must be a whole number, and not negative")))
    }

    /// Returns the value that `choices` has for the word under `key`, in any letter case. An absent key is `None`.
    pub(crate) fn choice<T: Copy>(&self, node: &Node, key: &str, choices: &[(&str, T)]) -> Result<Option<T>> {
        let Some(value) = node.get(key).filter(|value| !scalar(value).is_empty()) else { return Ok(None) };
        if let Some((_, chosen)) = choices.iter().find(|(word, _)| scalar(value).eq_ignore_ascii_case(word)) {
            return Ok(Some(*chosen));
        }
        let words = Vec::from_iter(choices.iter().map(|(word, _)| *word));
        Err(self.refuse(value, format!("{key} cannot be {}: use {}", value.shown(), words.join(", "))))
    }

    /// Returns the word under `key`, spelled as in `words`. An absent key is `None`.
    pub(crate) fn word<'w>(&self, node: &Node, key: &str, words: &[&'w str]) -> Result<Option<&'w str>> {
        self.choice(node, key, &Vec::from_iter(words.iter().map(|word| (*word, *word))))
    }

    /// Returns an absolute path as seen from the project's folder, such as `conf` or `../conf`.
    pub(crate) fn relative(&self, path: &str) -> String {
        crate::source::relative(&self.project.directory, path)
    }

    /// Returns a path for a message: relative if it was written so, and never a variable's value.
    pub(crate) fn shown_path(&self, node: &Node) -> String {
        let relative = self.relative(&scalar(node));
        match (node.is_private, node.was_relative) {
            (true, _) => "the path in this variable".to_owned(),
            (false, true) if relative.starts_with("../") => relative,
            (false, true) => format!("./{relative}"),
            (false, false) => scalar(node),
        }
    }
}
