//! Collects the options for skep's proxy that one of Traefik's Kubernetes objects defines. Also builds the names by
//! which such objects refer to each other (`NAMESPACE-NAME`, as in Traefik).

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::kubernetes::route_set::{RouteSet, SecretFile};
use skep_routes::OBJECT_PROVIDER;

use crate::routes::admission::MAX_BYTES;
use crate::routes::values::{Field, MAX_ROUTERS};
use crate::write::Write;

pub(super) struct Definitions<'a> {
    pub(super) write: &'a Write<'a>,
    pub(super) set: RouteSet,
    bytes: usize,
}

/// The name by which others refer to an object, without its provider.
pub(super) fn public_name(namespace: &str, name: &str) -> String {
    format!("{namespace}-{name}").replace('.', "-")
}

impl<'a> Definitions<'a> {
    pub(super) fn new(write: &'a Write<'a>) -> Self {
        Self { write, set: RouteSet::default(), bytes: 0 }
    }

    pub(super) fn finish(self) -> Result<RouteSet, Status> {
        self.check_size()?;
        Ok(self.set)
    }

    fn check_size(&self) -> Result<(), Status> {
        if self.bytes > MAX_BYTES {
            return Err(self
                .write
                .invalid("spec", format!("the object makes more than {} KiB of options: split it", MAX_BYTES >> 10)));
        }
        Ok(())
    }

    pub(super) fn namespace(&self) -> &'a str {
        &self.write.name.namespace
    }

    pub(super) fn own_name(&self) -> String {
        public_name(self.namespace(), &self.write.name.name)
    }

    /// A name for a router or a service inside the object, which no other object can have.
    pub(super) fn part_name(&self, index: usize) -> String {
        format!("{}/{index}", self.write.name).replace('/', "_").replace('.', "~")
    }

    pub(super) fn put(&mut self, section: &str, option: &str, value: impl Into<String>) {
        let (key, value) = (format!("{section}.{option}").to_lowercase(), value.into());
        self.bytes += key.len() + value.len();
        if self.bytes <= MAX_BYTES {
            self.set.definitions.insert(key, value);
        }
    }

    pub(super) fn put_list(&mut self, section: &str, option: &str, words: &[String]) {
        if !words.is_empty() {
            self.put(section, option, words.join(","));
        }
    }

    /// Takes over the named members of a struct, with all below them. The proxy's reader checks their values.
    pub(super) fn copy(&mut self, section: &str, from: &Field<'_>, names: &[&str]) -> Result<(), Status> {
        for name in names {
            self.check_size()?;
            let field = from.get(name);
            match field.value {
                // The proxy would take it for the switch of the whole section.
                _ if name.is_empty() => return Err(from.invalid("must not have an empty key")),
                Value::Null => {}
                Value::Object(_) => {
                    let names = Vec::from_iter(field.members()?.into_iter().map(|(name, _)| name));
                    self.copy(&format!("{section}.{name}"), &field, &names)?;
                }
                Value::Array(_) => {
                    let words = field.at_most(MAX_ROUTERS)?.iter().map(scalar).collect::<Result<Vec<_>, _>>()?;
                    if name.to_lowercase().ends_with("regex") && words.iter().any(|word| word.contains(',')) {
                        return Err(field.invalid("skep reads a comma as the end of an expression: write it without"));
                    }
                    self.put_list(section, name, &words);
                }
                _ => self.put(section, name, scalar(&field)?),
            }
        }
        Ok(())
    }

    /// Reads a struct with the `name` of another object, and perhaps its `namespace`.
    pub(super) fn reference(&self, field: &Field<'_>) -> Result<String, Status> {
        self.qualified(&field.get("name"), &self.namespace_in(field)?)
    }

    pub(super) fn namespace_in(&self, field: &Field<'_>) -> Result<String, Status> {
        Ok(field.get("namespace").given(Field::name)?.unwrap_or_else(|| self.namespace().to_owned()))
    }

    /// Returns a name with its provider.
    pub(super) fn qualified(&self, name: &Field<'_>, namespace: &str) -> Result<String, Status> {
        let text = name.text()?;
        if text.contains('@') {
            Ok(text)
        } else {
            Ok(format!("{}@{OBJECT_PROVIDER}", public_name(namespace, &name.name()?)))
        }
    }

    /// Returns the data set of a Secret beside the object.
    pub(super) fn secret(&self, name: &Field<'_>) -> Result<String, Status> {
        Ok(format!("secrets/{}/{}", self.namespace(), name.name()?))
    }

    /// Sets an option that lists files to a part of each of these Secrets.
    pub(super) fn put_files(
        &mut self,
        section: &str,
        option: &str,
        part: SecretFile,
        names: &[Field<'_>],
    ) -> Result<(), Status> {
        let mut files = Vec::new();
        for name in names {
            let secret = self.secret(name)?;
            files.push(part.name(&secret));
            self.set.files.insert((part, secret));
        }
        self.put_list(section, option, &files);
        Ok(())
    }
}

fn scalar(field: &Field<'_>) -> Result<String, Status> {
    match field.value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(field.value.to_string()),
        _ => Err(field.invalid("must be a text or a number")),
    }
}
