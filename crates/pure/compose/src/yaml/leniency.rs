//! Patches a file so that the YAML parser accepts the invalid YAML that Docker Compose accepts: a lone dash in
//! `[tar, -f, -]`, `\'` in double quotes, and a comment directly after a quote or bracket.
//!
//! A space is inserted before such a comment. The lone dash and `\'` are masked with Unicode noncharacters, so that no
//! column moves, and are restored in the parsed value.

use granit_parser::{ErrorKind, Parser, StrInput};

use crate::problem::Problem;
use crate::reader::{Reader, Text};

const DASH: &str = "\u{fdd0}";
const NOTHING: &str = "\u{fdd1}";

/// Patches of one file. Each costs a pass of the parser, and the next such place is an error.
const MOST_PATCHES: usize = 100;

/// Returns a parser that is as close to Compose's, which descends from libyaml, as its options allow.
pub(super) fn parser(content: &str) -> Parser<'_, StrInput<'_>> {
    let options = granit_parser::options! {
        block_scalar_eof_without_line_feed: true,
        block_scalar_indent_at_least_one: true,
        emit_anchor_events: true,
        emit_comments: false,
        emit_unresolved_aliases: true,
    };
    Parser::new_from_str_with_options(content, options)
}

/// Returns the patched content of a file, or `None` if it needs no patch.
pub(super) fn patch(reader: &mut Reader, text: &Text) -> Result<Option<String>, Problem> {
    let has = |parts: &[&str]| parts.iter().any(|part| text.content.contains(part));
    if !has(&["-,", "-]", "-}", "\\'", "\"#", "'#", "]#", "}#", ",#", "|#", ">#", "-#"]) || has(&[DASH, NOTHING]) {
        return Ok(None);
    }
    let mut content = text.content.clone();
    // Only the parser knows whether such a pair is in a comment or a text, so it is asked again after each patch.
    for _ in 0..MOST_PATCHES {
        let Some(error) = parser(&content).find_map(Result::err) else { break };
        let offset = content.char_indices().nth(error.marker().index()).map_or(content.len(), |(offset, _)| offset);
        let (offset, replacement) = match (error.kind(), escaped_apostrophe(&content[offset..])) {
            (ErrorKind::PlainScalarStartsWithDashFlowIndicator, _) if content[offset..].starts_with('-') => {
                (offset, DASH)
            }
            (ErrorKind::UnknownQuotedScalarEscape, Some(backslash)) => (offset + backslash, NOTHING),
            (ErrorKind::CommentNotSeparated, _) if content[offset..].starts_with('#') => (offset, " #"),
            _ => break,
        };
        reader.spend(0, content.len(), &text.position(0))?;
        content.replace_range(offset..=offset, replacement);
    }
    Ok(Some(content))
}

/// Finds the first `\'` in the quoted text at the start of `text`.
fn escaped_apostrophe(text: &str) -> Option<usize> {
    let mut bytes = text.strip_prefix('"')?.bytes().zip(1..);
    loop {
        match bytes.next()? {
            (b'"', _) => return None,
            (b'\\', offset) if bytes.next()?.0 == b'\'' => return Some(offset),
            _ => {}
        }
    }
}

pub(super) fn restore(value: &str) -> String {
    value.replace(DASH, "-").replace(NOTHING, "")
}
