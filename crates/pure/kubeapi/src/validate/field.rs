//! `Field`, a helper for validating one field of an object. It holds the field's path and its new and old values, and
//! has the checks that many fields share.
//!
//! A missing field passes every check except `required`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde_json::Value;

use super::names::{self, Rule};
use crate::status::Cause;

/// Number of faults that an answer names.
const MAX_CAUSES: usize = 50;

#[derive(Clone)]
pub(super) struct Field<'a> {
    pub(super) value: &'a Value,
    /// `None` in a new object.
    pub(super) old: Option<&'a Value>,
    path: String,
    causes: &'a RefCell<Vec<Cause>>,
}

impl<'a> Field<'a> {
    pub(super) fn root(value: &'a Value, old: Option<&'a Value>, causes: &'a RefCell<Vec<Cause>>) -> Self {
        Self { value, old, path: String::new(), causes }
    }

    /// Follows a path with dots.
    pub(super) fn at(&self, path: &str) -> Self {
        let follow = |start: &'a Value| path.split('.').fold(start, |parent, key| &parent[key]);
        let whole = if self.path.is_empty() { path.to_owned() } else { format!("{}.{path}", self.path) };
        Self { value: follow(self.value), old: self.old.map(follow), path: whole, causes: self.causes }
    }

    /// The fields that exist among these, which are separated by spaces.
    pub(super) fn present(&self, paths: &str) -> Vec<Self> {
        paths.split(' ').map(|path| self.at(path)).filter(Self::is_set).collect()
    }

    fn element(&self, key: impl std::fmt::Display, value: &'a Value) -> Self {
        Self { value, old: None, path: format!("{}[{key}]", self.path), causes: self.causes }
    }

    pub(super) fn entry(&self, key: &str) -> Self {
        self.element(key, &self.value[key])
    }

    pub(super) fn keys(&self) -> Vec<&'a str> {
        self.value.as_object().into_iter().flatten().map(|(key, _)| key.as_str()).collect()
    }

    pub(super) fn items(&self) -> Vec<Self> {
        self.value.as_array().into_iter().flatten().enumerate().map(|(index, item)| self.element(index, item)).collect()
    }

    pub(super) fn text(&self) -> &'a str {
        self.value.as_str().unwrap_or("")
    }

    pub(super) fn is_set(&self) -> bool {
        !self.value.is_null() && *self.value != "" && self.value.as_array().is_none_or(|items| !items.is_empty())
    }

    pub(super) fn is_changed(&self) -> bool {
        self.old.is_some_and(|old| old != self.value)
    }

    fn add(&self, cause: Cause) {
        let mut causes = self.causes.borrow_mut();
        if causes.len() < MAX_CAUSES {
            causes.push(cause);
        }
    }

    pub(super) fn fail(&self, reason: &'static str, message: String) {
        self.add(Cause { reason, field: self.path.clone(), message });
    }

    pub(super) fn invalid_if(&self, is_wrong: bool, why: &str) {
        if is_wrong {
            self.add(Cause::invalid(&self.path, self.value, why));
        }
    }

    pub(super) fn forbidden_if(&self, is_wrong: bool, why: &str) {
        if is_wrong {
            self.add(Cause::forbidden(&self.path, why));
        }
    }

    pub(super) fn required_if(&self, is_missing: bool, why: &str) {
        if is_missing {
            self.add(Cause::required(&self.path, why));
        }
    }

    pub(super) fn required(&self) -> &Self {
        self.required_if(!self.is_set(), "");
        self
    }

    pub(super) fn immutable(&self) {
        self.invalid_if(self.is_changed(), "field is immutable");
    }

    /// Whether a member has changed, apart from these, which are separated by spaces.
    pub(super) fn is_changed_beside(&self, mutable: &str) -> bool {
        let earlier = self.old.and_then(Value::as_object).into_iter().flatten().map(|(key, _)| key.as_str());
        let mut fixed = earlier.chain(self.keys()).filter(|key| !mutable.split(' ').any(|free| free == *key));
        fixed.any(|key| self.at(key).is_changed())
    }

    pub(super) fn one_of(&self, values: &[&str]) {
        if !self.value.is_null() && !values.contains(&self.text()) {
            let listed = values.join("\", \"");
            self.fail(
                "FieldValueNotSupported",
                format!("Unsupported value: {}: supported values: \"{listed}\"", self.value),
            );
        }
    }

    /// Checks a text that belongs to this field, such as one of its keys.
    pub(super) fn check_text(&self, text: &str, rule: Rule) {
        if let Err(why) = rule(text) {
            self.add(Cause::invalid(&self.path, &text.into(), &why));
        }
    }

    pub(super) fn follows(&self, rule: Rule) {
        if self.is_set() {
            self.check_text(self.text(), rule);
        }
    }

    pub(super) fn at_least(&self, least: i64) {
        let is_less = self.value.as_i64().is_some_and(|number| number < least);
        self.invalid_if(is_less, &format!("must be greater than or equal to {least}"));
    }

    pub(super) fn within(&self, range: RangeInclusive<i64>) {
        let is_outside = self.value.as_i64().is_some_and(|number| !range.contains(&number));
        self.invalid_if(is_outside, &format!("must be between {} and {}, inclusive", range.start(), range.end()));
    }

    /// A port's number or name.
    pub(super) fn port(&self) {
        if self.value.is_string() { self.check_text(self.text(), names::port_name) } else { self.within(1..=65535) }
    }

    pub(super) fn protocol(&self) {
        self.one_of(&["SCTP", "TCP", "UDP"]);
    }

    pub(super) fn count_or_percent(&self) {
        let is_percent = self.text().strip_suffix('%').is_some_and(|digits| digits.parse::<u32>().is_ok());
        self.invalid_if(
            self.value.is_string() && !is_percent,
            "a valid percent string must be a numeric string followed by an ending '%'",
        );
        self.at_least(0);
    }

    /// A count or percentage of the pods that exist.
    pub(super) fn share(&self) {
        self.count_or_percent();
        let percent = self.text().trim_end_matches('%').parse::<u32>();
        self.invalid_if(percent.is_ok_and(|percent| percent > 100), "must not be greater than 100%");
    }

    pub(super) fn positive_quantity(&self) {
        self.invalid_if(self.text() == "0" || self.text().starts_with('-'), "must be greater than zero");
    }

    /// Checks each text of a list, also an empty one.
    pub(super) fn all_follow(&self, rule: Rule) {
        self.items().iter().for_each(|item| item.check_text(item.text(), rule));
    }

    /// Exactly one of these fields must be set.
    pub(super) fn union(&self, paths: &str, noun: &str) {
        let given = self.present(paths);
        self.required_if(given.is_empty(), &format!("must specify a {noun}"));
        given.iter().skip(1).for_each(|extra| extra.forbidden_if(true, &format!("may not specify more than 1 {noun}")));
    }
}

/// No two items may have the same text in the member `key`.
pub(super) fn unique(items: &[Field<'_>], key: &str) {
    let mut seen = BTreeSet::new();
    for repeated in items.iter().flat_map(|item| item.present(key)).filter(|field| !seen.insert(field.text())) {
        repeated.fail("FieldValueDuplicate", format!("Duplicate value: {}", repeated.value));
    }
}
