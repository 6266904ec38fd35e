//! Wildcards, and the lists of patterns in `.dockerignore` and `--exclude`.

use std::ops::RangeInclusive;

#[derive(Clone, Debug)]
enum Token {
    /// Matches one character that is in one of the ranges or, if negated, in none of them.
    Class {
        ranges: Vec<RangeInclusive<char>>,
        is_negated: bool,
    },
    /// `*` in a path: any text without a slash.
    Name,
    /// `**/`: any number of directories.
    Directories,
    Anything,
}

impl Token {
    fn literal(c: char) -> Self {
        Self::Class { ranges: vec![c..=c], is_negated: false }
    }
}

/// A pattern with wildcards. Matching never backtracks, so no pattern takes exponential time.
#[derive(Clone, Debug)]
pub struct Glob(Vec<Token>);

pub(crate) fn has_wildcards(text: &str) -> bool {
    text.contains(['*', '?', '['])
}

impl Glob {
    /// Parses the syntax of Go's `filepath.Match`, and `**`.
    pub(crate) fn for_path(pattern: &str) -> Self {
        Self::parse(pattern, true)
    }

    /// Parses the syntax of Go's `path.Match`, in which no wildcard matches a slash.
    pub fn for_name(pattern: &str) -> Self {
        Self::parse(pattern, false)
    }

    fn parse(pattern: &str, has_double_star: bool) -> Self {
        let mut tokens = Vec::new();
        let mut chars = pattern.chars().peekable();
        while let Some(c) = chars.next() {
            tokens.push(match c {
                '*' if !has_double_star => {
                    while chars.next_if_eq(&'*').is_some() {}
                    Token::Name
                }
                '*' if chars.next_if_eq(&'*').is_none() => Token::Name,
                '*' if chars.next_if_eq(&'/').is_some() => Token::Directories,
                '*' => Token::Anything,
                '?' => Token::Class { ranges: vec!['/'..='/'], is_negated: true },
                '\\' => Token::literal(chars.next().unwrap_or(c)),
                '[' if chars.clone().any(|c| c == ']') => {
                    let is_negated = chars.next_if_eq(&'^').is_some();
                    let mut ranges = Vec::new();
                    while let Some(low) = chars.next().filter(|c| *c != ']') {
                        let low = if low == '\\' { chars.next().unwrap_or(low) } else { low };
                        let high = chars.next_if_eq(&'-').and_then(|_| chars.next_if(|c| *c != ']'));
                        ranges.push(low..=high.unwrap_or(low));
                    }
                    Token::Class { ranges, is_negated }
                }
                c => Token::literal(c),
            });
        }
        Self(tokens)
    }

    /// Parses the pattern of `${name#pattern}`, in which `*` and `?` match slashes, too.
    pub(crate) fn for_text(pattern: &str) -> Self {
        let mut tokens = Vec::new();
        let mut chars = pattern.chars();
        while let Some(c) = chars.next() {
            tokens.push(match c {
                '*' => Token::Anything,
                '?' => Token::Class { ranges: Vec::new(), is_negated: true },
                '\\' => Token::literal(chars.next().unwrap_or(c)),
                c => Token::literal(c),
            });
        }
        Self(tokens)
    }

    pub(crate) fn reversed(mut self) -> Self {
        self.0.reverse();
        self
    }

    pub fn matches(&self, text: &str) -> bool {
        self.prefixes(text).last() == Some(&text.len())
    }

    /// Returns the lengths of all prefixes of `text` that match, in ascending order.
    pub(crate) fn prefixes(&self, text: &str) -> Vec<usize> {
        self.walk(text).0
    }

    /// Returns [`Self::prefixes`], and whether the pattern may match a longer text that begins with `text`.
    fn walk(&self, text: &str) -> (Vec<usize>, bool) {
        let (mut ends, mut may_go_on) = (vec![0], false);
        for token in &self.0 {
            let Some(&first) = ends.first() else { break };
            may_go_on |= ends.last() == Some(&text.len()) || matches!(token, Token::Anything);
            if let Token::Class { ranges, is_negated } = token {
                let fits = |c: &char| ranges.iter().any(|range| range.contains(c)) != *is_negated;
                ends.retain_mut(|end| text[*end..].chars().next().filter(fits).map(|c| *end += c.len_utf8()).is_some());
                continue;
            }
            let starts = std::mem::replace(&mut ends, vec![first]);
            for (at, c) in text[first..].char_indices().map(|(at, c)| (first + at, c)) {
                let is_reached = match token {
                    Token::Name => c != '/' && ends.last() == Some(&at),
                    Token::Directories => c == '/',
                    _ => true,
                };
                ends.extend(Some(at + c.len_utf8()).filter(|end| is_reached || starts.binary_search(end).is_ok()));
            }
        }
        (ends, may_go_on)
    }

