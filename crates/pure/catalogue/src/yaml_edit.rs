//! Changes entries of a YAML file, and keeps its other lines with their comments and anchors.

use std::collections::BTreeSet;
use std::ops::Range;

use skep_compose::{Node, read_yaml, write_yaml};

/// Edits the YAML `text`, which parses as `old`, so that it parses as `new`.
///
/// It replaces only the lines of the changed entries, and parses the result. The result can differ from `new`, for
/// example if a changed mapping is written in braces, or has an anchor that other entries use. In that case the whole
/// file is generated from `new`, and loses its comments.
pub(crate) fn rewrite(text: &str, old: &Node, new: &Node) -> String {
    let lines = Vec::from_iter(text.lines());
    let mut replacements = Vec::new();
    compare(&lines, 0..lines.len(), old, new, &mut replacements);
    replacements.sort_by_key(|replacement| (replacement.lines.start, replacement.lines.end));
    let mut edited = String::new();
    let mut next = 0;
    for replacement in replacements {
        edited.extend(lines.iter().take(replacement.lines.start).skip(next).flat_map(|line| [*line, "\n"]));
        edited += &replacement.text;
        next = replacement.lines.end;
    }
    edited.extend(lines.iter().skip(next).flat_map(|line| [*line, "\n"]));
    match read_yaml("", edited.clone()).as_deref() {
        Ok([result]) if result == new => edited.trim_start_matches('\n').to_owned(),
        _ => write_yaml(new),
    }
}

struct Replacement {
    /// Counted from 0. It is empty for a new entry.
    lines: Range<usize>,
    text: String,
}

/// Finds the replacements in a mapping that is written in the lines `block`.
fn compare(lines: &[&str], block: Range<usize>, old: &Node, new: &Node, replacements: &mut Vec<Replacement>) {
    let indent = lines[block.clone()].iter().find(|line| has_content(line)).map_or(0, |line| indent_of(line));
    for key in BTreeSet::from_iter(old.entries().chain(new.entries()).map(|(key, _)| key)) {
        let (before, after) = (old.get(key), new.get(key));
        if before == after {
            continue;
        }
        // An entry that is written elsewhere was merged in with `<<`. An own entry wins over it.
        let first_line = before.map(|node| (node.key_position().line as usize).saturating_sub(1));
        let written = match first_line {
            Some(first) if block.contains(&first) => first..end_of_entry(&lines[..block.end], first),
            _ => block.end..block.end,
        };
        match (before, after) {
            (Some(before), Some(after)) if written.len() > 1 && before.as_map().and(after.as_map()).is_some() => {
                compare(lines, written.start + 1..written.end, before, after, replacements);
            }
            _ => {
                let text = after.map(|value| entry(key, value, indent)).unwrap_or_default();
                replacements.push(Replacement { lines: written, text });
            }
        }
    }
}

/// Returns the number of the line after the entry that begins in the line `first`.
fn end_of_entry(lines: &[&str], first: usize) -> usize {
    let indent = indent_of(lines[first]);
    // The items of a list may have the indentation of its key.
    let is_inside = |line: &str| {
        !line.trim().is_empty()
            && (indent_of(line) > indent || line.get(indent..).is_some_and(|it| it.starts_with('-')))
    };
    let following = (first + 1..lines.len()).take_while(|at| is_inside(lines[*at]) || !has_content(lines[*at]));
    following.filter(|at| is_inside(lines[*at])).last().unwrap_or(first) + 1
}

fn entry(key: &str, value: &Node, indent: usize) -> String {
    let mut mapping = Node::default();
    mapping.insert(key, value.clone());
    write_yaml(&mapping).lines().map(|line| " ".repeat(indent) + line + "\n").collect()
}

fn has_content(line: &str) -> bool {
    !line.trim().is_empty() && !line.trim_start().starts_with('#')
}

fn indent_of(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}
