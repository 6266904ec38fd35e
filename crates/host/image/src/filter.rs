//! Parses and applies the filters of Docker's API, such as `{"label": ["a=b"]}`.

use skep_model::{Labels, Timestamp};

use super::Filters;

/// Set of filters. Refuses filters that an endpoint does not support, in moby's words.
pub struct Filter<'a> {
    filters: &'a Filters,
}

impl<'a> Filter<'a> {
    pub fn new(filters: &'a Filters, accepted: &[&str]) -> Result<Self, String> {
        match filters.keys().find(|key| !accepted.contains(&key.as_str())) {
            Some(key) => Err(format!("invalid filter '{key}'")),
            None => Ok(Self { filters }),
        }
    }

    pub fn values(&self, key: &str) -> &'a [String] {
        self.filters.get(key).map_or(&[], Vec::as_slice)
    }

    /// Parses a boolean filter. Contradictory and other values are refused.
    pub fn flag(&self, key: &str, default: bool) -> Result<bool, String> {
        match self.values(key) {
            [] => Ok(default),
            values if values.iter().all(|v| v == "1" || v == "true") => Ok(true),
            values if values.iter().all(|v| v == "0" || v == "false") => Ok(false),
            values => Err(format!("invalid filter '{key}={values:?}'")),
        }
    }

    /// Every `label=k` and `label=k=v` must match, and no `label!=…`.
    pub fn labels_match(&self, labels: &Labels) -> bool {
        let matches = |wanted: &String| match wanted.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|v| v == value),
            None => labels.contains_key(wanted),
        };
        self.values("label").iter().all(matches) && !self.values("label!").iter().any(matches)
    }

    /// Same as [`Self::until`], but of several values the earliest counts.
    pub(crate) fn earliest_until(&self, now: Timestamp) -> Result<Option<Timestamp>, String> {
        let parse =
            |text: &String| Timestamp::parse_moment(text, now).ok_or_else(|| format!("invalid filter 'until={text}'"));
        Ok(self.values("until").iter().map(parse).collect::<Result<Vec<_>, _>>()?.into_iter().min())
    }

    /// Parses `until`: a timestamp, Unix seconds, or a duration before now.
    pub fn until(&self, now: Timestamp) -> Result<Option<Timestamp>, String> {
        match self.values("until") {
            [] => Ok(None),
            [text] => {
                Timestamp::parse_moment(text, now).map(Some).ok_or_else(|| format!("invalid filter 'until={text}'"))
            }
            _ => Err("more than one until filter specified".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn until_accepts_times_and_durations() {
        let now = Timestamp::from_secs(10_000);
        for (text, seconds) in [("1h30m", 4600), ("5000", 5000), ("1970-01-01T00:00:09Z", 9), ("1970-01-01", 0)] {
            let filters = Filters::from([("until".to_owned(), vec![text.to_owned()])]);
            let until = Filter::new(&filters, &["until"]).ok().unwrap().until(now).unwrap();
            assert_eq!(until, Some(Timestamp::from_secs(seconds)), "{text}");
        }
        let filters = Filters::from([("until".to_owned(), vec!["soon".to_owned()])]);
        assert!(Filter::new(&filters, &["until"]).ok().unwrap().until(now).is_err());
        assert_eq!(Filter::new(&filters, &[]).err().unwrap(), "invalid filter 'until'");
    }
}
