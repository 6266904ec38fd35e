//! Splits the arguments of a Dockerfile instruction into words, and handles their quotes, escapes and variables.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;
use std::str::Chars;

use crate::budget::Budget;
use crate::error::{Result, fail};
use crate::pattern::Glob;

/// Limit for the depth of nested substitutions such as `${a:-${b:-c}}`.
const MAX_NESTING: usize = 32;
/// Size limit of an expanded word. Without it, repeating `ENV a=$a$a` would fill the memory.
const MAX_BYTES: usize = 1 << 20;

/// Splits at white space outside of quotes. The words keep their quotes and escapes.
pub(crate) fn split(text: &str, escape: char) -> Vec<&str> {
    let mut quote = None;
    let mut is_escaped = false;
    let separates = |c: char| {
        match quote {
            _ if std::mem::take(&mut is_escaped) => {}
            Some(open) if c == open => quote = None,
            None | Some('"') if c == escape => is_escaped = true,
            None if c == '"' || c == '\'' => quote = Some(c),
            None => return c.is_whitespace(),
            Some(_) => {}
        }
        false
    };
    text.split(separates).filter(|word| !word.is_empty()).collect()
}

/// Removes quotes and escapes, and leaves variables alone.
pub(crate) fn unquote(word: &str, escape: char) -> String {
    let mut text = String::new();
    let mut quote = None;
    let mut chars = word.chars();
    while let Some(c) = chars.next() {
        match quote {
            Some(open) if c == open => quote = None,
            None if c == '"' || c == '\'' => quote = Some(c),
            _ if c == escape => text.extend(chars.next()),
            _ => text.push(c),
        }
    }
    text
}

/// The variables that an instruction sees.
#[derive(Clone)]
pub(crate) struct Scope {
    pub(crate) values: BTreeMap<String, String>,
    /// Arguments that were declared without a value.
    pub(crate) declared: BTreeSet<String>,
    pub(crate) escape: char,
    /// Variables that were used but never declared, for the linter. As in BuildKit, a default does not excuse that.
    pub(crate) undefined: RefCell<BTreeSet<String>>,
    pub(crate) budget: Budget,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Word,
    DoubleQuoted,
    /// Quotes are ordinary characters.
    Heredoc,
    /// Escapes are kept for the pattern's parser.
    Pattern,
}

type Input<'a> = Peekable<Chars<'a>>;

impl Scope {
    pub(crate) fn new(values: BTreeMap<String, String>, escape: char) -> Self {
        Self { values, declared: BTreeSet::new(), escape, undefined: RefCell::default(), budget: Budget::default() }
    }

    /// Counts a copy of the variables.
    pub(crate) fn spend_copy(&self) -> Result<()> {
        /// The memory of an entry in a map, beside its texts.
        const ENTRY_BYTES: usize = 64;
        let values = self.values.iter().map(|(name, value)| name.len() + value.len());
        self.budget.spend(values.chain(self.declared.iter().map(String::len)).map(|bytes| bytes + ENTRY_BYTES).sum())
    }

    pub(crate) fn expand(&self, word: &str) -> Result<String> {
        let expanded = self.until(&mut word.chars().peekable(), None, Mode::Word, 0);
        expanded.or_else(|error| fail(format!("failed to process {word:?}: {error}")))
    }

    pub(crate) fn expand_heredoc(&self, content: &str) -> Result<String> {
        self.until(&mut content.chars().peekable(), None, Mode::Heredoc, 0)
    }

    fn until(&self, input: &mut Input<'_>, end: Option<char>, mode: Mode, depth: usize) -> Result<String> {
        let has_quotes = matches!(mode, Mode::Word | Mode::Pattern);
        let mut text = String::new();
        while let Some(c) = input.next() {
            match c {
                _ if Some(c) == end => return Ok(text),
                '$' => {
                    let value = self.variable(input, depth + 1)?;
                    self.budget.spend(value.len())?;
                    text += &value;
                }
                '"' if has_quotes => text += &self.until(input, Some('"'), Mode::DoubleQuoted, depth)?,
                '\'' if has_quotes => {
                    text.extend(std::iter::from_fn(|| input.next_if(|c| *c != '\'')));
                    if input.next().is_none() {
                        return fail("unexpected end of statement while looking for matching single-quote");
                    }
                }
                _ if c != self.escape => text.push(c),
                _ if mode == Mode::Pattern => text.extend(['\\'].into_iter().chain(input.next())),
                _ if mode == Mode::DoubleQuoted => {
                    text.push(input.next_if(|next| ['"', '$', c].contains(next)).unwrap_or(c));
                }
                _ => text.extend(input.next()),
            }
            if text.len() > MAX_BYTES {
                return too_long();
            }
        }
        match end {
            None => Ok(text),
            Some('"') => fail("unexpected end of statement while looking for matching double-quote"),
            Some(end) => fail(format!("syntax error: missing '{end}'")),
        }
    }

