//! Substitutes variables in one string: `$NAME`, `${NAME}`, `${NAME:-default}` and the similar forms.

use crate::limits;
use crate::problem::ProblemKind;

pub(crate) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Default)]
pub(crate) struct Substituted<'t> {
    pub(crate) text: String,
    /// True if the value of a variable is in `text`.
    pub(crate) has_variable: bool,
    /// Variables that were used without a default and are not set.
    pub(crate) unset: Vec<&'t str>,
    /// Bytes of all values that were looked up, also of those that were only tested.
    pub(crate) bytes_read: usize,
}

pub(crate) enum Fault<'t> {
    Syntax,
    /// `${name:?reason}` failed. The reason is as it was written, so that it shows no variable.
    Required {
        name: &'t str,
        reason: &'t str,
    },
    TooDeep,
    TooLong,
}

impl Fault<'_> {
    pub(crate) fn kind(&self) -> ProblemKind {
        if matches!(self, Fault::Required { .. }) { ProblemKind::UnsetVariable } else { ProblemKind::Other }
    }

    /// Returns the message without any part of the text.
    pub(crate) fn summary(&self) -> String {
        match self {
            Fault::Syntax => "invalid interpolation format: write ${NAME} or ${NAME:-default}, and $$ for a $".into(),
            Fault::Required { .. } => "a required variable is missing a value: set it".into(),
            Fault::TooDeep => format!("variables are nested more than {} levels deep", limits::NESTING),
            Fault::TooLong => format!("the variables of this value have more than {} MiB", limits::FILE_BYTES >> 20),
        }
    }
}

pub(crate) fn substitute<'t>(template: &'t str, lookup: Lookup) -> Result<Substituted<'t>, Fault<'t>> {
    let mut result = Substituted::default();
    result.append(template, lookup, 0)?;
    Ok(result)
}

impl<'t> Substituted<'t> {
    fn append(&mut self, template: &'t str, lookup: Lookup, depth: usize) -> Result<(), Fault<'t>> {
        if depth > limits::NESTING {
            return Err(Fault::TooDeep);
        }
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('$') {
            self.text.push_str(before);
            let (name, after_name) = split_name(after);
            rest = if let Some(braced) = after.strip_prefix('{') {
                let end = closing_brace(braced).ok_or(Fault::Syntax)?;
                self.append_expression(&braced[..end], lookup, depth)?;
                &braced[end + 1..]
            } else if name.is_empty() {
                self.text.push('$');
                after.strip_prefix('$').unwrap_or(after)
            } else {
                self.append_expression(name, lookup, depth)?;
                after_name
            };
        }
        self.text.push_str(rest);
        Ok(())
    }

    /// Appends the result of what stands between the braces.
    fn append_expression(&mut self, expression: &'t str, lookup: Lookup, depth: usize) -> Result<(), Fault<'t>> {
        let (name, operation) = split_name(expression);
        let empty_is_unset = operation.starts_with(':');
        let (operator, argument) = match operation.split_at_checked(1 + usize::from(empty_is_unset)) {
            _ if name.is_empty() => return Err(Fault::Syntax),
            _ if operation.is_empty() => (None, ""),
            Some((operator, argument)) if operator.ends_with(['-', '+', '?']) => {
                (operator.chars().next_back(), argument)
            }
            _ => return Err(Fault::Syntax),
        };
        let value = lookup(name).filter(|value| !(empty_is_unset && value.is_empty()));
        self.bytes_read += value.as_ref().map_or(0, String::len);
        if self.bytes_read as u64 > limits::FILE_BYTES {
            return Err(Fault::TooLong);
        }
        match (operator, value) {
            (Some('+'), Some(_)) | (Some('-'), None) => self.append(argument, lookup, depth + 1)?,
            (Some('?'), None) => return Err(Fault::Required { name, reason: argument }),
            (Some(_), None) => {}
            (None, None) => self.unset.push(name),
            (_, Some(value)) => {
                self.has_variable = true;
                self.text.push_str(&value);
            }
        }
        Ok(())
    }
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_').count())
}

/// Finds the brace that closes one before `text`, in the same line. If the braces do not balance, it is the last one.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 1;
    let mut last = None;
    // Compose does not count a brace directly after an opening one, so `${A:-{{b}}}` ends one brace early.
    let mut is_after_opening = true;
    for (index, byte) in text.bytes().enumerate().take_while(|(_, byte)| *byte != b'\n') {
        if byte == b'}' {
            last = Some(index);
        }
        match byte {
            _ if is_after_opening => is_after_opening = false,
            b'{' => {
                open += 1;
                is_after_opening = true;
            }
            b'}' if open == 1 => break,
            b'}' => open -= 1,
            _ => {}
        }
    }
    last
}
