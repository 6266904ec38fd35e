//! Placeholders for the stack variables that are marked as secret. While a Compose project is loaded, a placeholder
//! stands in for each such value, so that no error message or spec can contain the value.

use std::collections::BTreeMap;

use skep_model::deploys::stack::variables::Variables;

/// A placeholder is this, the name, and [`END`]. It has no character at which a command or a mount is split.
const BEGIN: &str = "skep-secret-variable-";
const END: &str = "-placeholder";

/// Returns [`skep_compose::Options::overrides`].
pub(crate) fn overrides(variables: &Variables) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    for (name, variable) in variables {
        let value = if variable.is_secret { format!("{BEGIN}{name}{END}") } else { variable.value.clone() };
        values.insert(name.clone(), value);
    }
    values
}

/// Returns the text before the first placeholder, its name, and the text after it.
pub(crate) fn split(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once(BEGIN)?;
    rest.split_once(END).map(|(name, after)| (before, name, after))
}
