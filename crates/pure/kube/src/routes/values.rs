//! Reads and validates the fields of routing objects, such as names, ports and lists. An error names the field's path.

use serde_json::Value;
use skep_kubeapi::Status;
use skep_model::Labels;

use crate::json::Json;
use crate::write::Write;

/// Limit of each list in an object of the Gateway API.
const MAX_ITEMS: usize = 64;
/// Limit of the routers that one object becomes: its paths, times their hosts and ports.
pub(super) const MAX_ROUTERS: usize = 2000;
const MAX_PATH_BYTES: usize = 1024;
/// Limit of a key with all keys above it. Each field below it has a copy of them.
const MAX_KEY_BYTES: usize = 512;

/// A value with its path in the object, for errors.
#[derive(Clone)]
pub(super) struct Field<'a> {
    write: &'a Write<'a>,
    path: String,
    pub(super) value: &'a Value,
}

impl<'a> Field<'a> {
    pub(super) fn spec(write: &'a Write<'a>, object: &'a Value) -> Self {
        Self { write, path: "spec".to_owned(), value: &object["spec"] }
    }

    pub(super) fn get(&self, name: &str) -> Self {
        Self { write: self.write, path: format!("{}.{name}", self.path), value: &self.value[name] }
    }

    pub(super) fn invalid(&self, why: impl AsRef<str>) -> Status {
        self.write.invalid(&self.path, why)
    }

    pub(super) fn items(&self) -> Result<Vec<Self>, Status> {
        self.at_most(MAX_ITEMS)
    }

    pub(super) fn at_most(&self, limit: usize) -> Result<Vec<Self>, Status> {
        if self.value.items().len() > limit {
            return Err(self.invalid(format!("must have at most {limit} items")));
        }
        let item = |(index, value)| Self { write: self.write, path: format!("{}[{index}]", self.path), value };
        Ok(self.value.items().iter().enumerate().map(item).collect())
    }

    /// The entries of a map, or the fields of a struct.
    pub(super) fn members(&self) -> Result<Vec<(&'a str, Self)>, Status> {
        let Some(members) = self.value.as_object() else { return Ok(Vec::new()) };
        if members.len() > MAX_ITEMS {
            return Err(self.invalid(format!("must have at most {MAX_ITEMS} entries")));
        }
        if members.keys().any(|name| self.path.len() + name.len() > MAX_KEY_BYTES) {
            return Err(self.invalid(format!("a key with those above it must have at most {MAX_KEY_BYTES} bytes")));
        }
        Ok(members.keys().map(|name| (name.as_str(), self.get(name))).collect())
    }

    pub(super) fn optional<T>(&self, read: impl Fn(&Self) -> Result<T, Status>) -> Result<Option<T>, Status> {
        (!self.value.is_null()).then(|| read(self)).transpose()
    }

    pub(super) fn name(&self) -> Result<String, Status> {
        self.text_if(is_dns_name(self.value.text()), "must be a name of lower-case letters, digits, '-' and '.'")
    }

    pub(super) fn host(&self) -> Result<String, Status> {
        let text = self.value.text();
        let is_valid = is_dns_name(text.strip_prefix("*.").unwrap_or(text));
        self.text_if(is_valid, "must be a host name in lower case, which may begin with '*.'")
    }

    pub(super) fn url_path(&self) -> Result<String, Status> {
        let text = self.value.text();
        let why = format!("must begin with '/' and have at most {MAX_PATH_BYTES} bytes");
        self.text_if(text.starts_with('/') && text.len() <= MAX_PATH_BYTES, &why)
    }

    pub(super) fn port(&self) -> Result<u16, Status> {
        let port = self.value.as_u64().and_then(|port| u16::try_from(port).ok()).filter(|port| *port > 0);
        port.ok_or_else(|| self.invalid("must be a port between 1 and 65535"))
    }

    pub(super) fn number_or(&self, default: u32, max: u32) -> Result<u32, Status> {
        let number = if self.value.is_null() { Some(default.into()) } else { self.value.as_u64() };
        let number = number.and_then(|number| u32::try_from(number).ok()).filter(|number| *number <= max);
        number.ok_or_else(|| self.invalid(format!("must be between 0 and {max}")))
    }

    /// For a kind without a schema: checks that the fields with these names are lists, at any depth, and no others.
    pub(super) fn check_lists(&self, names: &str) -> Result<(), Status> {
        if self.value.is_array() {
            return Err(self.invalid("must not be a list"));
        }
        for (name, member) in self.members()? {
            if !names.split(' ').any(|listed| listed == name) {
                member.check_lists(names)?;
            } else if member.value.is_array() || member.value.is_null() {
                member.at_most(MAX_ROUTERS)?.iter().try_for_each(|item| item.check_lists(names))?;
            } else {
                return Err(member.invalid("must be a list"));
            }
        }
        Ok(())
    }

    pub(super) fn text(&self) -> Result<String, Status> {
        self.text_if(!self.value.text().is_empty(), "must be a text")
    }

    /// Like [`Self::optional`], where an empty text counts as absent.
    pub(super) fn given<T>(&self, read: impl Fn(&Self) -> Result<T, Status>) -> Result<Option<T>, Status> {
        if self.value == "" { Ok(None) } else { self.optional(read) }
    }

    pub(super) fn each<T>(&self, read: impl Fn(&Self) -> Result<T, Status>) -> Result<Vec<T>, Status> {
        self.items()?.iter().map(read).collect()
    }

    pub(super) fn text_map(&self) -> Result<Labels, Status> {
        let is_valid =
            self.value.is_null() || self.value.as_object().is_some_and(|map| map.values().all(Value::is_string));
        if is_valid { Ok(self.value.text_map()) } else { Err(self.invalid("must be a map of texts")) }
    }

    pub(super) fn flag(&self) -> Result<bool, Status> {
        let flag =
            self.optional(|field| field.value.as_bool().ok_or_else(|| field.invalid("must be true or false")))?;
        Ok(flag.unwrap_or(false))
    }

    /// Returns the only member of a struct that is a choice.
    pub(super) fn choice(&self, choices: &str) -> Result<(&'a str, Self), Status> {
        let mut members = self.members()?;
        members.retain(|(_, member)| !member.value.is_null());
        match &members[..] {
            [(name, member)] if member.value.is_object() => Ok((name, member.clone())),
            _ => Err(self.invalid(format!("must have exactly one of {choices}, as a map"))),
        }
    }

    /// Checks a reference to another object.
    pub(super) fn reference(&self) -> Result<&'a Value, Status> {
        self.get("name").name()?;
        self.get("namespace").optional(Self::name)?;
        Ok(self.value)
    }

    fn text_if(&self, is_valid: bool, why: &str) -> Result<String, Status> {
        if is_valid { Ok(self.value.text().to_owned()) } else { Err(self.invalid(why)) }
    }
}

pub(super) fn is_dns_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    text.len() <= 253 && text.split('.').all(|label| !label.is_empty() && label.bytes().all(is_allowed))
}
