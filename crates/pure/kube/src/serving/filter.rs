//! Parses and applies the query parameters `labelSelector` and `fieldSelector`.

use serde_json::Value;
use skep_kubeapi::{Resource, Status};
use skep_model::kubernetes::selector::{LabelRequirement, LabelTest, Selector};

use super::query::Query;
use crate::selectable::{Selectable, selectable_fields};

const MAX_SELECTOR_BYTES: usize = 16 << 10;

#[derive(Clone, Debug, Default)]
pub struct Filter {
    labels: Selector,
    fields: Selector,
}

impl Filter {
    pub(super) fn parse(resource: &Resource, query: &Query) -> Result<Self, Status> {
        let (labels, fields) = (query.text("labelSelector"), query.text("fieldSelector"));
        if labels.len().max(fields.len()) > MAX_SELECTOR_BYTES {
            return Err(Status::bad_request(format!("a selector may have at most {MAX_SELECTOR_BYTES} bytes")));
        }
        let fields = fields.split(',').filter(|term| !term.is_empty()).map(|term| field_requirement(resource, term));
        Ok(Self { labels: label_selector(labels)?, fields: Selector(fields.collect::<Result<_, _>>()?) })
    }

    /// The only name that passes, if there is one.
    pub(super) fn name(&self) -> Option<&str> {
        self.fields.0.iter().find_map(|requirement| match &requirement.test {
            LabelTest::In(names) if requirement.key == "metadata.name" => names.first().map(String::as_str),
            _ => None,
        })
    }

    pub(super) fn passes(&self, resource: &Resource, object: &Value) -> bool {
        (self.labels.0.is_empty() && self.fields.0.is_empty()) || self.matches(&Selectable::of(resource, object))
    }

    pub(super) fn matches(&self, object: &Selectable) -> bool {
        self.labels.matches(&object.labels) && self.fields.matches(&object.fields)
    }
}

fn field_requirement(resource: &Resource, term: &str) -> Result<LabelRequirement, Status> {
    let invalid = || Status::bad_request(format!("invalid field selector {term:?}: use FIELD=VALUE or FIELD!=VALUE"));
    let (key, test) = comparison(term).ok_or_else(invalid)?;
    if !selectable_fields(resource).any(|field| field == key) {
        return Err(Status::bad_request(format!("field label not supported: {key}")));
    }
    Ok(LabelRequirement { key: key.to_owned(), test })
}

/// Reads `a=b`, `a==b` and `a!=b`.
fn comparison(term: &str) -> Option<(&str, LabelTest)> {
    if let Some((key, value)) = term.split_once("!=") {
        return Some((key.trim(), LabelTest::NotIn(vec![value.trim().to_owned()])));
    }
    let (key, value) = term.split_once("==").or_else(|| term.split_once('='))?;
    Some((key.trim(), LabelTest::In(vec![value.trim().to_owned()])))
}

fn label_selector(text: &str) -> Result<Selector, Status> {
    if text.trim().is_empty() {
        return Ok(Selector::default());
    }
    let mut is_in_set = false;
    let terms = text.split(|letter: char| {
        is_in_set = letter == '(' || (is_in_set && letter != ')');
        letter == ',' && !is_in_set
    });
    let requirements = terms.map(|term| {
        let invalid = || Status::bad_request(format!("unable to parse requirement {term:?} of the label selector"));
        label_requirement(term.trim()).ok_or_else(invalid)
    });
    requirements.collect::<Result<_, _>>().map(Selector)
}

fn label_requirement(term: &str) -> Option<LabelRequirement> {
    let (key, test) = if let Some((head, set)) = term.split_once('(') {
        let values = set.strip_suffix(')')?.split(',').map(|value| value.trim().to_owned()).collect();
        match head.trim_end().rsplit_once(' ')? {
            (key, "in") => (key, LabelTest::In(values)),
            (key, "notin") => (key, LabelTest::NotIn(values)),
            _ => return None,
        }
    } else if let Some((key, bound)) = term.split_once('>') {
        (key, LabelTest::GreaterThan(bound.trim().parse().ok()?))
    } else if let Some((key, bound)) = term.split_once('<') {
        (key, LabelTest::LessThan(bound.trim().parse().ok()?))
    } else if let Some(key) = term.strip_prefix('!') {
        (key, LabelTest::DoesNotExist)
    } else {
        comparison(term).unwrap_or((term, LabelTest::Exists))
    };
    let key = key.trim();
    let is_word = |word: &str| word.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_./".contains(letter));
    let has_valid_values = match &test {
        LabelTest::In(values) | LabelTest::NotIn(values) => values.iter().all(|value| is_word(value)),
        _ => true,
    };
    (!key.is_empty() && is_word(key) && has_valid_values).then(|| LabelRequirement { key: key.to_owned(), test })
}
