//! `docker top`: lists processes as `ps` does with the same options. dockerd runs the host's `ps`, but skep reads
//! `/proc` itself, because a host may lack `ps`.
//!
//! A command's arguments may hold secrets, so skep's API server hides them from restricted users. The server removes
//! the arguments only from the last column, and the servers of earlier releases do the same. For that reason, this
//! module never puts the arguments into any other column. dockerd also shows them only in the last column, because it
//! cuts every other column at its first space.

mod columns;
mod options;
mod process;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use self::columns::{Field, Host};
pub(crate) use self::options::Options;
use self::process::Process;
use crate::container::Top;

/// Lists those of the processes that still exist. Blocks.
pub(crate) fn list(pids: &[i32], options: &Options, hides_arguments: bool) -> Top {
    let read = |pid: &i32| match options.has_threads {
        true => Process::read_threads(*pid),
        false => Vec::from_iter(Process::read(*pid)),
    };
    table(pids.iter().flat_map(read).collect(), options, &Host::read(), hides_arguments)
}

fn table(mut processes: Vec<Process>, options: &Options, host: &Host, hides_arguments: bool) -> Top {
    processes.sort_by_key(|process| (process.pid, process.thread));
    // The sort is stable, so the first key is applied last.
    for key in options.order.iter().rev() {
        match key.is_descending {
            true => processes.sort_by_cached_key(|process| std::cmp::Reverse(key.field.of(process, host))),
            false => processes.sort_by_cached_key(|process| key.field.of(process, host)),
        }
    }
    let rows = match options.is_tree {
        true => tree(&processes),
        false => processes.iter().map(|process| (process, 0)).collect(),
    };
    let line = |(process, depth): (&Process, usize)| {
        let cells = options.columns.iter().enumerate().map(|(position, column)| {
            let is_last = position + 1 == options.columns.len();
            let field =
                if options.has_short_commands && column.field == Field::Command { Field::Name } else { column.field };
            let text = match field {
                Field::Command if is_last && !hides_arguments => process.command_line(),
                field => field.of(process, host).text,
            };
            match field {
                Field::Command | Field::Name if depth > 0 => format!("{}\\_ {text}", "    ".repeat(depth - 1)),
                _ => text,
            }
        });
        cells.collect()
    };
    Top {
        titles: options.columns.iter().map(|column| column.title.clone()).collect(),
        processes: rows.into_iter().map(line).collect(),
    }
}

/// Puts each process below its parent, with its depth. Siblings keep their order.
fn tree(processes: &[Process]) -> Vec<(&Process, usize)> {
    let pids = BTreeSet::from_iter(processes.iter().map(|process| process.pid));
    let mut children: BTreeMap<Option<i64>, Vec<&Process>> = BTreeMap::new();
    for process in processes {
        children.entry(pids.contains(&process.parent).then_some(process.parent)).or_default().push(process);
    }
    let mut below = |parent: Option<i64>, depth: usize| {
        children.remove(&parent).unwrap_or_default().into_iter().rev().map(move |process| (process, depth))
    };
    let mut open = Vec::from_iter(below(None, 0));
    let mut rows = Vec::new();
    while let Some((process, depth)) = open.pop() {
        rows.push((process, depth));
        open.extend(below(Some(process.pid), depth + 1));
    }
    rows
}
