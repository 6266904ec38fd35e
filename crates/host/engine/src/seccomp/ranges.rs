//! Shortens a compiled seccomp filter by testing ranges of system call numbers instead of single numbers.
//!
//! libseccomp compares a call's number with each allowed number in turn. When a filter is loaded, the kernel runs the
//! filter once for every system call number, which takes milliseconds with so many comparisons. Ranges need far fewer
//! comparisons, because most of the allowed numbers are consecutive.

use std::collections::BTreeSet;

const JUMP_CLASS: u16 = 0x05;
const CLASS_MASK: u16 = 0x07;
const JUMP: u16 = 0x05;
const IF_EQUAL: u16 = 0x15;
const IF_GREATER: u16 = 0x25;
const IF_AT_LEAST: u16 = 0x35;

/// A `struct sock_filter`.
#[derive(Clone, Copy)]
struct Instruction {
    code: u16,
    operand: u32,
    if_true: Next,
    if_false: Next,
}

#[derive(Clone, Copy, PartialEq)]
enum Next {
    /// Skip so many instructions of the new program.
    Skip(u8),
    /// Go to this position of the old program.
    At(usize),
}

/// Returns a program that decides the same, and is at most as long. Returns `None` if a jump leaves the program.
pub(super) fn shorten(program: &[u8]) -> Option<Vec<u8>> {
    let old = Vec::from_iter(program.as_chunks().0.iter().enumerate().map(decode));
    let jumps = old.iter().flat_map(|instruction| [instruction.if_true, instruction.if_false]);
    let targets = BTreeSet::from_iter(jumps.filter_map(|next| if let Next::At(at) = next { Some(at) } else { None }));
    let mut new = Vec::new();
    // The new position of each old instruction.
    let mut moved = Vec::new();
    while let Some(first) = old.get(moved.len()) {
        let start = moved.len();
        let is_in_list = |at: &usize| {
            let Instruction { code, if_true, if_false, .. } = old[*at];
            let has_same_target = if_true == first.if_true && if_true != Next::Skip(0);
            code == IF_EQUAL && if_false == Next::Skip(0) && has_same_target && (*at == start || !targets.contains(at))
        };
        let numbers = Vec::from_iter((start..old.len()).take_while(is_in_list).map(|at| old[at].operand));
        moved.resize(start + numbers.len().max(1), new.len());
        new.extend(if numbers.is_empty() { vec![*first] } else { compare_ranges(numbers, first.if_true) });
    }
    let encoded = new.iter().enumerate().map(|(position, instruction)| encode(position, instruction, &moved));
    Some(encoded.collect::<Option<Vec<_>>>()?.concat())
}

/// Instructions that go to `found` for these numbers, and end without a jump for all others.
fn compare_ranges(mut numbers: Vec<u32>, found: Next) -> Vec<Instruction> {
    let jump = |code, operand, if_true, if_false| Instruction { code, operand, if_true, if_false };
    numbers.sort_unstable();
    let ranges = numbers.chunk_by(|lower, higher| higher - lower <= 1).flat_map(|range| match *range {
        [] => Vec::new(),
        [only] => vec![jump(IF_EQUAL, only, found, Next::Skip(0))],
        [lowest, .., highest] => vec![
            jump(IF_AT_LEAST, lowest, Next::Skip(0), Next::Skip(1)),
            jump(IF_GREATER, highest, Next::Skip(0), found),
        ],
    });
    ranges.collect()
}

fn decode((position, bytes): (usize, &[u8; 8])) -> Instruction {
    let [low, high, if_true, if_false, operand @ ..] = *bytes;
    let (code, operand) = (u16::from_ne_bytes([low, high]), u32::from_ne_bytes(operand));
    let next = |distance: usize| {
        if distance > 0 && code & CLASS_MASK == JUMP_CLASS { Next::At(position + 1 + distance) } else { Next::Skip(0) }
    };
    let taken = if code == JUMP { operand as usize } else { if_true.into() };
    Instruction { code, operand, if_true: next(taken), if_false: next(if_false.into()) }
}

fn encode(position: usize, instruction: &Instruction, moved: &[usize]) -> Option<Vec<u8>> {
    let distance = |next| match next {
        Next::Skip(count) => Some(usize::from(count)),
        Next::At(target) => moved.get(target)?.checked_sub(position + 1),
    };
    let (if_true, if_false) = (distance(instruction.if_true)?, distance(instruction.if_false)?);
    let (jumps, operand) = match instruction.code {
        JUMP => ([0, 0], u32::try_from(if_true).ok()?),
        _ => ([u8::try_from(if_true).ok()?, u8::try_from(if_false).ok()?], instruction.operand),
    };
    Some([&instruction.code.to_ne_bytes()[..], &jumps, &operand.to_ne_bytes()].concat())
}
