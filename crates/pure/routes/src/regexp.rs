//! Regular expressions in Go's syntax. Users write their routing labels for Traefik, which is a Go program.
//!
//! The crate `regex` matches as Go does, but parses some patterns differently: `[\w-.]`, `[^[]`, `[a&&b]`, `{id}`,
//! `\Q…\E` and `\<`. Also, `\w`, `\d`, `\s` and `\b` cover only ASCII in Go. So this module parses each expression by
//! Go's grammar, and rewrites it in the syntax of `regex`.

use std::borrow::Cow;
use std::ops::Range;
use std::str::FromStr;

use regex::Captures;

use crate::Result;

/// Go's limit of the counts in `{n,m}`.
const MAX_REPEATS: u32 = 1000;
const POSIX_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "word",
    "xdigit",
];

#[derive(Clone, Debug)]
pub struct Regex {
    compiled: regex::Regex,
    /// Names of groups with their numbers. Go allows a name to repeat, and to begin with a digit.
    names: Vec<(String, usize)>,
}

impl Regex {
    /// Compiles an expression. One that Go refuses is tried in the syntax of the crate `regex`, which released builds
    /// accept.
    pub(crate) fn new(text: &str) -> Result<Self> {
        Self::of_go(text).or_else(|reason| {
            let compiled =
                regex::Regex::new(text).map_err(|_| format!("invalid regular expression {text}: {reason}"))?;
            let numbered = compiled.capture_names().enumerate();
            let names = numbered.filter_map(|(number, name)| Some((name?.to_owned(), number))).collect();
            Ok(Self { compiled, names })
        })
    }

    fn of_go(text: &str) -> Result<Self> {
        let mut translator = Translator { rest: text, ..Translator::default() };
        translator.run()?;
        let compiled = regex::Regex::new(&translator.output).map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => "it is too large",
            _ => "it has an unknown Unicode class, or is nested too deeply",
        })?;
        Ok(Self { compiled, names: translator.names })
    }

    pub fn is_match(&self, text: &str) -> bool {
        self.compiled.is_match(text)
    }

    pub(crate) fn find(&self, text: &str) -> Option<Range<usize>> {
        self.compiled.find(text).map(|found| found.range())
    }

    /// Replaces all matches. In the template, `$1`, `$name` and `${name}` stand for groups, and `$$` for `$`.
    pub(crate) fn replace_all<'a>(&self, text: &'a str, template: &str) -> Cow<'a, str> {
        self.compiled.replace_all(text, |groups: &Captures<'_>| self.expand(template, groups))
    }

    fn expand(&self, mut template: &str, groups: &Captures<'_>) -> String {
        let mut text = String::new();
        while let Some((before, after)) = template.split_once('$') {
            text += before;
            let Some((name, rest)) = reference(after) else {
                text.push('$');
                template = after.strip_prefix('$').unwrap_or(after);
                continue;
            };
            let group = match number(name) {
                Some(number) => groups.get(number as usize),
                None => self.names.iter().filter(|(own, _)| own == name).find_map(|(_, number)| groups.get(*number)),
            };
            text += group.map_or("", |group| group.as_str());
            template = rest;
        }
        text + template
    }
}

impl FromStr for Regex {
    type Err = String;

    fn from_str(text: &str) -> Result<Self> {
        Self::new(text)
    }
}

/// Splits the text after a `$` into the name of a group and the rest.
fn reference(text: &str) -> Option<(&str, &str)> {
    let braced = text.strip_prefix('{');
    let text = braced.unwrap_or(text);
    let rest = text.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_');
    let name = &text[..text.len() - rest.len()];
    let rest = if braced.is_some() { rest.strip_prefix('}')? } else { rest };
    (!name.is_empty()).then_some((name, rest))
}

/// Parses digits without a leading zero. A number that is too large becomes the largest.
fn number(text: &str) -> Option<u32> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    (is_number && (text == "0" || !text.starts_with('0'))).then(|| text.parse().unwrap_or(u32::MAX))
}

