//! The options that choose which requests and which fields appear in the proxy's access log.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::Result;
use crate::options::Options;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Keep,
    Drop,
    Redact,
}

const MODES: [(&str, Mode); 3] = [("keep", Mode::Keep), ("drop", Mode::Drop), ("redact", Mode::Redact)];

/// Modes by name in lower case. The empty name has the default.
#[derive(Clone, Default, PartialEq)]
struct Modes(BTreeMap<String, Mode>);

#[derive(Clone, Default, PartialEq)]
pub struct Selection {
    statuses: Vec<RangeInclusive<u16>>,
    keeps_retries: bool,
    min_duration: Option<Duration>,
    fields: Modes,
    headers: Modes,
}

impl Modes {
    fn read(options: &mut Options, section: &str) -> Result<Self> {
        let mut modes = BTreeMap::new();
        modes.extend(options.choice(&format!("{section}.defaultmode"), &MODES)?.map(|mode| (String::new(), mode)));
        for (name, option) in options.named(&format!("{section}.names")) {
            modes.extend(option.read(|option| option.choice("", &MODES))?.map(|mode| (name, mode)));
        }
        Ok(Self(modes))
    }

    fn of(&self, name: &str) -> Option<Mode> {
        self.0.get(&name.to_ascii_lowercase()).or(self.0.get("")).copied()
    }
}

impl Selection {
    pub(crate) fn read(options: &mut Options) -> Result<Self> {
        let range = |text: &String| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some(first.trim().parse::<u16>().ok()?..=last.trim().parse().ok()?)
        };
        let statuses: Option<Vec<_>> = options.words("filters.statuscodes").iter().map(range).collect();
        Ok(Self {
            statuses: statuses.ok_or_else(|| options.invalid("filters.statuscodes", "must be like 200,400-599"))?,
            keeps_retries: options.flag("filters.retryattempts")?,
            min_duration: options.duration("filters.minduration")?.filter(|duration| !duration.is_zero()),
            fields: Modes::read(options, "fields")?,
            headers: Modes::read(options, "fields.headers")?,
        })
    }

    /// Whether a request is logged: if there is no filter, or if any filter matches.
    pub fn keeps_line(&self, status: u16, retries: u32, duration: Duration) -> bool {
        let has_filter = !self.statuses.is_empty() || self.keeps_retries || self.min_duration.is_some();
        !has_filter
            || self.statuses.iter().any(|range| range.contains(&status))
            || (self.keeps_retries && retries > 0)
            || self.min_duration.is_some_and(|least| duration > least)
    }

    pub fn keeps_field(&self, name: &str) -> bool {
        self.fields.of(name).is_none_or(|mode| mode == Mode::Keep)
    }

    /// Returns what the log shows of a request's header, if anything. `is_usual` is true for the headers that the log
    /// has without any option.
    pub fn header<'a>(&self, name: &str, value: &'a str, is_usual: bool) -> Option<&'a str> {
        match self.headers.of(name) {
            None => is_usual.then_some(value),
            Some(Mode::Keep) => Some(value),
            Some(Mode::Redact) => Some("REDACTED"),
            Some(Mode::Drop) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_choose_lines_and_modes_choose_fields() {
        let pairs = [
            ("filters.statusCodes", "204,500-599"),
            ("filters.minDuration", "1s"),
            ("fields.names.ClientUsername", "drop"),
            ("fields.headers.defaultMode", "keep"),
            ("fields.headers.names.Authorization", "redact"),
        ];
        let labels = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let log = Options::new(&labels).read(Selection::read).unwrap();
        let kept = [(200, 0), (204, 0), (502, 0), (200, 2)]
            .map(|(status, seconds)| log.keeps_line(status, 1, Duration::from_secs(seconds)));
        assert_eq!(kept, [false, true, true, true]);
        assert!(!log.keeps_field("ClientUsername") && log.keeps_field("ClientHost"));
        assert_eq!(log.header("authorization", "secret", false), Some("REDACTED"));
        assert_eq!(Selection::default().header("cookie", "secret", false), None);
    }
}