    /// Returns whether the pattern matches the path or one of its parent directories.
    pub(crate) fn covers(&self, path: &str) -> bool {
        self.prefixes(path).into_iter().any(|end| end == path.len() || path[end..].starts_with('/'))
    }
}

/// Cleans a path, and removes its leading slash. The root is the empty text.
pub fn relative(path: &str) -> String {
    skep_model::path::clean(path).split_off(1)
}

/// Returns the patterns of a `.dockerignore`.
pub fn ignore_patterns(text: &str) -> Vec<String> {
    let lines = text.lines().filter(|line| !line.starts_with('#')).map(str::trim);
    let pattern = |line: &str| {
        let (mark, path) = line.strip_prefix('!').map_or(("", line), |path| ("!", path.trim()));
        // A pattern above the root matches nothing.
        let clean = relative(path);
        (!clean.is_empty() && !path.starts_with("../")).then(|| format!("{mark}{clean}"))
    };
    lines.filter_map(pattern).collect()
}

/// Patterns of excluded paths. The last one that matches decides; one that begins with `!` includes the path again.
#[derive(Clone, Debug, Default)]
pub struct Excludes(Vec<(Glob, bool)>);

impl Excludes {
    pub fn new(patterns: &[String]) -> Self {
        let parse = |pattern: &String| {
            let exception = pattern.strip_prefix('!');
            (Glob::for_path(&relative(exception.unwrap_or(pattern))), exception.is_some())
        };
        Self(patterns.iter().map(parse).collect())
    }

    pub fn covers(&self, path: &str) -> bool {
        !path.is_empty() && self.0.iter().rfind(|(glob, _)| glob.covers(path)).is_some_and(|(_, exception)| !exception)
    }

    /// Whether an exception may include a path below an excluded folder.
    pub fn may_include_below(&self, folder: &str) -> bool {
        let mut later = self.0.iter().rev().take_while(|(glob, _)| !glob.covers(folder));
        later.any(|(glob, is_exception)| *is_exception && glob.walk(&format!("{folder}/")).1)
    }

    pub(crate) fn has_exceptions(&self) -> bool {
        self.0.iter().any(|(_, is_exception)| *is_exception)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_as_in_go() {
        for (pattern, text, expected) in [
            ("nginx*", "nginx:latest", true),
            ("*", "a/b", false),
            ("**", "a/b", false),
            ("*/b", "a/b", true),
            ("b?sybox", "busybox", true),
            ("[a-c]x", "bx", true),
            ("[^a-c]x", "bx", false),
            ("nginx", "nginx:latest", false),
            ("", "", true),
        ] {
            assert_eq!(Glob::for_name(pattern).matches(text), expected, "{pattern} {text}");
        }
    }

    /// A matcher that backtracks would not end.
    #[test]
    fn a_pattern_with_many_stars_is_decided() {
        let name = "a".repeat(255);
        for stars in ["*".repeat(30_000), "*a".repeat(100)] {
            assert!(Glob::for_name(&stars).matches(&name));
            assert!(!Glob::for_name(&format!("{stars}z")).matches(&name));
        }
    }

    #[test]
    fn only_a_later_exception_for_its_paths_reaches_into_an_excluded_folder() {
        let reaches = |text: &str| Excludes::new(&ignore_patterns(text)).may_include_below("lib/theme");
        for text in ["lib\n!lib/theme/a.css", "*\n!*/*/a.css", "lib\n!**/a.css"] {
            assert!(reaches(text), "{text}");
        }
        for text in ["lib", "*\n!src\n!*.css\n!lib/theme2/a", "!lib/theme/a.css\nlib"] {
            assert!(!reaches(text), "{text}");
        }
    }
}
