//! The header filters of the Gateway API. Unlike Traefik's middleware `headers`, these filters can add a value to a
//! header and keep the header's existing values.

use http::{HeaderMap, HeaderName, HeaderValue};
use skep_model::Labels;
use skep_model::kubernetes::route_set::HeaderEdits;

use crate::Result;

pub struct HeaderChanges {
    removed: Vec<HeaderName>,
    added: Vec<(HeaderName, HeaderValue)>,
}

impl HeaderChanges {
    pub(crate) fn new(edits: &HeaderEdits) -> Result<Self> {
        let removed = edits.remove.iter().chain(edits.set.keys()).map(|text| name(text)).collect::<Result<_>>()?;
        Ok(Self { removed, added: [pairs(&edits.set)?, pairs(&edits.add)?].concat() })
    }

    pub fn apply(&self, headers: &mut HeaderMap) {
        for name in &self.removed {
            headers.remove(name);
        }
        for (name, value) in &self.added {
            headers.append(name, value.clone());
        }
    }
}

fn name(text: &str) -> Result<HeaderName> {
    let name: HeaderName = text.parse().map_err(|_| format!("{text:?} is not a header name"))?;
    if name == http::header::CONTENT_LENGTH || name == http::header::TRANSFER_ENCODING {
        return Err(format!("the header {name} marks the end of the body, and cannot be changed"));
    }
    Ok(name)
}

fn pairs(headers: &Labels) -> Result<Vec<(HeaderName, HeaderValue)>> {
    let pair = |(key, value): (&String, &String)| {
        Ok((name(key)?, value.parse().map_err(|_| format!("the value of the header {key} is invalid"))?))
    };
    headers.iter().map(pair).collect()
}
