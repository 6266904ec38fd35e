//! Splits a Dockerfile into instructions: directives, comments, continued lines, flags and heredocs.

use std::collections::BTreeMap;

use crate::error::{Error, Lines, Result, fail, suggestion};
use crate::word::{split, unquote};

const MAX_LINE_BYTES: usize = 65535;

/// Every instruction, with its flags.
const INSTRUCTIONS: [(&str, &[&str]); 18] = [
    ("ADD", &["chown", "chmod", "link", "exclude", "checksum", "keep-git-dir", "unpack"]),
    ("ARG", &[]),
    ("CMD", &[]),
    ("COPY", &["from", "chown", "chmod", "link", "parents", "exclude"]),
    ("ENTRYPOINT", &[]),
    ("ENV", &[]),
    ("EXPOSE", &[]),
    ("FROM", &["platform"]),
    ("HEALTHCHECK", &["interval", "timeout", "start-period", "start-interval", "retries"]),
    ("LABEL", &[]),
    ("MAINTAINER", &[]),
    ("ONBUILD", &[]),
    ("RUN", &["mount", "network", "security", "device"]),
    ("SHELL", &[]),
    ("STOPSIGNAL", &[]),
    ("USER", &[]),
    ("VOLUME", &[]),
    ("WORKDIR", &[]),
];
const REPEATABLE_FLAGS: [&str; 3] = ["mount", "exclude", "device"];
const BOOLEAN_FLAGS: [&str; 4] = ["link", "parents", "keep-git-dir", "unpack"];

#[derive(Clone, Debug)]
pub struct Dockerfile {
    pub(crate) escape: char,
    /// Value of the directive `# check=`.
    pub(crate) check: String,
    pub(crate) instructions: Vec<Instruction>,
}

#[derive(Clone, Debug)]
pub(crate) struct Instruction {
    /// The instruction's name in upper case, such as `RUN`.
    pub(crate) keyword: &'static str,
    pub(crate) flags: Vec<(String, String)>,
    /// Text after the keyword and the flags.
    pub(crate) arguments: String,
    pub(crate) heredocs: Vec<Heredoc>,
    /// The instruction as written, with its lines joined and without the content of heredocs.
    pub(crate) text: String,
    pub(crate) lines: Lines,
    /// Comment lines directly above it.
    pub(crate) comments: Vec<String>,
    pub(crate) has_empty_continuation: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Heredoc {
    pub(crate) name: String,
    pub(crate) content: String,
    /// True if variables in the content are expanded, which quoting the name turns off.
    pub(crate) expands: bool,
    strips_tabs: bool,
}

impl Instruction {
    pub(crate) fn flags<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.flags.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn flag<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.flags(name).next()
    }

    pub(crate) fn switch(&self, name: &str) -> Result<Option<bool>> {
        self.flag(name).map(|value| boolean(name, value)).transpose()
    }

    /// Returns the arguments followed by the heredocs, as a shell reads them.
    pub(crate) fn with_heredocs(&self) -> String {
        self.heredocs.iter().fold(self.arguments.clone(), |text, doc| format!("{text}\n{}{}", doc.content, doc.name))
    }

    /// Returns the image and the stage name of a `FROM`.
    pub(crate) fn image_and_name(&self) -> Result<(&str, &str)> {
        match self.arguments.split_whitespace().collect::<Vec<_>>()[..] {
            [image] => Ok((image, "")),
            [image, word, name] if word.eq_ignore_ascii_case("as") => {
                let is_valid = name.starts_with(|c: char| c.is_ascii_alphabetic())
                    && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
                if !is_valid {
                    return fail(format!(
                        "invalid name for build stage: {name:?}, name can't start with a number or contain symbols"
                    ));
                }
                Ok((image, name))
            }
            _ => fail("FROM requires either one or three arguments"),
        }
    }
}

pub(crate) fn boolean(name: &str, value: &str) -> Result<bool> {
    match skep_model::text::parse_go_bool(&value.to_ascii_lowercase()) {
        Some(flag) => Ok(flag),
        None => fail(format!("expecting boolean value for flag {name}, not: {value}")),
    }
}