fn literal(character: char) -> String {
    format!(r"\x{{{:x}}}", u32::from(character))
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    is_multiline: bool,
    dot_matches_newline: bool,
    is_lazy: bool,
}

/// Writes every operand with the flags that apply to it, so the output has no flags that reach further.
#[derive(Default)]
struct Translator<'a> {
    rest: &'a str,
    output: String,
    flags: Flags,
    /// For each open group, its position in the output and the flags outside it.
    open_groups: Vec<(usize, Flags)>,
    group_count: usize,
    names: Vec<(String, usize)>,
    /// Position in the output of the operand that a repetition would apply to.
    operand: Option<usize>,
}

impl Translator<'_> {
    fn eat(&mut self, token: &str) -> bool {
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn run(&mut self) -> Result<()> {
        let mut follows_repetition = false;
        loop {
            let repetition = self.repetition()?;
            match &repetition {
                Some(_) if follows_repetition => return Err("a repetition follows another".into()),
                Some(operator) => self.repeat(operator)?,
                None => match self.take() {
                    Some(character) => self.item(character)?,
                    None if self.open_groups.is_empty() => return Ok(()),
                    None => return Err("a ) is missing".into()),
                },
            }
            follows_repetition = repetition.is_some();
        }
    }

    /// Takes a repetition operator. Braces around anything but counts are plain characters.
    fn repetition(&mut self) -> Result<Option<String>> {
        if let Some(operator) = ["*", "+", "?"].into_iter().find(|operator| self.eat(operator)) {
            return Ok(Some(operator.to_owned()));
        }
        let Some((counts, rest)) = self.rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) else {
            return Ok(None);
        };
        let (least, most) = counts.split_once(',').unwrap_or((counts, ""));
        let most = if most.is_empty() { least } else { most };
        let Some((least, most)) = number(least).zip(number(most)) else { return Ok(None) };
        if least > most || most > MAX_REPEATS {
            return Err(format!("the counts in {{{counts}}} must ascend, up to {MAX_REPEATS}"));
        }
        self.rest = rest;
        Ok(Some(format!("{{{counts}}}")))
    }

    fn repeat(&mut self, operator: &str) -> Result<()> {
        let start = self.operand.ok_or_else(|| format!("{operator} has nothing to repeat"))?;
        let laziness = if self.eat("?") == self.flags.is_lazy { "" } else { "?" };
        self.output.insert_str(start, "(?:");
        self.output.extend([")", operator, laziness]);
        Ok(())
    }

    fn push(&mut self, operand: &str) {
        self.operand = Some(self.output.len());
        self.output.extend([if self.flags.ignores_case { "(?i:" } else { "(?:" }, operand, ")"]);
    }

    fn item(&mut self, character: char) -> Result<()> {
        let operand = match character {
            '(' => return self.open_group(),
            ')' => {
                let (start, flags) = self.open_groups.pop().ok_or("a ) has no (")?;
                self.flags = flags;
                self.operand = Some(start);
                self.output.push(')');
                return Ok(());
            }
            '|' => {
                self.operand = None;
                self.output.push('|');
                return Ok(());
            }
            '\\' if self.eat("Q") => {
                let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
                self.rest = rest;
                quoted.chars().for_each(|character| self.push(&literal(character)));
                return Ok(());
            }
            '\\' => self.escaped_operand()?,
            '[' => self.class()?,
            '^' | '$' if self.flags.is_multiline => format!("(?m:{character})"),
            '.' if self.flags.dot_matches_newline => "(?s:.)".to_owned(),
            '^' | '$' | '.' => character.to_string(),
            _ => literal(character),
        };
        self.push(&operand);
        Ok(())
    }

    fn open_group(&mut self) -> Result<()> {
        let outer = (self.output.len(), self.flags);
        if self.eat("?P<") || self.eat("?<") {
            let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            let named = self.rest.split_once('>').filter(|(name, _)| is_name(name));
            let (name, rest) = named.ok_or("a group has an invalid name; Go has no lookbehind")?;
            self.rest = rest;
            self.names.push((name.to_owned(), self.group_count + 1));
        } else if self.eat("?") {
            if self.read_flags()? == ':' {
                self.open_groups.push(outer);
                self.operand = None;
                self.output += "(?:";
            }
            return Ok(());
        }
        self.group_count += 1;
        self.open_groups.push(outer);
        self.operand = None;
        self.output.push('(');
        Ok(())
    }

    /// Applies the flags after `(?`, and returns the `:` or `)` that ends them.
    fn read_flags(&mut self) -> Result<char> {
        let mut value = true;
        let mut previous = None;
        loop {
            let character = self.take();
            match character {
                Some('i') => self.flags.ignores_case = value,
                Some('m') => self.flags.is_multiline = value,
                Some('s') => self.flags.dot_matches_newline = value,
                Some('U') => self.flags.is_lazy = value,
                Some('-') if value => value = false,
                Some(end @ (':' | ')')) if previous != Some('-') => return Ok(end),
                _ => return Err("(? takes only the flags i, m, s and U; Go has no lookahead".into()),
            }
            previous = character;
        }
    }

    fn escaped_operand(&mut self) -> Result<String> {
        let assertions = [("A", r"\A"), ("z", r"\z"), ("b", r"(?-u:\b)"), ("B", r"(?-u:\B)")];
        if let Some((_, assertion)) = assertions.into_iter().find(|(letter, _)| self.eat(letter)) {
            return Ok(assertion.to_owned());
        }
        self.escaped_class()?.map_or_else(|| self.escaped_character().map(literal), Ok)
    }

    /// Takes a class such as `\w` or `\p{Greek}`, whose backslash has been taken.
    fn escaped_class(&mut self) -> Result<Option<String>> {
        let Some(letter) = self.rest.chars().next().filter(|letter| "dDsSwWpP".contains(*letter)) else {
            return Ok(None);
        };
        self.take();
        let mut is_negated = letter.is_ascii_uppercase();
        let members = match letter.to_ascii_lowercase() {
            'd' => "0-9".to_owned(),
            's' => r"\t\n\f\r ".to_owned(),
            'w' => "0-9A-Za-z_".to_owned(),
            _ if self.eat("{") => {
                is_negated ^= self.eat("^");
                let (name, rest) = self.rest.split_once('}').ok_or(r"\p{ lacks its }")?;
                self.rest = rest;
                format!(r"\p{{{name}}}")
            }
            _ => format!(r"\p{{{}}}", self.take().ok_or(r"\p lacks a name")?),
        };
        Ok(Some(format!("[{}{members}]", if is_negated { "^" } else { "" })))
    }

    /// Takes an escaped character, whose backslash has been taken.
    fn escaped_character(&mut self) -> Result<char> {
        let octal_digits = self.rest.bytes().take(3).take_while(|byte| (b'0'..=b'7').contains(byte)).count();
        // A single digit other than 0 would be a backreference.
        let (digits, rest, radix) = if octal_digits > 1 || self.rest.starts_with('0') {
            let (digits, rest) = self.rest.split_at(octal_digits);
            (digits, rest, 8)
        } else if self.eat("x") {
            let split = if self.eat("{") { self.rest.split_once('}') } else { self.rest.split_at_checked(2) };
            let (digits, rest) = split.unwrap_or_default();
            (digits, rest, 16)
        } else {
            return match self.take().ok_or("it ends with a backslash")? {
                'a' => Ok('\x07'),
                'f' => Ok('\x0c'),
                'n' => Ok('\n'),
                'r' => Ok('\r'),
                't' => Ok('\t'),
                'v' => Ok('\x0b'),
                other if other.is_ascii() && !other.is_ascii_alphanumeric() => Ok(other),
                other => Err(format!(r"Go has no escape \{other}")),
            };
        };
        self.rest = rest;
        let code = u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'));
        Ok(code.and_then(char::from_u32).ok_or(r"\x needs the hexadecimal code of a character")?)
    }

    /// Takes a class whose `[` has been taken.
    fn class(&mut self) -> Result<String> {
        let mut class = String::from(if self.eat("^") { "[^" } else { "[" });
        // A `]` in the first place is a member.
        loop {
            class += &self.class_member()?;
            if self.eat("]") {
                return Ok(class + "]");
            }
        }
    }

    fn class_member(&mut self) -> Result<String> {
        if let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) {
            if !POSIX_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                return Err(format!("there is no class [:{name}:]"));
            }
            self.rest = rest;
            return Ok(format!("[:{name}:]"));
        }
        let start = self.rest;
        if self.eat("\\")
            && let Some(class) = self.escaped_class()?
        {
            return Ok(class);
        }
        self.rest = start;
        let first = self.class_character()?;
        if self.rest.starts_with("-]") || !self.eat("-") {
            return Ok(literal(first));
        }
        let last = self.class_character()?;
        if last < first {
            return Err(format!("the range {first}-{last} descends"));
        }
        Ok(format!("{}-{}", literal(first), literal(last)))
    }

    fn class_character(&mut self) -> Result<char> {
        match self.take().ok_or("a ] is missing")? {
            '\\' => self.escaped_character(),
            character => Ok(character),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_what_they_match_in_go() {
        let cases = [
            (r"^[\w-.]+$", "a-b.c", "a,b"),
            (r"^[\w-_]+$", "a-_", "ü"),
            (r"^[^[]$", "]", "["),
            (r"^[]a]$", "]", "b"),
            (r"^[a&&b]$", "&", "c"),
            (r"^[a~~b]$", "~", "c"),
            (r"^[[:^alpha:]x]$", "x", "y"),
            (r"^/{id}$", "/{id}", "/7"),
            (r"^a{,2}b{01}c{1, 2}$", "a{,2}b{01}c{1, 2}", "abc"),
            (r"^a{2,}b{1,2}$", "aaab", "ab"),
            (r"^\Qa.b\E+$", "a.bb", "axb"),
            (r"^\Q(a", "(a", "a"),
            (r"^\d\s$", "1 ", "٣ "),
            (r"^\s$", "\t", "\x0b"),
            (r"a\b", "aü", "ab"),
            (r"a\B", "ab", "aü"),
            (r"^\<a\>\_$", "<a>_", "a_"),
            (r"^\101\x42\x{43}\0$", "ABC\0", "ABC0"),
            (r"^\p{^Greek}\pL$", "aλ", "λλ"),
            (r"^(a(?i)b|c)d$", "Cd", "CD"),
            (r"^a(?i)*$", "aa", "A"),
        ];
        for (expression, matching, other) in cases {
            let regex = Regex::of_go(expression).unwrap_or_else(|reason| panic!("{expression}: {reason}"));
            assert!(regex.is_match(matching) && !regex.is_match(other), "{expression}");
        }
    }

    #[test]
    fn replacements_name_groups_as_in_go() {
        let cases = [
            ("(a)(b)", "$2$1", "ba"),
            ("(a)b", "$1x|${1}x", "|ax"),
            ("(a)b", "$01|$$1|$|${1|${}|${a-b}", "|$1|$|${1|${}|${a-b}"),
            ("(?P<1st>a)(?<n>b)", "${n}$1st", "ba"),
            ("(?P<n>x)|(?P<n>a)", "<$n>", "<a>b"),
            ("(?U)(.+)", "[$1]", "[a][b]"),
        ];
        for (expression, template, expected) in cases {
            assert_eq!(Regex::of_go(expression).unwrap().replace_all("ab", template), expected, "{template}");
        }
    }

    #[test]
    fn an_invalid_expression_is_refused_with_the_reason() {
        for (expression, reason) in [("(?!a)", "no lookahead"), (r"(a)\1", r"no escape \1"), ("[a", "] is missing")] {
            assert!(Regex::new(expression).unwrap_err().contains(reason), "{expression}");
        }
    }

    #[test]
    fn expressions_that_only_released_builds_accept_keep_working() {
        assert_eq!(Regex::new(r"(?x) (?<n> \u0061 ) b").unwrap().replace_all("ab", "$n"), "a");
    }
}
