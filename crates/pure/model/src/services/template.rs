//! An interpreter for a subset of Go templates: fields, strings, numbers, pipelines, parentheses, `if`, comments,
//! trimming, and Go's basic functions. Any other feature gives an error that names it.
//!
//! A [`Scope`] supplies the fields and more functions: [`Context`] for services, and a JSON value for `--format`.

mod json;
mod lex;
mod task;

use std::cell::Cell;

use serde_json::Value;

use self::lex::{Piece, Token, failed, pieces};
pub use self::task::{Context, NodeFacts, Payload, SlotContext};

/// The fields and functions that a template can use.
pub trait Scope {
    fn field(&self, path: &[String]) -> Result<Value>;

    /// Returns `None` if there is no such function.
    fn call(&self, name: &str, arguments: &[Value]) -> Option<Result<String>>;

    /// Whether `range` is supported.
    fn has_loops(&self) -> bool;
}

type Result<T> = std::result::Result<T, String>;

const MAX_DEPTH: u8 = 64;
/// For all values together that a template reads and computes.
const MAX_BYTES: usize = 16 << 20;

/// A scope with what the template has used so far. Managers run users' templates, so stack and memory are limited.
#[derive(Clone, Copy)]
struct Limited<'a> {
    values: &'a dyn Scope,
    depth: u8,
    bytes: &'a Cell<usize>,
}

impl Limited<'_> {
    fn deeper(self) -> Result<Self> {
        if self.depth < MAX_DEPTH { Ok(Self { depth: self.depth + 1, ..self }) } else { failed("nested too deeply") }
    }

    fn count(self, value: Value) -> Result<Value> {
        self.bytes.update(|bytes| bytes + print(&value).len());
        if self.bytes.get() < MAX_BYTES { Ok(value) } else { failed("the values are too large") }
    }
}

/// Fills in a template. The error names the action that failed, and never the contents of a secret.
pub fn expand(text: &str, scope: &dyn Scope) -> Result<String> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    let pieces = pieces(text)?;
    let mut rest = &pieces[..];
    let mut out = String::new();
    block(&mut rest, Limited { values: scope, depth: 0, bytes: &Cell::new(0) }, &mut Some(&mut out))?;
    match rest.first() {
        None => Ok(out),
        Some(_) => Err("template: expansion: unexpected {{end}} or {{else}}".into()),
    }
}

/// Fills in text up to the `end` or `else` of the surrounding block, which stays in `pieces`. Evaluates nothing if
/// `out` is `None`.
fn block(pieces: &mut &[Piece], scope: Limited<'_>, out: &mut Option<&mut String>) -> Result<()> {
    while let Some((piece, after)) = pieces.split_first() {
        match piece {
            Piece::Text(text) => {
                if let Some(out) = out {
                    out.push_str(text);
                }
            }
            Piece::Action(action) => match keyword(action) {
                "end" | "else" => return Ok(()),
                "if" => {
                    *pieces = after;
                    condition(&action[1..], pieces, scope.deeper()?, out)?;
                    continue;
                }
                "range" if scope.values.has_loops() => {
                    *pieces = after;
                    repeat(&action[1..], pieces, scope.deeper()?, out)?;
                    continue;
                }
                unknown @ ("range" | "with" | "define" | "template" | "block" | "break" | "continue") => {
                    return failed(format_args!("{{{{{unknown}}}}} is not supported"));
                }
                _ => {
                    if let Some(out) = out {
                        out.push_str(&print(&pipeline(action, scope)?));
                    }
                }
            },
        }
        *pieces = after;
    }
    Ok(())
}

fn keyword(action: &[Token]) -> &str {
    match action.first() {
        Some(Token::Name(name)) => name,
        _ => "",
    }
}

