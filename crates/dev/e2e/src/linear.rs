//! Checks whether a history of concurrent operations on one register is linearizable, as Herlihy and Wing define it.
//!
//! In a linearizable history, each operation takes effect at one moment between its call and its response, and each
//! response is the one that a single register would give. The check searches for such an order with the algorithm of
//! Wing and Gong, and uses Lowe's cache of visited states.

use std::collections::HashSet;

/// An operation on the register and its result. Values are small numbers. The register starts with 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Returned this value.
    Read(u32),
    /// Replaced `from` by `to`.
    Swapped { from: u32, to: u32 },
    /// Refused, because the value was not `from`.
    Refused { from: u32 },
    /// Without a clear response: it took effect at some moment after the call, or never.
    Unknown { from: u32, to: u32 },
}

/// An operation with its times, counted from any common start.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub called_ns: u128,
    /// Ignored for `Action::Unknown`.
    pub answered_ns: u128,
    pub action: Action,
}

impl Operation {
    fn latest(&self) -> u128 {
        if matches!(self.action, Action::Unknown { .. }) { u128::MAX } else { self.answered_ns }
    }

    /// Returns the value after the operation, or `None` if it cannot happen while the register has `value`.
    fn apply(&self, value: u32) -> Option<u32> {
        match self.action {
            Action::Read(seen) => (seen == value).then_some(value),
            Action::Swapped { from, to } | Action::Unknown { from, to } => (from == value).then_some(to),
            Action::Refused { from } => (from != value).then_some(value),
        }
    }
}

/// Checks that the history is linearizable. The error lists the longest order that was found, and the operations that
/// would have to come next.
pub fn check(history: &[Operation]) -> Result<(), String> {
    let mut search = Search { history, tried: HashSet::new(), longest: Vec::new() };
    if search.go_on(&mut vec![false; history.len()], 0, &mut Vec::new()) {
        return Ok(());
    }
    let line: Vec<String> = search.longest.iter().rev().take(6).rev().map(|i| format!("{:?}", history[*i])).collect();
    let after: Vec<String> = (0..history.len())
        .filter(|i| !search.longest.contains(i) && !matches!(history[*i].action, Action::Unknown { .. }))
        .map(|i| format!("{:?}", history[i]))
        .take(6)
        .collect();
    Err(format!("no line: after\n  {}\nnone of these fits:\n  {}", line.join("\n  "), after.join("\n  ")))
}

struct Search<'a> {
    history: &'a [Operation],
    tried: HashSet<(Vec<bool>, u32)>,
    longest: Vec<usize>,
}

impl Search<'_> {
    fn go_on(&mut self, done: &mut Vec<bool>, value: u32, line: &mut Vec<usize>) -> bool {
        if line.len() > self.longest.len() {
            self.longest.clone_from(line);
        }
        let open = |i: &usize| !done[*i];
        // Operations with an unknown result may never have happened.
        if (0..done.len()).filter(open).all(|i| matches!(self.history[i].action, Action::Unknown { .. })) {
            return true;
        }
        if !self.tried.insert((done.clone(), value)) {
            return false;
        }
        // An operation must come before all others that were called after its response.
        let first_answer = (0..done.len()).filter(open).map(|i| self.history[i].latest()).min().unwrap_or(u128::MAX);
        let candidates: Vec<usize> =
            (0..done.len()).filter(open).filter(|i| self.history[*i].called_ns <= first_answer).collect();
        for i in candidates {
            let Some(next) = self.history[i].apply(value) else { continue };
            done[i] = true;
            line.push(i);
            if self.go_on(done, next, line) {
                return true;
            }
            line.pop();
            done[i] = false;
            // An operation that changes nothing can always come at the first place where it fits. If that leads
            // nowhere, no other order does.
            if next == value && matches!(self.history[i].action, Action::Read(_) | Action::Refused { .. }) {
                return false;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::Action::*;
    use super::*;

    /// Time of the call, time of the response, action.
    type Row = (u128, u128, Action);

    fn history(rows: &[Row]) -> Vec<Operation> {
        rows.iter().map(|&(called_ns, answered_ns, action)| Operation { called_ns, answered_ns, action }).collect()
    }

    #[test]
    fn linearizable_histories_are_accepted() {
        let one_of_two = [(0, 10, Swapped { from: 0, to: 1 }), (0, 10, Refused { from: 0 }), (11, 12, Read(1))];
        assert!(check(&history(&one_of_two)).is_ok());
        // The write took effect before its response.
        assert!(check(&history(&[(0, 20, Swapped { from: 0, to: 1 }), (5, 6, Read(1)), (7, 8, Read(1))])).is_ok());
        // The write without a response took effect long after, or never.
        let late = [(0, 1, Unknown { from: 0, to: 1 }), (2, 3, Read(0)), (4, 5, Read(1))];
        assert!(check(&history(&late)).is_ok());
        assert!(check(&history(&late[..2])).is_ok());
    }

    #[test]
    fn other_histories_are_rejected() {
        let bad: [(&str, &[Row]); 6] = [
            ("two for one", &[(0, 10, Swapped { from: 0, to: 1 }), (0, 10, Swapped { from: 0, to: 2 })]),
            ("a stale read", &[(0, 1, Swapped { from: 0, to: 1 }), (2, 3, Read(0))]),
            ("a lost write", &[(0, 1, Swapped { from: 0, to: 1 }), (2, 3, Swapped { from: 0, to: 2 })]),
            ("a refusal without reason", &[(0, 1, Refused { from: 0 }), (2, 3, Swapped { from: 0, to: 1 })]),
            ("refused and done all the same", &[(0, 1, Refused { from: 0 }), (2, 3, Read(1))]),
            ("back in time", &[(0, 9, Swapped { from: 0, to: 1 }), (2, 3, Read(1)), (4, 5, Read(0))]),
        ];
        for (what, rows) in bad {
            assert!(check(&history(rows)).is_err(), "{what}");
        }
    }
}