/// Parses the exec form, `["a", "b"]`. Anything else is the shell form.
pub(crate) fn json_list(text: &str) -> Option<Vec<String>> {
    serde_json::from_str(text).ok()
}

/// Splits off the first word.
pub(crate) fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// Decodes a text file as editors save it: UTF-8 with or without a byte-order mark, or UTF-16 with one. Lines may
/// end with CR alone.
pub fn decode(bytes: &[u8]) -> String {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&bytes.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8_lossy(rest).into_owned(),
    };
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

/// Accepts the names of Docker's own frontend, whatever their tag: the newest language is built in.
pub fn check_frontend(image: &str) -> Result<()> {
    // Mirrors put a host, and sometimes a project, before the name.
    let name = image.parse::<skep_model::containers::reference::Reference>().map(|name| format!("/{}", name.path));
    let known = ["/docker/dockerfile", "/docker/dockerfile-upstream", "/dockerfile.v0"];
    match name.is_ok_and(|name| known.iter().any(|known| name.ends_with(known))) {
        true => Ok(()),
        false => fail(format!("the frontend {image} is not supported: only docker/dockerfile is built in")),
    }
}

pub fn parse(text: &str) -> Result<Dockerfile> {
    if let Some(at) = text.lines().position(|line| line.len() > MAX_LINE_BYTES) {
        let message = format!("dockerfile line greater than max allowed size of {MAX_LINE_BYTES}");
        return Err(Error::from(message).at(&(at + 1..=at + 1)));
    }
    let directives = directives(text)?;
    let escape = match directives.get("escape").copied() {
        None | Some("\\") => '\\',
        Some("`") => '`',
        Some(other) => return fail(format!("invalid escape token '{other}' does not match ` or \\")),
    };
    let mut lines = (1..).zip(text.lines());
    let mut instructions = Vec::new();
    let mut comments = Vec::new();
    while let Some((number, line)) = lines.next() {
        let line = line.trim_start();
        if let Some(comment) = line.strip_prefix('#') {
            comments.push(comment.trim().to_owned());
        } else if line.is_empty() {
            comments.clear();
        } else {
            let read = read_instruction(number, line, &mut lines, escape).map_err(|error| Error {
                message: format!("dockerfile parse error on line {number}: {error}"),
                lines: Some(number..=number),
            })?;
            instructions.push(Instruction { comments: std::mem::take(&mut comments), ..read });
        }
    }
    let check = directives.get("check").copied().unwrap_or_default().to_owned();
    Ok(Dockerfile { escape, check, instructions })
}

/// Reads the directives at the top. Any other line ends them.
fn directives(text: &str) -> Result<BTreeMap<String, &str>> {
    let mut found = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines()).skip(usize::from(text.starts_with("#!"))) {
        let comment = line.trim_start().strip_prefix('#').or_else(|| line.strip_prefix("//"));
        let Some((key, value)) = comment.and_then(|comment| comment.split_once('=')) else { break };
        let (key, value) = (key.trim().to_ascii_lowercase(), value.trim());
        match key.as_str() {
            "syntax" => check_frontend(first_word(value).0).map_err(|error| error.at(&(number..=number)))?,
            "escape" | "check" => {}
            _ => break,
        }
        if found.insert(key.clone(), value).is_some() {
            return fail(format!("only one {key} parser directive can be used"));
        }
    }
    Ok(found)
}

/// Returns the line without its escape character, if it is continued.
fn continued(line: &str, escape: char) -> Option<&str> {
    line.trim_end_matches([' ', '\t', '\r']).strip_suffix(escape).filter(|rest| !rest.ends_with(escape))
}