/// Fills in the branches of an `if`, including its `end`.
fn condition(test: &[Token], pieces: &mut &[Piece], scope: Limited<'_>, out: &mut Option<&mut String>) -> Result<()> {
    let mut holds = out.is_some() && truth(&pipeline(test, scope)?);
    // Whether a branch was taken. Then no other one may be.
    let mut taken = false;
    loop {
        let mut nowhere = None;
        block(pieces, scope, if holds { &mut *out } else { &mut nowhere })?;
        taken |= holds;
        let Some((Piece::Action(action), after)) = pieces.split_first() else { return failed("unclosed {{if}}") };
        *pieces = after;
        match (keyword(action), action.get(1)) {
            ("end", _) => return Ok(()),
            (_, None) => holds = out.is_some() && !taken,
            (_, Some(Token::Name(word))) if word == "if" => {
                holds = out.is_some() && !taken && truth(&pipeline(&action[2..], scope)?);
            }
            _ => return failed("unexpected words after {{else}}"),
        }
    }
}

/// Fills in the body of a `range` for each item, and takes its `end`.
fn repeat(over: &[Token], pieces: &mut &[Piece], scope: Limited<'_>, out: &mut Option<&mut String>) -> Result<()> {
    let items = match out.is_some().then(|| pipeline(over, scope)).transpose()?.unwrap_or_default() {
        Value::Array(items) => items,
        Value::Object(members) => members.into_values().collect(),
        Value::Null => Vec::new(),
        other => return failed(format_args!("range can't iterate over {other}")),
    };
    items.iter().try_for_each(|item| block(&mut &pieces[..], Limited { values: item, ..scope }, out))?;
    block(pieces, scope, &mut None)?;
    match pieces.split_off_first() {
        Some(Piece::Action(action)) if keyword(action) == "end" => Ok(()),
        _ => failed("unclosed {{range}}"),
    }
}

/// Prints a value as Go does.
fn print(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => "<nil>".to_owned(),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(print)).join(" ")),
        Value::Object(members) => {
            let pairs: Vec<String> = members.iter().map(|(key, value)| format!("{key}:{}", print(value))).collect();
            format!("map[{}]", pairs.join(" "))
        }
        other => other.to_string(),
    }
}

fn length(value: &Value) -> Option<usize> {
    value.as_str().map(str::len).or(value.as_array().map(Vec::len)).or(value.as_object().map(|it| it.len()))
}

fn truth(value: &Value) -> bool {
    !(value.is_null() || value == false || value == 0 || length(value) == Some(0))
}

fn wrong_arguments<T>(function: &str) -> Result<T> {
    failed(format_args!("wrong arguments for {function}"))
}

/// Runs commands in turn. Each gets the result of the previous one as its last argument.
fn pipeline(tokens: &[Token], scope: Limited<'_>) -> Result<Value> {
    let mut piped = None;
    let mut rest = tokens;
    loop {
        let (mut words, mut depth) = (Vec::new(), 0_usize);
        let mut group = Vec::new();
        let mut more = false;
        while let Some((token, after)) = rest.split_first() {
            rest = after;
            match token {
                Token::Open => depth += 1,
                Token::Close if depth == 0 => return failed("unexpected right paren"),
                Token::Close => depth -= 1,
                Token::Pipe if depth == 0 => {
                    more = true;
                    break;
                }
                _ => {}
            }
            match token {
                Token::Open if depth == 1 => {}
                Token::Close if depth == 0 => {
                    words.push(Word::Value(pipeline(&std::mem::take(&mut group), scope.deeper()?)?))
                }
                token if depth > 0 => group.push(token.clone()),
                Token::Name(name) if name == "true" || name == "false" => {
                    words.push(Word::Value(Value::Bool(name == "true")));
                }
                Token::Name(name) => words.push(Word::Function(name.clone())),
                Token::Text(text) => words.push(Word::Value(Value::String(text.clone()))),
                Token::Number(number) => words.push(Word::Value((*number).into())),
                Token::Field(path) => words.push(Word::Value(scope.count(scope.values.field(path)?)?)),
                Token::Pipe | Token::Open | Token::Close => {}
            }
        }
        if depth > 0 {
            return failed("unclosed left paren");
        }
        let value = scope.count(command(words, piped.take(), scope)?)?;
        if !more {
            return Ok(value);
        }
        piped = Some(value);
    }
}

