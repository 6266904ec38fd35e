//! The leader's timers: the times at which it has to decide again although nothing has changed.
//!
//! Each timer names its subject, so that a restart delay or a schedule causes a decision about one service, and not
//! about the whole swarm.

use std::collections::BTreeMap;

use skep_model::{ServiceId, Timestamp};

use crate::dirty::Dirty;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Service(ServiceId),
    Stack(String),
    /// Homes, moves, backups and standbys.
    Volumes,
    Everything,
}

/// The earliest time of each subject. A decision about a subject sets its timer again if it still needs one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timers(BTreeMap<Subject, Timestamp>);

impl Timers {
    pub(crate) fn set(&mut self, subject: Subject, at: Timestamp) {
        self.0.entry(subject).and_modify(|earlier| *earlier = at.min(*earlier)).or_insert(at);
    }

    pub(crate) fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(subject, at)| self.set(subject.clone(), *at));
    }

    /// Takes over the timers of a decision about `decided`. One about a part does not know when the rest is due, so the
    /// earlier timers stay.
    pub fn update(&mut self, new: &Self, decided: &Dirty) {
        if decided.everything {
            self.0.clear();
        }
        self.add(new);
    }

    pub fn next(&self) -> Option<Timestamp> {
        self.0.values().copied().min()
    }

    /// Removes the timers that are due, and marks their subjects.
    pub fn fire(&mut self, now: Timestamp, dirty: &mut Dirty) {
        self.0.retain(|subject, at| {
            if *at > now {
                return true;
            }
            match subject {
                Subject::Service(id) => dirty.mark_service(id),
                Subject::Stack(name) => drop(dirty.stacks.insert(name.clone())),
                Subject::Volumes => dirty.volumes = true,
                Subject::Everything => dirty.mark_all(),
            }
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(number: u128) -> Subject {
        Subject::Service(ServiceId::from_bits(number))
    }

    fn timers(all: &[(Subject, i64)]) -> Timers {
        Timers(all.iter().map(|(subject, at)| (subject.clone(), Timestamp::from_secs(*at))).collect())
    }

    #[test]
    fn a_timer_marks_only_its_subject() {
        let (mut kept, mut dirty) =
            (timers(&[(service(1), 3), (service(2), 4), (Subject::Everything, 9)]), Dirty::default());
        kept.fire(Timestamp::from_secs(3), &mut dirty);
        assert_eq!(dirty, Dirty { services: [ServiceId::from_bits(1)].into(), ..Dirty::default() });
        assert_eq!(kept.next(), Some(Timestamp::from_secs(4)));
    }

    #[test]
    fn only_a_decision_about_everything_drops_timers() {
        let mut kept = timers(&[(service(1), 3), (service(2), 4)]);
        kept.update(&timers(&[(service(1), 5)]), &Dirty::default());
        assert_eq!(kept, timers(&[(service(1), 3), (service(2), 4)]));
        kept.update(&timers(&[(service(1), 5)]), &Dirty::all());
        assert_eq!(kept, timers(&[(service(1), 5)]));
    }
}
