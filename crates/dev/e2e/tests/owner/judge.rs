//! The oracle of the data-loss test. It checks what containers see and what commands print against the six rules for
//! data safety in `docs/reference/databases.md`. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    StaysInUse,
    StartsOnItsData,
    OneWriter,
    Undo,
    Consent,
    Protected,
    ReplacedKey,
    ForeignKey,
}

#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) rule: Rule,
    pub(crate) text: String,
}

pub(crate) type Verdict<T = ()> = Result<T, Fault>;

impl Rule {
    pub(crate) fn demands(self, holds: bool, otherwise: impl Into<String>) -> Verdict {
        if holds { Ok(()) } else { Err(Fault { rule: self, text: otherwise.into() }) }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = match self.rule {
            Rule::StaysInUse => "1 (what a task wrote stays in use, and shipped files arrive)",
            Rule::StartsOnItsData => "2 (a task starts on its data, or waits and says why)",
            Rule::OneWriter => "3 (one writer, and plain containers reach the data or name its home)",
            Rule::Undo => "4 (a mistake can be undone)",
            Rule::Consent => "5 (consent is specific, and harmless commands need none)",
            Rule::Protected => "6 (protected data stays so, and a restore gives what the table claimed)",
            Rule::ReplacedKey => "A for keys (a replaced key never runs again)",
            Rule::ForeignKey => "B for keys (no stack gets another's key)",
        };
        write!(f, "Rule {rule} is broken: {}", self.text)
    }
}

/// A container that keeps or reads a ledger.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keeper {
    /// Counts the containers in the order of their starts.
    pub(crate) number: usize,
    pub(crate) service: String,
    pub(crate) host: usize,
    /// Name of the data that the owner means it to have.
    pub(crate) ledger: String,
    /// The volume that it really has, for the owner's commands.
    pub(crate) volume: Option<String>,
    pub(crate) is_task: bool,
    pub(crate) writes: bool,
    pub(crate) reach: Reach,
    /// Its environment, by name.
    pub(crate) variables: BTreeMap<String, String>,
}

/// The hosts on which a container's mount means the swarm's data.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Reach {
    #[default]
    Everywhere,
    /// A plain container with a folder of the host.
    WhereTheDataIs,
    /// A plain container with the project's own folder, with an anonymous volume, or anything on the laptop.
    Nowhere,
}

impl fmt::Display for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.is_task { "task" } else { "plain container" };
        write!(f, "a {noun} of {} on node{}", self.service, self.host)
    }
}

/// The ledger of tasks whose data the owner has agreed to replace. They may have any rows.
pub(crate) const GIVEN_UP: &str = "given-up";

pub(crate) type Rows = BTreeSet<String>;

#[derive(Clone, Default)]
pub(crate) struct Ledger {
    acknowledged: Rows,
    /// Also has the rows whose writer ended before it answered.
    attempted: Rows,
    /// Host of the last write.
    host: usize,
}

#[derive(Default)]
pub(crate) struct Judge {
    ledgers: BTreeMap<String, Ledger>,
    /// False before the first deploy. Every row that is written until then must come along.
    pub(crate) is_live: bool,
    /// The service of which the owner has asked for several replicas.
    pub(crate) scaled: Option<String>,
}

impl Judge {
    fn has_swarms_data(&self, keeper: &Keeper) -> bool {
        match keeper.reach {
            Reach::Everywhere => true,
            Reach::WhereTheDataIs => self.ledgers.get(&keeper.ledger).is_some_and(|ledger| ledger.host == keeper.host),
            Reach::Nowhere => false,
        }
    }

    pub(crate) fn wrote(&mut self, keeper: &Keeper, row: &str, is_acknowledged: bool) {
        if self.is_live && !self.has_swarms_data(keeper) {
            return;
        }
        let ledger = self.ledgers.entry(keeper.ledger.clone()).or_default();
        ledger.host = keeper.host;
        ledger.attempted.insert(row.to_owned());
        if is_acknowledged {
            ledger.acknowledged.insert(row.to_owned());
        }
    }

    pub(crate) fn ledger(&self, name: &str) -> Ledger {
        self.ledgers.get(name).cloned().unwrap_or_default()
    }