enum Word {
    Function(String),
    Value(Value),
}

fn command(words: Vec<Word>, piped: Option<Value>, scope: Limited<'_>) -> Result<Value> {
    let mut words = words.into_iter();
    match words.next() {
        Some(Word::Value(value)) if words.len() == 0 && piped.is_none() => Ok(value),
        Some(Word::Function(name)) => {
            let arguments: Vec<Value> = words
                .map(|word| match word {
                    Word::Value(value) => Ok(value),
                    Word::Function(name) => call(&name, Vec::new(), scope),
                })
                .chain(piped.map(Ok))
                .collect::<Result<_>>()?;
            call(&name, arguments, scope)
        }
        Some(Word::Value(_)) => failed("can't give argument to non-function"),
        None => failed("missing value for command"),
    }
}

fn call(name: &str, arguments: Vec<Value>, scope: Limited<'_>) -> Result<Value> {
    Ok(match (name, &arguments[..]) {
        ("and" | "or", [.., last]) => {
            arguments.iter().find(|value| truth(value) == (name == "or")).unwrap_or(last).clone()
        }
        ("not", [value]) => (!truth(value)).into(),
        ("eq", [first, others @ ..]) if !others.is_empty() => others.contains(first).into(),
        ("ne", [a, b]) => (a != b).into(),
        ("len", [value]) if length(value).is_some() => length(value).into(),
        ("index", [Value::Object(members), Value::String(key)]) => members.get(key).cloned().unwrap_or("".into()),
        ("index", [Value::Array(items), at]) => match at.as_u64().and_then(|at| items.get(at as usize)) {
            Some(item) => item.clone(),
            None => failed(format_args!("index out of range: {at}"))?,
        },
        ("print", values) => values.iter().map(print).collect::<String>().into(),
        ("printf", [Value::String(format), values @ ..]) => print_formatted(format, values)?.into(),
        ("and" | "or" | "not" | "eq" | "ne" | "len" | "index" | "printf", _) => wrong_arguments(name)?,
        _ => scope
            .values
            .call(name, &arguments)
            .unwrap_or_else(|| failed(format_args!("function {name:?} not defined")))?
            .into(),
    })
}

/// Supports `%s`, `%v`, `%d`, `%q` and `%%`.
fn print_formatted(format: &str, values: &[Value]) -> Result<String> {
    let (mut out, mut values) = (String::new(), values.iter());
    let mut letters = format.chars();
    while let Some(letter) = letters.next() {
        if letter != '%' {
            out.push(letter);
            continue;
        }
        match (letters.next(), values.as_slice().first()) {
            (Some('%'), _) => {
                out.push('%');
                continue;
            }
            (Some('s' | 'v' | 'd'), Some(value)) => out.push_str(&print(value)),
            (Some('q'), Some(value)) => out.push_str(&format!("{:?}", print(value))),
            (Some(verb), _) => return failed(format_args!("printf: %{verb} cannot be printed")),
            (None, _) => return failed("printf: a % without a verb"),
        }
        values.next();
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_cannot_exhaust_stack_or_memory() {
        let error = |parts: &[&str]| expand(&parts.concat(), &Value::Null).unwrap_err();
        assert!(error(&[&"{{if 1}}".repeat(50_000)]).contains("too deeply"));
        assert!(error(&["{{", &"(".repeat(5000), "1", &")".repeat(5000), "}}"]).contains("too deeply"));
        assert!(error(&["{{1", &" | printf `%q`".repeat(60), "}}"]).contains("too large"));
    }
}
