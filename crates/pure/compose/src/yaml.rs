//! Builds a tree of values from the events that the YAML parser emits. Aliases and merge keys (`<<`) are resolved.

use std::collections::BTreeMap;

use granit_parser::{ErrorKind, Event, Marker, Parser, ScalarStyle, ScanError, Span, StrInput};

use crate::limits;
use crate::problem::{Position, Problem};
use crate::reader::{Reader, Size, Text};
use crate::tree::{Map, Node, Tag, Value};

mod leniency;
mod scalar;

/// Returns the documents of a file.
pub(crate) fn parse(reader: &mut Reader, text: &Text) -> Result<Vec<Node>, Problem> {
    if let Some((offset, character)) = text.content.char_indices().find(|(_, character)| !is_allowed(*character)) {
        let message = format!("YAML does not allow the control character U+{:04X}: remove it", character as u32);
        return Err(Problem::at(&text.position(offset), message));
    }
    let patched = leniency::patch(reader, text)?;
    let content = patched.as_deref().unwrap_or(&text.content);
    let mut builder = Builder {
        reader,
        text,
        parser: leniency::parser(content),
        is_patched: patched.is_some(),
        anchors: BTreeMap::new(),
        anchor_ids: BTreeMap::new(),
    };
    let mut documents = Vec::new();
    loop {
        match builder.next()? {
            (Event::StreamEnd { .. }, _) => return Ok(documents),
            (event, span) if event.is_node() => documents.push(builder.node(event, span, 0)?),
            _ => {}
        }
    }
}

fn is_allowed(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\u{85}')
        || !(character.is_control() || matches!(character, '\u{fffe}' | '\u{ffff}'))
}

struct Builder<'a, 'r> {
    reader: &'a mut Reader<'r>,
    text: &'a Text,
    parser: Parser<'a, StrInput<'a>>,
    is_patched: bool,
    anchors: BTreeMap<usize, Node>,
    /// Anchors by name. The parser forgets them at the end of a document, but Compose does not.
    anchor_ids: BTreeMap<String, usize>,
}

