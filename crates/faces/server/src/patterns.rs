//! Matches the filters of list requests whose values are regular expressions, as in `docker ps --filter name=^web$`.

use regex::{RegexBuilder, RegexSet, RegexSetBuilder};
use skep_api::Filters;

use crate::error::{ApiError, Result};

/// Limit of all expressions of a key together. A short one such as `\w{900}` would otherwise take long to compile.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// The values of one key. `None` if the key is not filtered on.
pub(crate) struct Patterns(Option<RegexSet>);

impl Patterns {
    /// A value that is no valid expression matches only itself, as in Docker.
    pub(crate) fn of(filters: &Filters, key: &str) -> Result<Self> {
        if !filters.contains(key) {
            return Ok(Self(None));
        }
        let expression = |text: &str| match RegexBuilder::new(text).size_limit(0).build() {
            Err(regex::Error::Syntax(_)) => format!("^{}$", regex::escape(text)),
            _ => text.to_owned(),
        };
        let set = RegexSetBuilder::new(filters.get(key).map(expression)).size_limit(MAX_COMPILED_BYTES).build();
        let too_large =
            |_| ApiError::invalid(format!("the filter {key} is too large: use fewer or simpler expressions"));
        Ok(Self(Some(set.map_err(too_large)?)))
    }

    pub(crate) fn admit(&self, text: &str) -> bool {
        self.0.as_ref().is_none_or(|patterns| patterns.is_match(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_a_part_an_expression_or_its_own_text() {
        let filters = Filters::parse(r#"{"name":["^web$","db","a("]}"#).unwrap();
        let names = Patterns::of(&filters, "name").unwrap();
        let admitted = ["web", "web2", "shop_db", "a(", "a(b"].map(|name| names.admit(name));
        assert_eq!(admitted, [true, false, true, true, false]);
        assert!(Patterns::of(&filters, "id").unwrap().admit("anything"));
    }

    #[test]
    fn expressions_that_are_too_large_together_are_refused() {
        let filters = |values: Vec<String>| Filters::parse(&serde_json::json!({ "name": values }).to_string()).unwrap();
        let names = filters(Vec::from_iter((0..500).map(|number| format!("^shop_web-{number}$"))));
        assert!(Patterns::of(&names, "name").unwrap().admit("shop_web-499"));
        let large = filters(Vec::from_iter((0..500).map(|number| format!(r"\w{{9}}{number}"))));
        assert!(Patterns::of(&large, "name").is_err());
    }
}
