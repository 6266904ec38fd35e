//! The parser for Traefik's expressions, which are function calls joined by `&&`, `||`, `!` and parentheses. Rules,
//! constraints and circuit breakers use the same syntax with different functions.

use crate::Result;

/// Limit of nested parentheses and negations, which bounds the parser's stack.
const MAX_DEPTH: usize = 32;

pub(crate) enum Expression<T> {
    Call(T),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

pub(crate) struct Call<'a> {
    pub(crate) name: &'a str,
    pub(crate) arguments: Vec<String>,
    /// Operator and number that follow the call, as in `Ratio() > 0.5`.
    pub(crate) comparison: Option<(&'static str, f64)>,
}

impl Call<'_> {
    pub(crate) fn unknown(&self) -> String {
        format!("there is no function {} with {} arguments", self.name, self.arguments.len())
    }
}

impl<T> Expression<T> {
    pub(crate) fn parse(text: &str, read: &dyn Fn(Call<'_>) -> Result<Self>) -> Result<Self> {
        let mut parser = Parser { rest: text, read };
        let expression = parser.any(0)?;
        if parser.rest.is_empty() { Ok(expression) } else { Err(parser.expected("&& or ||")) }
    }

    pub(crate) fn holds(&self, test: &impl Fn(&T) -> bool) -> bool {
        match self {
            Self::Call(call) => test(call),
            Self::Not(inner) => !inner.holds(test),
            Self::All(parts) => parts.iter().all(|part| part.holds(test)),
            Self::Any(parts) => parts.iter().any(|part| part.holds(test)),
        }
    }

    /// The calls that are not negated.
    pub(crate) fn calls(&self) -> Vec<&T> {
        match self {
            Self::Call(call) => vec![call],
            Self::Not(_) => Vec::new(),
            Self::All(parts) | Self::Any(parts) => parts.iter().flat_map(Self::calls).collect(),
        }
    }

    /// Whether the expression can only be true if a call that `is_of_kind` accepts is true.
    pub(crate) fn requires(&self, is_of_kind: &impl Fn(&T) -> bool) -> bool {
        match self {
            Self::Call(call) => is_of_kind(call),
            Self::Not(_) => false,
            Self::All(parts) => parts.iter().any(|part| part.requires(is_of_kind)),
            Self::Any(parts) => parts.iter().all(|part| part.requires(is_of_kind)),
        }
    }

    pub(crate) fn join(mut parts: Vec<Self>, join: fn(Vec<Self>) -> Self) -> Self {
        if parts.len() == 1 { parts.remove(0) } else { join(parts) }
    }
}

struct Parser<'a, T> {
    rest: &'a str,
    read: &'a dyn Fn(Call<'_>) -> Result<Expression<T>>,
}

impl<'a, T> Parser<'a, T> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.eat(token) { Ok(()) } else { Err(self.expected(token)) }
    }

    fn expected(&self, what: &str) -> String {
        format!("expected {what} at {}", if self.rest.is_empty() { "the end" } else { self.rest })
    }

    fn take_while(&mut self, belongs: impl Fn(char) -> bool) -> &'a str {
        let text = self.rest.trim_start();
        self.rest = text.trim_start_matches(belongs);
        &text[..text.len() - self.rest.len()]
    }

    fn any(&mut self, depth: usize) -> Result<Expression<T>> {
        let mut alternatives = Vec::new();
        while alternatives.is_empty() || self.eat("||") {
            let mut conditions = vec![self.operand(depth)?];
            while self.eat("&&") {
                conditions.push(self.operand(depth)?);
            }
            alternatives.push(Expression::join(conditions, Expression::All));
        }
        Ok(Expression::join(alternatives, Expression::Any))
    }

    fn operand(&mut self, depth: usize) -> Result<Expression<T>> {
        if depth > MAX_DEPTH {
            return Err(format!("the expression is nested more than {MAX_DEPTH} times"));
        }
        if self.eat("!") {
            return Ok(Expression::Not(Box::new(self.operand(depth + 1)?)));
        }
        if self.eat("(") {
            let inner = self.any(depth + 1)?;
            return self.expect(")").map(|()| inner);
        }
        let name = self.take_while(char::is_alphabetic);
        let mut arguments = Vec::new();
        self.expect("(")?;
        while !self.eat(")") {
            if !arguments.is_empty() && !self.eat(",") {
                return Err(self.expected(")"));
            }
            arguments.push(self.argument()?);
        }
        let operator = [">=", "<=", "==", "!=", ">", "<"].into_iter().find(|operator| self.eat(operator));
        let comparison = operator.map(|operator| self.number("a number").map(|limit| (operator, limit))).transpose()?;
        (self.read)(Call { name, arguments, comparison })
    }

    fn number(&mut self, expected: &str) -> Result<f64> {
        self.take_while(|c| c.is_ascii_digit() || c == '.').parse().map_err(|_| self.expected(expected))
    }

    fn argument(&mut self) -> Result<String> {
        let Some(quote) = ["`", "\""].into_iter().find(|quote| self.eat(quote)) else {
            return Ok(self.number("a value in backticks")?.to_string());
        };
        let (text, rest) = self.rest.split_once(quote).ok_or_else(|| format!("a closing {quote} is missing"))?;
        self.rest = rest;
        Ok(if quote == "`" { text.to_owned() } else { text.replace("\\\\", "\\") })
    }
}