    fn look_up(&self, name: &str) -> Option<&String> {
        let value = self.values.get(name);
        if value.is_none() && !self.declared.contains(name) {
            self.undefined.borrow_mut().insert(name.to_owned());
        }
        value
    }

    fn value(&self, name: &str) -> String {
        self.look_up(name).cloned().unwrap_or_default()
    }

    /// Expands what follows a `$`.
    fn variable(&self, input: &mut Input<'_>, depth: usize) -> Result<String> {
        let has_braces = input.next_if_eq(&'{').is_some();
        let name = name(input);
        if !has_braces {
            return Ok(if name.is_empty() { "$".to_owned() } else { self.value(&name) });
        }
        if name.is_empty() || depth > MAX_NESTING {
            return fail("syntax error: bad substitution");
        }
        let has_colon = input.next_if_eq(&':').is_some();
        match input.next() {
            None => fail("syntax error: missing '}'"),
            Some('}') if !has_colon => Ok(self.value(&name)),
            Some(operator @ ('-' | '+' | '?')) => {
                let word = self.until(input, Some('}'), Mode::Word, depth)?;
                match (operator, self.look_up(&name).filter(|value| !(has_colon && value.is_empty()))) {
                    ('+', Some(_)) | ('-', None) => Ok(word),
                    ('+', None) => Ok(String::new()),
                    (_, Some(value)) => Ok(value.clone()),
                    _ if !word.is_empty() => fail(format!("{name}: {word}")),
                    _ if self.values.contains_key(&name) => fail(format!("{name}: is not allowed to be empty")),
                    _ => fail(format!("{name}: is not allowed to be unset")),
                }
            }
            Some(operator @ ('#' | '%' | '/')) if !has_colon => {
                let is_doubled = input.next_if_eq(&operator).is_some();
                let end = if operator == '/' { '/' } else { '}' };
                let pattern = Glob::for_text(&self.until(input, Some(end), Mode::Pattern, depth)?);
                let value = self.value(&name);
                let reversed = |text: &str| text.chars().rev().collect::<String>();
                match operator {
                    '#' => Ok(trim(&value, &pattern, is_doubled).to_owned()),
                    '%' => Ok(reversed(trim(&reversed(&value), &pattern.reversed(), is_doubled))),
                    _ => replace(&value, &pattern, &self.until(input, Some('}'), Mode::Word, depth)?, is_doubled),
                }
            }
            Some(other) => {
                fail(format!("unsupported modifier ({}{other}) in substitution", if has_colon { ":" } else { "" }))
            }
        }
    }
}

fn too_long() -> Result<String> {
    fail(format!("the value is longer than {MAX_BYTES} bytes"))
}

fn name(input: &mut Input<'_>) -> String {
    if let Some(special) = input.next_if(|c| "@*#?-$!".contains(*c)) {
        return special.into();
    }
    let is_number = input.peek().is_some_and(char::is_ascii_digit);
    let belongs = |c: &char| c.is_ascii_digit() || !is_number && (c.is_alphanumeric() || *c == '_');
    std::iter::from_fn(|| input.next_if(belongs)).collect()
}

fn trim<'a>(value: &'a str, prefix: &Glob, longest: bool) -> &'a str {
    let ends = prefix.prefixes(value);
    let end = if longest { ends.last() } else { ends.first() };
    &value[end.copied().unwrap_or(0)..]
}

fn replace(mut rest: &str, pattern: &Glob, replacement: &str, all: bool) -> Result<String> {
    let mut text = String::new();
    while let Some(c) = rest.chars().next() {
        let end = pattern.prefixes(rest).pop().filter(|end| *end > 0);
        text += end.map_or(&rest[..c.len_utf8()], |_| replacement);
        rest = &rest[end.unwrap_or(c.len_utf8())..];
        if text.len() > MAX_BYTES {
            return too_long();
        } else if end.is_some() && !all {
            break;
        }
    }
    Ok(text + rest)
}
