//! The lines of a template's environment, and their form in `.env`. Each value is written so that Compose reads it back
//! unchanged, whatever quotes or `$` it has.

use crate::Result;
use crate::limits::shown;

#[derive(Clone)]
pub(crate) enum EnvLine {
    /// A comment with its `#`, or an empty line.
    Comment(String),
    Variable {
        name: String,
        value: String,
    },
}

impl EnvLine {
    /// Parses `NAME=value`. As in Dokploy, quotes around the value and a comment after it are no part of the value.
    pub(crate) fn parse(line: &str) -> Result<Self> {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            return Ok(Self::Comment(shown(line)));
        }
        let (name, written) = line.split_once('=').unwrap_or((line, ""));
        let name = name.trim_end();
        if name.is_empty() || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_.-".contains(letter)) {
            return Err(format!("{name:?} is no valid name of a variable"));
        }
        let uncommented = written.split_once(" #").map_or(written, |(value, _)| value).trim();
        let value = unquoted(written.trim()).or_else(|| unquoted(uncommented)).unwrap_or(uncommented);
        Ok(Self::Variable { name: name.to_owned(), value: value.to_owned() })
    }

    /// An entry of a TOML table has no comment inside its value.
    pub(crate) fn of_table(name: &str, value: &str) -> Result<Self> {
        Self::parse(&format!("{name}='{}'", unquoted(value.trim()).unwrap_or(value.trim())))
    }

    pub(crate) fn variable(&self) -> Option<(&str, &str)> {
        match self {
            Self::Comment(_) => None,
            Self::Variable { name, value } => Some((name, value)),
        }
    }
}

fn unquoted(text: &str) -> Option<&str> {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote))
}

/// Returns the text of `.env`.
pub(crate) fn write(lines: &[EnvLine]) -> Result<String> {
    let mut text = "# Keep a copy of this file. The data needs its secrets, also after a restore.\n".to_owned();
    for line in lines {
        match line {
            EnvLine::Comment(comment) => text += comment,
            EnvLine::Variable { name, value } if value.contains(is_forbidden) => {
                return Err(format!("the value of {name} has a control character"));
            }
            EnvLine::Variable { name, value } => text += &format!("{name}={}", quoted(value)),
        }
        text.push('\n');
    }
    Ok(text)
}

fn is_forbidden(letter: char) -> bool {
    letter.is_control() && !matches!(letter, '\n' | '\t')
}

fn quoted(value: &str) -> String {
    if value.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-+=.,:/@%?&*".contains(letter)) {
        return value.to_owned();
    }
    if !value.contains(['\'', '\\', '\n']) {
        return format!("'{value}'");
    }
    format!("\"{}\"", value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$").replace('\n', r"\n"))
}