fn read_instruction<'a>(
    first: usize,
    mut line: &'a str,
    lines: &mut impl Iterator<Item = (usize, &'a str)>,
    escape: char,
) -> Result<Instruction> {
    let mut text = String::new();
    let mut last = first;
    let mut has_empty_continuation = false;
    while let Some(part) = continued(line, escape) {
        text += part;
        let next = lines.find(|(_, line)| {
            has_empty_continuation |= line.trim().is_empty();
            !line.trim().is_empty() && !line.trim_start().starts_with('#')
        });
        (last, line) = next.unwrap_or((last, ""));
    }
    let text = (text + line).trim().to_owned();
    let (word, rest) = first_word(&text);
    let Some((keyword, known)) = INSTRUCTIONS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(word)) else {
        return fail(format!("unknown instruction: {word}{}", suggestion(word, INSTRUCTIONS.map(|(name, _)| name))));
    };
    let (flags, arguments) = read_flags(rest, known, escape)?;
    if arguments.is_empty() && !matches!(keyword, "CMD" | "ENTRYPOINT" | "RUN") {
        return fail(format!("{keyword} requires at least one argument"));
    }
    let acting = if keyword == "ONBUILD" { first_word(arguments).0 } else { keyword };
    let mut heredocs = Vec::new();
    if ["RUN", "COPY", "ADD"].iter().any(|name| name.eq_ignore_ascii_case(acting)) && json_list(arguments).is_none() {
        heredocs = words_with_markers(arguments).iter().filter_map(|word| heredoc(word)).collect();
    }
    for heredoc in &mut heredocs {
        last = read_heredoc(heredoc, lines)?;
    }
    let arguments = arguments.to_owned();
    let lines = first..=last;
    Ok(Instruction { keyword, flags, arguments, heredocs, text, lines, comments: Vec::new(), has_empty_continuation })
}

/// Returns the flags, and the text after them.
fn read_flags<'a>(mut text: &'a str, known: &[&str], escape: char) -> Result<(Vec<(String, String)>, &'a str)> {
    let mut flags: Vec<(String, String)> = Vec::new();
    for word in split(text, escape).into_iter().take_while(|word| word.starts_with("--")) {
        text = text[word.len()..].trim_start();
        let word = unquote(&word[2..], escape);
        let (name, value) = word.split_once('=').unwrap_or((&word, "true"));
        if word.is_empty() {
            break;
        } else if !known.contains(&name) {
            return fail(format!("unknown flag: --{name}{}", suggestion(name, known.iter().copied())));
        } else if name == word && !BOOLEAN_FLAGS.contains(&name) {
            return fail(format!("missing a value on flag: --{name}"));
        } else if !REPEATABLE_FLAGS.contains(&name) && flags.iter().any(|(other, _)| other == name) {
            return fail(format!("duplicate flag specified: --{name}"));
        }
        flags.push((name.to_owned(), value.to_owned()));
    }
    Ok((flags, text))
}

/// Splits into words, and joins a heredoc marker that is written `<< NAME` into one word. A shift operator, as in
/// `$((1 << n))` or `let x << 2`, is not taken for a marker.
pub(crate) fn words_with_markers(text: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let mut open_expressions = 0_usize;
    for word in split(text, '\\') {
        let is_number = word.chars().all(|c| c.is_ascii_digit() || ")];".contains(c));
        let is_marker = |last: &str| matches!(last.trim_start_matches(|c: char| c.is_ascii_digit()), "<<" | "<<-");
        match words.last_mut().filter(|last| open_expressions == 0 && !is_number && is_marker(last)) {
            Some(last) => last.extend([" ", word]),
            None => words.push(word.to_owned()),
        }
        if !word.contains(['"', '\'']) {
            open_expressions =
                (open_expressions + word.matches("((").count()).saturating_sub(word.matches("))").count());
        }
    }
    words
}

/// Parses a marker such as `<<-"EOF"`.
pub(crate) fn heredoc(word: &str) -> Option<Heredoc> {
    let marker = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<")?;
    let written = marker.strip_prefix('-').unwrap_or(marker).trim_start();
    let name = Some(unquote(written, '\\')).filter(|name| !name.is_empty() && !name.contains('<'))?;
    Some(Heredoc { expands: name == written, strips_tabs: marker.starts_with('-'), name, content: String::new() })
}

/// Reads a heredoc's content, and returns the number of the line that ends it.
fn read_heredoc<'a>(heredoc: &mut Heredoc, lines: &mut impl Iterator<Item = (usize, &'a str)>) -> Result<usize> {
    for (number, line) in lines {
        let line = if heredoc.strips_tabs { line.trim_start_matches('\t') } else { line };
        if line == heredoc.name {
            return Ok(number);
        }
        heredoc.content.extend([line, "\n"]);
    }
    fail(format!("unterminated heredoc: end it with a line that has only {}, without spaces", heredoc.name))
}
