//! The `filters` query parameter, in both JSON forms that clients send, and moby's rules for matching.

use std::collections::{BTreeMap, BTreeSet};

use skep_model::text::parse_go_bool;
use skep_model::{Labels, Timestamp};

use crate::ConvertError;

/// Key -> accepted values. A key without values filters nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, BTreeSet<String>>);

impl Filters {
    /// Reads `{"name":["web"]}` or the older `{"name":{"web":true}}`; empty text is no filter.
    pub fn parse(text: &str) -> Result<Self, ConvertError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let bad = || ConvertError::Invalid("invalid filter".into());
        let value: serde_json::Value = serde_json::from_str(text).map_err(|_| bad())?;
        let serde_json::Value::Object(object) = value else {
            return if value.is_null() { Ok(Self::default()) } else { Err(bad()) };
        };
        let mut filters = Self::default();
        for (key, values) in object {
            let entry = filters.0.entry(key).or_default();
            match values {
                serde_json::Value::Array(list) => {
                    for item in list {
                        entry.insert(item.as_str().ok_or_else(bad)?.to_owned());
                    }
                }
                serde_json::Value::Object(set) => {
                    entry.extend(set.into_iter().filter(|(_, on)| on.as_bool() == Some(true)).map(|(value, _)| value));
                }
                serde_json::Value::Null => {}
                _ => return Err(bad()),
            }
        }
        filters.0.retain(|_, values| !values.is_empty());
        Ok(filters)
    }

    /// Refuses keys that are not in `accepted`, as moby does.
    pub fn validate(&self, accepted: &[&str]) -> Result<(), ConvertError> {
        match self.0.keys().find(|key| !accepted.contains(&key.as_str())) {
            Some(key) => ConvertError::invalid(format!("invalid filter '{key}'")),
            None => Ok(()),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    pub fn get(&self, key: &str) -> impl Iterator<Item = &str> {
        self.0.get(key).into_iter().flatten().map(String::as_str)
    }

    /// Keys and values, to forward the filters.
    pub fn entries(&self) -> impl Iterator<Item = (&str, impl Iterator<Item = &str>)> {
        self.0.iter().map(|(key, values)| (key.as_str(), values.iter().map(String::as_str)))
    }

    /// True if the key is not filtered on, or one of its values is `value`.
    pub fn exact(&self, key: &str, value: &str) -> bool {
        self.0.get(key).is_none_or(|values| values.contains(value))
    }

    /// True if the key is not filtered on, or `value` begins with one of its values (ids).
    pub fn prefix(&self, key: &str, value: &str) -> bool {
        self.0.get(key).is_none_or(|values| values.iter().any(|wanted| value.starts_with(wanted.as_str())))
    }

    /// True if `labels` has every `k` or `k=v` among the key's values.
    pub fn labels(&self, key: &str, labels: &Labels) -> bool {
        self.get(key).all(|wanted| match wanted.split_once('=') {
            Some((k, v)) => labels.get(k).is_some_and(|have| have == v),
            None => labels.contains_key(wanted),
        })
    }

    /// Value of a boolean filter such as `dangling=true`; `None` if it is absent. Values that are no booleans are
    /// ignored beside one that is, as in moby.
    pub fn flag(&self, key: &str) -> Result<Option<bool>, ConvertError> {
        let Some(first) = self.get(key).next() else { return Ok(None) };
        let meanings = BTreeSet::from_iter(self.get(key).filter_map(parse_go_bool));
        match meanings.len() {
            1 => Ok(meanings.first().copied()),
            _ => ConvertError::invalid(format!("invalid filter '{key}={first}'")),
        }
    }

    /// Puts the values of a key that names one of swarmkit's enumerations in lower case, and drops an empty one.
    /// Refuses a value that `is_known` does not take.
    pub fn fold_words(&mut self, key: &str, is_known: impl Fn(&str) -> bool) -> Result<(), ConvertError> {
        let given = Vec::from_iter(self.0.remove(key).into_iter().flatten().filter(|word| !word.is_empty()));
        for word in given {
            let folded = word.to_ascii_lowercase();
            if !is_known(&folded) {
                return ConvertError::invalid(format!("Invalid {key} filter: '{word}'"));
            }
            self.0.entry(key.to_owned()).or_default().insert(folded);
        }
        Ok(())
    }

    /// The filter `until` of a prune. Every value is a limit, also `0`.
    pub fn until(&self, now: Timestamp) -> Result<Option<Timestamp>, ConvertError> {
        match Vec::from_iter(self.get("until"))[..] {
            [] => Ok(None),
            [text] => crate::time::moment(text, now).map(Some),
            _ => ConvertError::invalid("more than one until filter specified"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_mean_the_same() {
        let list = Filters::parse(r#"{"name":["web","db"]}"#).unwrap();
        let set = Filters::parse(r#"{"name":{"web":true,"db":true}}"#).unwrap();
        assert_eq!(list, set);
        assert_eq!(list.get("name").collect::<Vec<_>>(), ["db", "web"]);
        assert_eq!(Filters::parse("").unwrap(), Filters::default());
        assert!(Filters::parse("[]").is_err() && Filters::parse(r#"{"a":1}"#).is_err());
    }

    #[test]
    fn matching() {
        let f = Filters::parse(r#"{"label":["a=1","b"],"id":["abc"],"dangling":["true"]}"#).unwrap();
        let labels: Labels = [("a".into(), "1".into()), ("b".into(), "x".into())].into();
        assert!(f.labels("label", &labels));
        assert!(!f.labels("label", &[("a".into(), "1".into())].into()));
        assert!(f.prefix("id", "abcdef") && !f.prefix("id", "xabc"));
        assert!(f.exact("name", "anything"));
        assert_eq!(f.flag("dangling").unwrap(), Some(true));
        assert_eq!(f.validate(&["label", "id"]).unwrap_err().to_string(), "invalid filter 'dangling'");
    }

    #[test]
    fn words_of_the_swarm_have_any_case_and_an_empty_one_filters_nothing() {
        let folded = |values: &str| {
            let mut filters = Filters::parse(&format!(r#"{{"role":[{values}]}}"#)).unwrap();
            let known = filters.fold_words("role", |word| word == "manager");
            known.map(|()| [filters.exact("role", "manager"), filters.exact("role", "worker")])
        };
        assert_eq!(folded(r#""Manager""#), Ok([true, false]));
        assert_eq!(folded(r#""""#), Ok([true, true]));
        assert_eq!(folded(r#""Boss""#), ConvertError::invalid("Invalid role filter: 'Boss'"));
    }

    #[test]
    fn a_flag_may_be_repeated_but_not_contradicted() {
        let flag = |values: &str| Filters::parse(&format!(r#"{{"a":[{values}]}}"#)).unwrap().flag("a").ok();
        assert_eq!([r#""1","true""#, r#""1","0""#, r#""x""#].map(flag), [Some(Some(true)), None, None]);
    }

    #[test]
    fn a_prune_until_the_beginning_of_time_has_a_limit() {
        let until = |text: &str| Filters::parse(&format!(r#"{{"until":["{text}"]}}"#)).unwrap().until(Timestamp(9));
        assert_eq!(until("0"), Ok(Some(Timestamp::ZERO)));
        assert_eq!(until("2020-01-01T10:00"), Ok(Timestamp::parse_rfc3339("2020-01-01T10:00:00Z")));
        assert!(until("").is_err());
    }
}
