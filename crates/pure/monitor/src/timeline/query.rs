//! Selects the timeline entries that a user has asked for and is allowed to see.

use std::collections::BTreeMap;

use skep_model::Timestamp;
use skep_model::admin::access::Role;
use skep_model::monitoring::timeline::{EntryKind, TimelineEntry};

#[derive(Clone, Debug)]
pub struct Query {
    pub role: Role,
    pub since: Timestamp,
    pub until: Timestamp,
    /// The name of a stack, service, node or volume; empty for all.
    pub subject: String,
    /// Empty for all.
    pub kinds: Vec<EntryKind>,
    /// Text that the sentence or a line must contain, in any case.
    pub search: String,
    /// The number of newest entries.
    pub limit: usize,
}

impl Query {
    /// Asks for entries of any kind.
    pub fn between(role: Role, since: Option<Timestamp>, until: Option<Timestamp>, limit: usize) -> Self {
        Self {
            role,
            since: since.unwrap_or_default(),
            until: until.unwrap_or(Timestamp(i64::MAX)),
            subject: String::new(),
            kinds: Vec::new(),
            search: String::new(),
            limit,
        }
    }

    /// Takes the entries of each day, the newest day first, and returns the selection, the oldest entry first. The
    /// counts of one crash loop become one entry.
    pub fn select(&self, days: impl Iterator<Item = Vec<TimelineEntry>>) -> Vec<TimelineEntry> {
        /// Limit of the lines in one answer. Older entries come without theirs.
        const MAX_LINE_BYTES: usize = 16 << 20;
        let times = self.since.sortable()..=self.until.sortable();
        let newest_first = days.flat_map(|mut day| {
            day.retain(|entry| times.contains(&entry.time));
            day.sort_by(|one, other| one.time.cmp(&other.time));
            day.into_iter().rev()
        });
        let mut found: Vec<TimelineEntry> = Vec::new();
        let mut loops = BTreeMap::new();
        let mut line_bytes = 0;
        for mut entry in newest_first.filter_map(|entry| self.as_allowed(entry)).filter(|entry| self.matches(entry)) {
            if !entry.loop_began.is_empty() {
                let position = *loops.entry((entry.subject.clone(), entry.loop_began.clone())).or_insert(found.len());
                if let Some(newest) = found.get_mut(position) {
                    newest.count = newest.count.saturating_add(entry.count);
                    continue;
                }
            }
            if found.len() == self.limit {
                break;
            }
            line_bytes += entry.lines.iter().map(String::len).sum::<usize>();
            if line_bytes > MAX_LINE_BYTES && !entry.lines.is_empty() {
                entry.lines = vec!["(ask for fewer entries to get these lines)".to_owned()];
            }
            found.push(entry);
        }
        for entry in found.iter_mut().filter(|entry| !entry.loop_began.is_empty() && entry.count > 1) {
            entry.text = format!("{} failed {} more times. The last: {}", entry.subject, entry.count, entry.text);
        }
        found.reverse();
        found
    }

    /// Every role reads events. The audit log and the output of builds are for admins, and for the operators of the
    /// stack. Other lines are those of logs.
    fn as_allowed(&self, mut entry: TimelineEntry) -> Option<TimelineEntry> {
        let is_in_charge = self.role.may_change(&entry.stack);
        match entry.kind {
            EntryKind::Change if !is_in_charge => return None,
            EntryKind::Build if !is_in_charge => entry.lines.clear(),
            _ if !self.role.may_read_logs(&entry.stack) => entry.lines.clear(),
            _ => {}
        }
        Some(entry)
    }

    fn matches(&self, entry: &TimelineEntry) -> bool {
        let is_part = |name: &str, stack: &str| name.strip_prefix(stack).is_some_and(|rest| rest.starts_with('_'));
        let is_about = self.subject.is_empty()
            || [&entry.subject, &entry.stack, &entry.node].contains(&&self.subject)
            || (entry.stack.is_empty() && is_part(&entry.subject, &self.subject))
            || (entry.kind == EntryKind::Deploy
                && entry.subject == entry.stack
                && is_part(&self.subject, &entry.stack));
        let search = self.search.to_lowercase();
        let mut texts = [&entry.text].into_iter().chain(&entry.lines);
        let wants_details = !self.kinds.is_empty() || !self.search.is_empty();
        is_about
            && (wants_details || !entry.is_detail)
            && (self.kinds.is_empty() || self.kinds.contains(&entry.kind))
            && texts.any(|text| text.to_lowercase().contains(&search))
    }
}
