//! Counts the failed DNS look-ups of containers. From these counts the leader notices a dead name server or a mistyped
//! name.

use std::collections::BTreeSet;

use skep_model::monitoring::signals::UnknownNames;

/// Limit of the remembered names. They are all forgotten when it is reached.
const MAX_NAMES: usize = 1000;
/// Position of the name in a query.
const NAME_START: usize = 12;
/// Position of the number of answers in a reply.
const ANSWER_COUNT: std::ops::Range<usize> = 6..8;

#[derive(Debug, Default)]
pub(super) struct Lookups {
    answered: u64,
    failed: u64,
    answered_names: BTreeSet<Vec<u8>>,
}

impl Lookups {
    /// A name that has never had an answer may be broken by itself, so its failure counts only if no name has had one.
    pub(super) fn count(&mut self, query: &[u8], is_answered: bool) {
        let name = query.get(NAME_START..).and_then(|rest| rest.split(|byte| *byte == 0).next()).unwrap_or_default();
        // Some servers fail on a name such as `db`, instead of denying that it exists.
        if name.first().is_none_or(|first_label| usize::from(*first_label) + 1 >= name.len()) {
            return;
        }
        let name = name.to_ascii_lowercase();
        if is_answered {
            if self.answered_names.len() >= MAX_NAMES {
                self.answered_names.clear();
            }
            self.answered_names.insert(name);
            self.answered += 1;
        } else if self.answered_names.is_empty() || self.answered_names.contains(&name) {
            self.failed += 1;
        }
    }

    pub(super) fn counts(&self) -> (u64, u64) {
        (self.answered + self.failed, self.failed)
    }
}

/// Takes the reply of the outside servers to one container's question for the IPv4 address of `name`.
pub(super) fn count_unknown(unknown: &mut UnknownNames, name: &str, reply: Option<&[u8]>) {
    let is_found = reply.and_then(|reply| reply.get(ANSWER_COUNT)).is_some_and(|count| count != [0, 0]);
    if is_found && name.split('.').next() == Some(&unknown.last) {
        // The client has tried again with a search domain.
        *unknown = UnknownNames::default();
    } else if !is_found && !name.is_empty() && !name.contains('.') {
        *unknown = UnknownNames { count: unknown.count + 1, last: name.to_owned() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_failure_of_a_name_that_used_to_work_counts() {
        let mut lookups = Lookups::default();
        let counts =
            [("\x02db", false), ("\x03pay\x04test", true), ("\x04dead\x04test", false), ("\x03PAY\x04test", false)]
                .map(|(name, is_answered)| {
                    lookups.count(format!("{:NAME_START$}{name}\0", "").as_bytes(), is_answered);
                    lookups.counts()
                });
        assert_eq!(counts, [(0, 0), (1, 0), (1, 0), (2, 1)]);
    }

    #[test]
    fn a_name_without_a_dot_is_unknown_until_a_search_domain_finds_it() {
        let mut unknown = UnknownNames::default();
        let counts =
            [("nas", 0), ("gone.test", 0), ("nas", 0), ("pay.test", 1), ("nas.lan", 1)].map(|(name, answers)| {
                count_unknown(&mut unknown, name, Some(&[0, 0, 0, 0, 0, 1, 0, answers]));
                unknown.count
            });
        assert_eq!(counts, [1, 1, 2, 2, 0]);
    }
}
