//! The parser for env files. Their content is private, so an error names the line but never quotes it.

use crate::problem::{Position, Problem};
use crate::reader::{Reader, Text};
use crate::template::{self, Lookup};
use crate::variables::Values;

/// Adds the variables of a file to `values`. A `$NAME` in the file is taken from `lookup`, else from `values`.
pub(crate) fn parse(reader: &mut Reader, text: &Text, lookup: Lookup, values: &mut Values) -> Result<(), Problem> {
    let mut at = Position { file: text.name.clone(), line: 1, column: 1 };
    let mut counted = 0;
    let mut rest = skip_comments(&text.content);
    while !rest.is_empty() {
        let offset = text.content.len() - rest.len();
        at.line += text.content[counted..offset].matches('\n').count() as u32;
        counted = offset;

        let (name, after_name) = split_name(rest).map_err(|message| Problem::at(&at, message))?;
        let value = match after_name.strip_prefix(['=', ':']) {
            None => {
                rest = after_name;
                lookup(name)
            }
            Some(written) => {
                let (value, after) = split_value(written.trim_start_matches(is_blank))
                    .ok_or_else(|| Problem::at(&at, "unterminated quoted value: close the quote"))?;
                rest = after;
                Some(match value {
                    Written::Literal(value) => value,
                    Written::Template(template) => {
                        substitute(reader, &template, &|name| lookup(name).or_else(|| values.get(name).cloned()), &at)?
                    }
                })
            }
        };
        if let Some(value) = value {
            reader.spend(1, value.len(), &at)?;
            values.insert(name.to_owned(), value);
        }
        rest = skip_comments(rest);
    }
    Ok(())
}

/// Returns the name and the place of each `NAME=value` in the text of an env file, up to its first error.
pub fn assignments(text: &str) -> Vec<(&str, std::ops::Range<usize>)> {
    let mut found = Vec::new();
    let mut rest = skip_comments(text);
    while let Some((name, after_name)) = split_name(rest).ok().filter(|_| !rest.is_empty()) {
        let mut after = after_name;
        if let Some(written) = after_name.strip_prefix(['=', ':']) {
            let Some((_, after_value)) = split_value(written.trim_start_matches(is_blank)) else { break };
            after = after_value;
            found.push((name, text.len() - rest.len()..text.len() - after.len()));
        }
        rest = skip_comments(after);
    }
    found
}

/// Adds the variables of a file in `format: raw`, whose values are taken as they are.
pub(crate) fn parse_raw(reader: &mut Reader, text: &Text, lookup: Lookup, values: &mut Values) -> Result<(), Problem> {
    for (line, number) in text.content.lines().zip(1..) {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let at = Position { file: text.name.clone(), line: number, column: 1 };
        let (name, value) = line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value.to_owned())));
        if name.is_empty() || name.contains([' ', '\t']) {
            return Err(Problem::at(&at, "the name of a variable is empty or has a space: write NAME=value"));
        }
        if let Some(value) = value.or_else(|| lookup(name)) {
            reader.spend(1, value.len(), &at)?;
            values.insert(name.to_owned(), value);
        }
    }
    Ok(())
}

fn substitute(reader: &mut Reader, template: &str, lookup: Lookup, at: &Position) -> Result<String, Problem> {
    let result = template::substitute(template, lookup)
        .map_err(|fault| Problem::at(at, fault.summary()).of_kind(fault.kind()))?;
    reader.spend(0, result.bytes_read, at)?;
    if !result.unset.is_empty() {
        // The name is not shown: in a password hash such as `$2y$10$abc` it is a part of the password.
        let message = "the value names a variable that is not set, so that part is dropped: \
                       put the value in single quotes if its $ is meant as it is";
        reader.warn_of_unset_variable(at, message);
    }
    Ok(result.text)
}

/// Returns true for white space within a line.
fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\u{b}' | '\u{c}' | '\u{85}' | '\u{a0}')
}

fn skip_comments(text: &str) -> &str {
    let mut rest = text.trim_start();
    while rest.starts_with('#') {
        rest = rest.split_once('\n').map_or("", |(_, next)| next.trim_start());
    }
    rest
}

/// Returns the name of a variable, and the rest from the `=`, `:` or end of line after it.
fn split_name(statement: &str) -> Result<(&str, &str), &'static str> {
    let is_space = |character: char| character.is_ascii_whitespace();
    let exported = statement.strip_prefix("export").filter(|rest| rest.starts_with(is_space));
    let statement = exported.map_or(statement, str::trim_start);
    let (name, rest) = statement.split_at(statement.find(['=', ':', '\n']).unwrap_or(statement.len()));
    let is_allowed =
        |character: char| character.is_alphanumeric() || "_.-[]".contains(character) || is_blank(character);
    let name = name.trim_end();
    if !name.chars().all(is_allowed) {
        Err("unexpected character in the name of a variable: write NAME=value, and quote a value of several lines")
    } else if name.contains(' ') {
        Err("the name of a variable cannot contain a space: write NAME=value, or begin a comment with #")
    } else {
        Ok((name, rest))
    }
}

enum Written {
    Literal(String),
    Template(String),
}

/// Returns a value and what follows it, or `None` if its quote is not closed.
fn split_value(text: &str) -> Option<(Written, &str)> {
    let Some(quote) = text.chars().next().filter(|first| matches!(first, '"' | '\'')) else {
        let (line, rest) = text.split_at(text.find('\n').unwrap_or(text.len()));
        let value = line.split_once(" #").map_or(line, |(value, _)| value);
        return Some((Written::Template(value.trim_end().to_owned()), rest));
    };
    let mut value = String::new();
    let mut characters = text[1..].chars();
    loop {
        match characters.next()? {
            '\\' => match characters.next()? {
                escaped if escaped == quote => value.push(quote),
                escaped => value.extend(['\\', escaped]),
            },
            '\'' if quote == '\'' => return Some((Written::Literal(value), characters.as_str())),
            '"' if quote == '"' => return Some((Written::Template(unescape(&value)), characters.as_str())),
            character => value.push(character),
        }
    }
}

/// Resolves the escapes of a value in double quotes. An unknown one stays as it is.
fn unescape(text: &str) -> String {
    let mut result = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        result.push_str(before);
        rest = after.get(1..).unwrap_or(after);
        match after.bytes().next() {
            Some(b'a') => result.push('\u{7}'),
            Some(b'b') => result.push('\u{8}'),
            Some(b'f') => result.push('\u{c}'),
            Some(b'n') => result.push('\n'),
            Some(b'r') => result.push('\r'),
            Some(b't') => result.push('\t'),
            Some(b'v') => result.push('\u{b}'),
            Some(b'\\') => result.push('\\'),
            Some(b'$') => result.push_str("$$"),
            // `\0` with three octal digits is a character. With other digits Compose drops the zero.
            Some(b'0') => match rest
                .get(..3)
                .filter(|digits| !digits.starts_with('+'))
                .map(|digits| u8::from_str_radix(digits, 8))
            {
                Some(Ok(code)) => {
                    result.push(char::from(code));
                    rest = &rest[3..];
                }
                _ => result.push('\\'),
            },
            _ => {
                result.push('\\');
                rest = after;
            }
        }
    }
    result + rest
}
