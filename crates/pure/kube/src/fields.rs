//! The field tables, which say for each field of a Kubernetes object whether skep supports, ignores or refuses it. This
//! module also checks an object against these tables.

use serde_json::Value;
use skep_kubeapi::Cause;

/// Paths such as `spec.ports.name`, several of them separated by spaces. The longest path that fits a field decides.
pub(crate) type Fields = &'static [(&'static str, Use)];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Use {
    /// It is carried out, with all below it that has no entry of its own.
    Done,
    /// It is stored and does nothing, for this reason. A field that guards is never in this class.
    NoEffect(#[cfg_attr(not(test), expect(dead_code, reason = "a test makes the manual's page of it"))] &'static str),
    /// The text says what to use instead.
    Refused(&'static str),
    /// These values are carried out, and others refused with the text.
    Only(&'static [&'static str], &'static str),
    /// The paths of another table continue here.
    Like(Fields),
}

/// The members that all kinds have, and that the verbs deal with.
pub(crate) const COMMON: [&str; 4] = ["apiVersion", "kind", "metadata", "status"];

/// The path of an entry for all fields that have no other.
pub(crate) const ANY_FIELD: &str = "*";

/// A table with one whole path in each entry, and without [`Use::Like`].
pub(crate) struct Table(pub(crate) Vec<(String, Use)>);

impl Table {
    pub(crate) fn of(fields: Fields) -> Self {
        let (mut own, mut included) = (Vec::new(), Vec::new());
        for (paths, usage) in fields {
            for path in paths.split_whitespace() {
                match usage {
                    Use::Like(inner) => {
                        included.extend(
                            Self::of(inner).0.into_iter().map(|(rest, usage)| (format!("{path}.{rest}"), usage)),
                        );
                    }
                    _ => own.push((path.to_owned(), *usage)),
                }
            }
        }
        // The first entry of a path counts, so a table can override one that it includes.
        own.extend(included);
        Self(own)
    }

    pub(crate) fn entry(&self, path: &str) -> Option<Use> {
        self.0.iter().find(|(listed, _)| listed == path).map(|(_, usage)| *usage)
    }

    pub(crate) fn has_entries_below(&self, path: &str) -> bool {
        self.0.iter().any(|(listed, _)| listed.strip_prefix(path).is_some_and(|rest| rest.starts_with('.')))
    }

    /// Names the fields of the object that skep refuses.
    pub(crate) fn refusals(&self, object: &Value) -> Vec<Cause> {
        let mut causes = Vec::new();
        for (key, value) in object.as_object().into_iter().flatten().filter(|(key, _)| !COMMON.contains(&key.as_str()))
        {
            self.check(value, key, key, self.entry(ANY_FIELD), &mut causes);
        }
        causes
    }

    /// `place` is the path with the indexes of lists.
    fn check(&self, value: &Value, path: &str, place: &str, inherited: Option<Use>, causes: &mut Vec<Cause>) {
        let usage = self.entry(path).or(inherited);
        match (value, usage) {
            (Value::Null, _) => {}
            (Value::String(text), _) if text.is_empty() => {}
            (Value::Array(items), _) => {
                for (index, item) in items.iter().enumerate() {
                    self.check(item, path, &format!("{place}[{index}]"), usage, causes);
                }
            }
            (Value::Object(members), _) if self.has_entries_below(path) => {
                for (key, member) in members {
                    self.check(member, &format!("{path}.{key}"), &format!("{place}.{key}"), usage, causes);
                }
            }
            // Charts write `seLinuxOptions: {}`, which asks for nothing.
            (Value::Object(members), _) if members.is_empty() => {}
            (_, Some(Use::Done | Use::NoEffect(_))) => {}
            (_, Some(Use::Only(allowed, instead))) => {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                if !allowed.contains(&text.as_str()) {
                    causes.push(Cause::invalid(
                        place,
                        value,
                        &format!("skep does not carry out this value: {instead}"),
                    ));
                }
            }
            (_, Some(Use::Refused(instead))) => {
                causes.push(Cause::forbidden(place, &format!("skep does not carry out this field: {instead}")));
            }
            (_, Some(Use::Like(_)) | None) => {
                causes.push(Cause::forbidden(place, "skep does not carry out this field"))
            }
        }
    }
}
