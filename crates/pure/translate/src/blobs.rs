//! Translates the Compose keys `secrets` and `configs`: their contents, and their paths in containers.

use std::collections::BTreeMap;

use skep_compose::{FileError, Kind, Node};
use skep_model::containers::secret::{MAX_CONFIG_BYTES, MAX_SECRET_BYTES, SecretBytes, TEMPLATING_GOLANG};
use skep_model::deploys::stack::request::{BlobRequest, StackRequest};
use skep_model::deploys::validate;
use skep_model::services::task::FileTarget;

use crate::input::{Input, Result, Service};
use crate::names;
use crate::reader::Reader;
use crate::source::{Kept, Place};
use crate::values::{given, scalar, string};

/// The things in which secrets and configs differ.
pub(crate) struct Section {
    /// The key in a service and at the top of the file.
    key: &'static str,
    noun: &'static str,
    /// Folder in which a relative target is.
    folder: &'static str,
    /// The content must be smaller.
    limit: usize,
    place: Place,
}

pub(crate) const SECRETS: Section =
    Section { key: "secrets", noun: "secret", folder: "/run/secrets/", limit: MAX_SECRET_BYTES, place: Place::Secret };
const CONFIGS: Section =
    Section { key: "configs", noun: "config", folder: "/", limit: MAX_CONFIG_BYTES, place: Place::Config };

pub(crate) fn translate(input: &Input<'_>, service: &mut Service<'_>, stack: &mut StackRequest) -> Result<()> {
    service.requested.secrets = SECRETS.references(input, service.node, &mut stack.secrets)?;
    service.requested.configs = CONFIGS.references(input, service.node, &mut stack.configs)?;
    Ok(())
}

impl Section {
    /// Returns the objects that a service uses, and adds those that the stack defines to `blobs`.
    fn references(
        &self,
        input: &Input<'_>,
        service: &Node,
        blobs: &mut BTreeMap<String, BlobRequest>,
    ) -> Result<Vec<(String, FileTarget)>> {
        let mut references = Vec::new();
        for item in service.list(self.key) {
            let key = string(item, "source");
            let definition = self.definition(input, item)?;
            let name = self.name(input, &key, definition)?;
            if !definition.flag("external") && !blobs.contains_key(&name) {
                blobs.insert(name.clone(), self.blob(input, definition, &name)?);
            }
            // Compose mounts the file itself, so a script stays executable.
            let file = given(definition, "file").and_then(|file| input.reader.resolve(&scalar(file)).ok());
            let is_executable = file.is_some_and(|(_, entry)| entry.mode & 0o100 != 0);
            let target = given(item, "target").map(scalar).filter(|target| *target != format!("{}{key}", self.folder));
            let owner = |key: &str| given(item, key).map_or_else(|| "0".to_owned(), scalar);
            let mode = item.get("mode").and_then(Node::as_mode).unwrap_or(if is_executable { 0o555 } else { 0o444 });
            references
                .push((name, FileTarget { name: target.unwrap_or(key), uid: owner("uid"), gid: owner("gid"), mode }));
        }
        Ok(references)
    }

    pub(crate) fn definition<'a>(&self, input: &Input<'a>, item: &Node) -> Result<&'a Node> {
        let definition = input.project.root.find(&[self.key, &string(item, "source")]);
        definition.ok_or_else(|| input.refuse(item, format!("this {} is not defined under `{}`", self.noun, self.key)))
    }

    fn name(&self, input: &Input<'_>, key: &str, definition: &Node) -> Result<String> {
        let name = string(definition, "name");
        if !definition.flag("external") && name == format!("{}_{key}", input.stack()) {
            return Ok(names::blob(input.stack(), key));
        }
        let place = definition.get("name").unwrap_or(definition);
        validate::blob_name(&name).map_err(|invalid| input.refuse(place, invalid.0))?;
        Ok(name)
    }

    fn blob(&self, input: &Input<'_>, definition: &Node, name: &str) -> Result<BlobRequest> {
        let (data, mode) = self.content(input, input.reader, definition)?;
        if let Some(file) = given(definition, "file") {
            input.kept.borrow_mut().push(Kept { name: name.to_owned(), mode, ..Kept::new(&scalar(file), self.place) });
        }
        let templating = input.word(definition, "template_driver", &[TEMPLATING_GOLANG])?.map(str::to_owned);
        Ok(BlobRequest { labels: input.labels(definition), data, templating })
    }

    /// Returns the content, and the mode of its file.
    pub(crate) fn content(
        &self,
        input: &Input<'_>,
        reader: &Reader<'_>,
        definition: &Node,
    ) -> Result<(SecretBytes, u32)> {
        let noun = self.noun;
        let too_large =
            format!("a {noun} must be smaller than {} KiB: mount the file with `:ro` instead", self.limit >> 10);
        let Some(file) = given(definition, "file") else {
            return match (definition.get("content").map(scalar), definition.get("environment")) {
                (Some(content), _) if content.len() >= self.limit => Err(input.refuse_key(definition, too_large)),
                (Some(content), _) => Ok((SecretBytes(content.into_bytes()), 0o644)),
                (None, Some(variable)) => Err(input
                    .refuse(variable, format!("the variable of this {noun} is not set: set it, or add it to .env"))),
                (None, None) => {
                    Err(input.refuse_key(definition, format!("this {noun} needs a `file` or an `environment`")))
                }
            };
        };
        let read = reader.resolve(&scalar(file)).and_then(|(real, entry)| match entry.kind {
            Kind::Folder => Err(FileError::Other("it is a folder; mount it with `:ro` under `volumes`".to_owned())),
            _ => Ok((SecretBytes(reader.real_read(&real, entry.mode, self.limit as u64 - 1)?), entry.mode & 0o777)),
        });
        read.map_err(|error| match error {
            FileError::TooLarge => input.refuse(file, too_large),
            _ => input.refuse(file, format!("cannot read the {noun} from {}: {error}", input.shown_path(file))),
        })
    }
}
