//! The variables for interpolation, in their order of precedence: the caller's environment, the project's env files,
//! and the env files of an included project.

use std::collections::BTreeMap;

use crate::files::Files;

pub(crate) type Values = BTreeMap<String, String>;

pub(crate) struct Variables<'a> {
    files: &'a dyn Files,
    /// Variables of the including project, which win over `own`.
    outer: Option<&'a Variables<'a>>,
    own: Values,
    /// See [`crate::Options::overrides`].
    pub(crate) overrides: Values,
    /// Value of `COMPOSE_PROJECT_NAME` once the name is decided. It wins over the environment.
    pub(crate) project_name: Option<String>,
}

impl<'a> Variables<'a> {
    pub(crate) fn new(files: &'a dyn Files) -> Variables<'a> {
        Variables { files, outer: None, own: Values::new(), overrides: Values::new(), project_name: None }
    }

    /// Returns the variables for a project that this one includes.
    pub(crate) fn inner(&'a self) -> Variables<'a> {
        Variables { outer: Some(self), ..Variables::new(self.files) }
    }

    /// Adds variables below all that are there.
    pub(crate) fn add_defaults(&mut self, values: Values) {
        for (name, value) in values {
            self.own.entry(name).or_insert(value);
        }
    }

    /// Returns a variable of the caller's environment, which no env file can set.
    pub(crate) fn of_caller(&self, name: &str) -> Option<String> {
        self.files.variable(name)
    }

    pub(crate) fn get(&self, name: &str) -> Option<String> {
        let above = match self.outer {
            Some(outer) => outer.get(name),
            None if name == "COMPOSE_PROJECT_NAME" && self.project_name.is_some() => self.project_name.clone(),
            // No environment holds such a name.
            None if name.is_empty() || name.contains(['=', '\0']) => None,
            None => self.files.variable(name),
        };
        self.overrides.get(name).cloned().or(above).or_else(|| self.own.get(name).cloned())
    }
}