impl<'a> Builder<'a, '_> {
    fn next(&mut self) -> Result<(Event<'a>, Span), Problem> {
        while let Some(event) = self.parser.next_event() {
            match event.map_err(|error| self.syntax_error(&error))? {
                (Event::Anchor { anchor_id, name, .. }, _) => {
                    self.anchor_ids.insert(name.into_owned(), anchor_id);
                }
                event => return Ok(event),
            }
        }
        Err(Problem::at(&self.text.position(self.text.content.len()), "invalid YAML: the file ends early"))
    }

    fn position(&self, marker: &Marker) -> Position {
        Position { file: self.text.name.clone(), line: marker.line() as u32, column: marker.col() as u32 + 1 }
    }

    fn syntax_error(&self, error: &ScanError) -> Problem {
        let at = self.position(error.marker());
        // Such a space hides a key, which may show only in the next line.
        let mut near = self.text.content.lines().skip((at.line as usize).saturating_sub(2)).take(2);
        let advice = match error.kind() {
            ErrorKind::RecursionLimitExceeded => return too_deep(&at),
            _ if near.any(|line| line.contains('\u{a0}')) => {
                ": replace the no-break space (U+00A0) near here by a space"
            }
            ErrorKind::UnexpectedCharacter { character: '`', .. } => ": quote the value, or remove the ``` of Markdown",
            ErrorKind::UnexpectedCharacter { .. } | ErrorKind::PlainScalarStartsWithDashFlowIndicator => {
                ": quote the value"
            }
            ErrorKind::TabNotAllowed
            | ErrorKind::TabInBlockIndentation
            | ErrorKind::TabInIndentation
            | ErrorKind::TabInPlainScalar => ": indent with spaces",
            ErrorKind::MappingValueNotAllowed => ": check the indentation, and quote a value that has \": \" in it",
            ErrorKind::ExpectedBlockMappingKey | ErrorKind::ExpectedBlockSequenceEntry => ": check the indentation",
            ErrorKind::UnknownQuotedScalarEscape => ": write \\\\ for a backslash, or use single quotes",
            _ => "",
        };
        Problem::at(&at, format!("invalid YAML: {}{advice}", error.info()))
    }

    fn node(&mut self, event: Event<'a>, span: Span, depth: usize) -> Result<Node, Problem> {
        let at = self.position(&span.start);
        if depth > limits::NESTING {
            return Err(too_deep(&at));
        }
        let is_mapping = matches!(event, Event::MappingStart { .. });
        self.reader.spend(if is_mapping { limits::VALUES_PER_MAPPING } else { 1 }, 0, &at)?;
        let mut node = match &event {
            Event::Alias { anchor_id, .. } => return self.alias(*anchor_id, &at, depth),
            Event::UnresolvedAlias { name, .. } => {
                let message = "unknown anchor: define it further up in this file, or quote a value that begins with *";
                let anchor = *self.anchor_ids.get(&**name).ok_or_else(|| Problem::at(&at, message))?;
                return self.alias(anchor, &at, depth);
            }
            Event::Scalar { value, style, tag, .. } => {
                let value = if self.is_patched { &leniency::restore(value) } else { &**value };
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                let resolved = match tag {
                    None if is_plain => scalar::resolve(value),
                    Some(tag) => scalar::resolve_as(tag.suffix_in_namespace("tag:yaml.org,2002:").as_deref(), value),
                    None => Ok((Value::from(value), Tag::None)),
                };
                let (value, tag) = resolved.map_err(|message| Problem::at(&at, message))?;
                Node { tag, ..Node::new(value, &at) }
            }
            Event::SequenceStart { .. } => Node::new(self.sequence(depth)?, &at),
            Event::MappingStart { .. } => Node::new(self.mapping(depth)?, &at),
            _ => return Err(Problem::at(&at, "invalid YAML: a value is missing")),
        };
        match event.tag().map(|tag| tag.parts()) {
            Some(("!", "reset")) => node.tag = Tag::Reset,
            Some(("!", "override")) => node.tag = Tag::Override,
            _ => {}
        }
        if let Some(anchor) = event.anchor_id() {
            self.anchors.insert(anchor, self.reader.copy(&node, &at)?);
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, at: &Position, depth: usize) -> Result<Node, Problem> {
        let node = self.anchors.get(&anchor).ok_or_else(|| Problem::at(at, "this alias is inside its own anchor"))?;
        if depth + Size::of(node).depth > limits::NESTING {
            return Err(too_deep(at));
        }
        self.reader.copy(node, at)
    }

    fn sequence(&mut self, depth: usize) -> Result<Value, Problem> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd { .. }, _) => return Ok(Value::List(items)),
                (event, span) => items.push(self.node(event, span, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, Problem> {
        let mut map = Map::new();
        let mut merged: Option<Node> = None;
        loop {
            let (event, span) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }
            let is_merge = matches!(event.scalar(), Some(("<<", ScalarStyle::Plain { .. })));
            let key_at = self.position(&span.start);
            let key = self.node(event, span, depth + 1)?;
            let Some(name) = key.as_str().filter(|_| key.tag != Tag::Timestamp) else {
                let advice = if key.is_map() { "a value that begins with {{" } else { "it" };
                return Err(Problem::at(&key_at, format!("a key must be a string: put {advice} in quotes")));
            };
            let (event, span) = self.next()?;
            let mut value = self.node(event, span, depth + 1)?;
            // The parser places a missing value at the next token, which may be lines away.
            if value.is_null() {
                value.at = key_at.clone();
            }
            value.key_at = Some(key_at.clone());
            let earlier = if is_merge { merged.replace(value) } else { map.insert(name.to_owned(), value) };
            if let Some(earlier) = earlier {
                let advice = if is_merge { "write <<: [*first, *second]" } else { "remove one" };
                let line = earlier.key_position().line;
                return Err(Problem::at(
                    &key_at,
                    format!("the key {} is already defined at line {line}: {advice}", key.shown()),
                ));
            }
        }
        if let Some(mut merged) = merged {
            let at = merged.key_position().clone();
            for mut source in if merged.is_list() { merged.take_items() } else { vec![merged] } {
                if !source.is_map() {
                    return Err(Problem::at(&at, "<< takes a mapping or a list of mappings"));
                }
                for (key, value) in source.take_entries() {
                    match map.get_mut(&key) {
                        // Compose drops the key with `!reset` first, so the merged value comes through.
                        Some(own) if own.tag == Tag::Reset && value.tag != Tag::Reset => {
                            *own = Node { tag: Tag::Override, ..value };
                        }
                        Some(_) => {}
                        None => drop(map.insert(key, value)),
                    }
                }
            }
        }
        Ok(Value::Map(map))
    }
}

fn too_deep(at: &Position) -> Problem {
    Problem::at(at, format!("lists and mappings are nested more than {} levels deep", limits::NESTING))
}