    /// Demands exactly the rows of an earlier time from now on.
    pub(crate) fn rewind(&mut self, name: &str, earlier: Ledger) {
        self.ledgers.insert(name.to_owned(), earlier);
    }

    pub(crate) fn allow_given_up_rows(&mut self, ledger: &str) {
        let rows = self.ledgers.remove(GIVEN_UP).unwrap_or_default().attempted;
        self.ledgers.entry(ledger.to_owned()).or_default().attempted.extend(rows);
    }

    /// Judges the rows that a container finds in one place.
    pub(crate) fn sees(&self, keeper: &Keeper, place: &str, rows: &Rows) -> Verdict {
        let Some(ledger) = self.ledgers.get(&keeper.ledger) else { return Ok(()) };
        if keeper.ledger == GIVEN_UP || !self.has_swarms_data(keeper) {
            return Ok(());
        }
        let foreign = Vec::from_iter(rows.difference(&ledger.attempted));
        let missing = Vec::from_iter(ledger.acknowledged.difference(rows));
        let rule = if !keeper.is_task {
            Rule::OneWriter
        } else if foreign.is_empty() && (rows.is_empty() || keeper.host != ledger.host) {
            Rule::StartsOnItsData
        } else {
            Rule::StaysInUse
        };
        let (name, count) = (&keeper.ledger, ledger.acknowledged.len());
        rule.demands(foreign.is_empty(), format!("{keeper} has {foreign:?} of another copy of {name} in {place}"))?;
        rule.demands(
            missing.is_empty(),
            format!("{keeper} lacks {} of {count} rows of {name} in {place}", missing.len()),
        )
    }

    /// Judges two containers that run at the same time.
    pub(crate) fn overlap(&self, new: &Keeper, old: &Keeper) -> Verdict {
        let both_write = [new, old].iter().all(|keeper| keeper.writes && self.has_swarms_data(keeper));
        let is_wanted = new.is_task && old.is_task && self.scaled.as_ref() == Some(&new.service);
        let is_second_writer = both_write && new.ledger == old.ledger && !is_wanted;
        Rule::OneWriter.demands(!is_second_writer, format!("{new} writes to {} beside {old}", new.ledger))
    }
}

/// Judges a refusal. `names` are the ways to name the data at risk.
pub(crate) fn refusal(output: &str, names: &[String], before: &[String], after: &[String]) -> Verdict {
    let is_named = names.iter().any(|name| output.contains(name));
    Rule::Consent.demands(is_named, format!("the refusal names none of {names:?}"))?;
    let changed = Vec::from_iter(before.iter().chain(after).filter(|it| !before.contains(it) || !after.contains(it)));
    Rule::Consent.demands(changed.is_empty(), format!("a refused command changed {changed:#?}"))
}

#[test]
fn the_judge_notices_lost_rows_foreign_rows_a_second_writer_and_a_bad_refusal() {
    let broken = |verdict: Verdict| verdict.err().map(|fault| fault.rule);
    let task = Keeper { is_task: true, writes: true, ..Keeper::default() };
    let plain = Keeper { is_task: false, ..task.clone() };
    let laptop = Keeper { reach: Reach::Nowhere, ..plain.clone() };
    let mut judge = Judge::default();
    judge.wrote(&laptop, "early", true);
    judge.is_live = true;
    judge.wrote(&task, "order", true);
    judge.wrote(&task, "unsure", false);
    judge.wrote(&laptop, "trial", true);
    for (rows, rule) in [
        ("early order", None),
        ("early order unsure", None),
        ("order", Some(Rule::StaysInUse)),
        ("early order trial", Some(Rule::StaysInUse)),
        ("", Some(Rule::StartsOnItsData)),
    ] {
        assert_eq!(broken(judge.sees(&task, "", &rows.split_whitespace().map(String::from).collect())), rule, "{rows}");
    }
    assert_eq!(broken(judge.overlap(&task, &plain)), Some(Rule::OneWriter));
    assert_eq!(broken(judge.overlap(&laptop, &task)), None);
    let names = ["uploads".to_owned()];
    assert_eq!(broken(refusal("./uploads has changed", &names, &[], &[])), None);
    assert_eq!(broken(refusal("conflict", &names, &[], &[])), Some(Rule::Consent));
    assert_eq!(broken(refusal("./uploads has changed", &names, &[], &names)), Some(Rule::Consent));
}
