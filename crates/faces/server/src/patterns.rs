//! Matches the filters of list requests whose values are regular expressions, as in `docker ps --filter name=^web$`.

use regex::Regex;
use skep_api::Filters;

/// The values of one key. `None` if the key is not filtered on.
pub(crate) struct Patterns(Option<Vec<Regex>>);

impl Patterns {
    /// A value that is no valid expression matches only itself, as in Docker.
    pub(crate) fn of(filters: &Filters, key: &str) -> Self {
        let compile = |text: &str| Regex::new(text).or_else(|_| Regex::new(&format!("^{}$", regex::escape(text)))).ok();
        Self(filters.contains(key).then(|| filters.get(key).filter_map(compile).collect()))
    }

    pub(crate) fn admit(&self, text: &str) -> bool {
        self.0.as_ref().is_none_or(|patterns| patterns.iter().any(|pattern| pattern.is_match(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_matches_a_part_an_expression_or_its_own_text() {
        let filters = Filters::parse(r#"{"name":["^web$","db","a("]}"#).unwrap();
        let names = Patterns::of(&filters, "name");
        let admitted = ["web", "web2", "shop_db", "a(", "a(b"].map(|name| names.admit(name));
        assert_eq!(admitted, [true, false, true, true, false]);
        assert!(Patterns::of(&filters, "id").admit("anything"));
    }
}
