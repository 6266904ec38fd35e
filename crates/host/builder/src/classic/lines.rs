//! Formats the progress of `POST /build` as lines of JSON. The texts are Docker's, because clients parse them.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use skep_model::ErrorKind;
use skep_model::containers::reference::Reference;

use crate::error::Result;
use crate::export::{Exported, IMAGE_ID};
use crate::progress::{Change, Event};
use crate::wire::encode;

/// Turns events into lines. Stages run at the same time, so a step's lines wait until earlier steps have ended.
#[derive(Default)]
pub(super) struct Lines {
    is_classic: bool,
    /// Show the steps only after a failure.
    is_quiet: bool,
    /// Number of steps, from the first, whose lines have all been sent.
    shown: usize,
    finished: BTreeSet<usize>,
    /// Lines that are held back, by step number. Lines that belong to no step have the number 0.
    held: BTreeMap<usize, Vec<Value>>,
}

fn stream(text: impl Into<String>) -> Value {
    json!({ "stream": text.into() })
}

impl Lines {
    pub(super) fn new(is_classic: bool, is_quiet: bool) -> Self {
        Self { is_classic, is_quiet, ..Self::default() }
    }

    pub(super) fn of_event(&mut self, event: Event) -> Vec<Value> {
        if !self.is_classic {
            let trace =
                event.into_status().filter(|_| !self.is_quiet).map(|update| BASE64_STANDARD.encode(encode(&update)));
            return trace.iter().map(|trace| json!({ "id": "moby.buildkit.trace", "aux": trace })).collect();
        }
        let (number, title) = event.heading.step.as_ref().map_or((0, ""), |(number, title)| (*number, title));
        let lines = self.held.entry(number).or_default();
        match event.change {
            Change::Started if number > 0 => lines.extend([stream(title), stream("\n")]),
            Change::Output { data, is_stderr: false } => lines.push(stream(String::from_utf8_lossy(&data))),
            Change::Output { data, .. } => {
                lines.push(stream(format!("\x1b[91m{}\x1b[0m", String::from_utf8_lossy(&data))))
            }
            Change::Layer(line) => lines.push(json!(line)),
            Change::Finished { is_cached, .. } => {
                lines.extend(is_cached.then(|| stream(" ---> Using cache\n")));
                self.finished.insert(number);
            }
            Change::Started | Change::Transfer { .. } | Change::Warning(_) => {}
        }
        while self.finished.contains(&(self.shown + 1)) {
            self.shown += 1;
        }
        self.held.extract_if(..=self.shown + 1, |_, _| !self.is_quiet).flat_map(|(_, lines)| lines).collect()
    }

    pub(super) fn of_result(self, result: &Result<Exported>, tags: &[String]) -> Vec<Value> {
        let id = match result {
            Ok(exported) => exported.get(IMAGE_ID).and_then(|id| id.parse::<skep_image::ImageId>().ok()),
            Err(error) => {
                let detail = match error.exit.as_ref().filter(|_| self.is_classic) {
                    Some((command, code)) => {
                        let message = format!("The command '{command}' returned a non-zero code: {code}");
                        json!({ "code": code, "message": message })
                    }
                    None if error.is_temporary => json!({ "message": error.message, "temporary": true }),
                    None if error.kind == ErrorKind::Forbidden => {
                        json!({ "message": error.message, "forbidden": true })
                    }
                    None => json!({ "message": error.message }),
                };
                let failure = json!({ "errorDetail": detail, "error": detail["message"] });
                return self.held.into_values().flatten().chain([failure]).collect();
            }
        };
        match id {
            None => Vec::new(),
            Some(id) if self.is_quiet => vec![stream(format!("{id}\n"))],
            Some(id) if !self.is_classic => vec![json!({ "id": "moby.image.id", "aux": { "ID": id } })],
            Some(id) => {
                let tags = tags.iter().flat_map(|tag| tag.parse::<Reference>());
                let built = [json!({ "aux": { "ID": id } }), stream(format!("Successfully built {}\n", id.short()))];
                built
                    .into_iter()
                    .chain(tags.map(|tag| stream(format!("Successfully tagged {}\n", tag.familiar()))))
                    .collect()
            }
        }
    }
}
