//! The Compose key `extends`: merges a service into a copy of the service that it extends. The extended service can be
//! in the same document or in another file.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::{Scope, add, expand_all, paths, prepare, read_documents};
use crate::merge::{Resets, merge};
use crate::problem::Problem;
use crate::reader::Reader;
use crate::schema::SERVICE;
use crate::schema::check::check;
use crate::tree::Node;
use crate::{limits, path};

pub(super) fn apply(reader: &mut Reader, scope: Scope, document: &mut Node, resets: &Resets) -> Result<(), Problem> {
    let mut resolver = Resolver { reader, scope, files: BTreeMap::new(), chain: Vec::new() };
    let mut resolved = Vec::new();
    for (name, service) in document.map("services").filter(|(_, service)| service.get("extends").is_some()) {
        let source = Source { path: "", document, resets };
        resolved.push((name.to_owned(), resolver.resolve(source, name, service)?));
    }
    if let Some(services) = document.get_mut("services") {
        resolved.into_iter().for_each(|(name, service)| services.insert(&name, service));
    }
    Ok(())
}

/// A document in which services are looked up.
#[derive(Clone, Copy)]
struct Source<'a> {
    /// Empty for the document that is being loaded.
    path: &'a str,
    document: &'a Node,
    resets: &'a Resets,
}

struct Resolver<'a, 'r> {
    reader: &'a mut Reader<'r>,
    scope: Scope<'a>,
    /// Files that were read for this document, by path.
    files: BTreeMap<String, Rc<(Node, Resets)>>,
    /// Path and name of the services that are being resolved.
    chain: Vec<(String, String)>,
}

impl Resolver<'_, '_> {
    /// Returns a copy of `service` that has everything it extends.
    fn resolve(&mut self, source: Source, name: &str, service: &Node) -> Result<Node, Problem> {
        let mut own = self.reader.copy(service, service.key_position())?;
        let Some(extends) = own.remove("extends") else { return Ok(own) };
        check(SERVICE.child("extends"), &extends, "extends")?;
        let link = (source.path.to_owned(), name.to_owned());
        if self.chain.contains(&link) {
            return Err(extends.problem("extends cycle: this service extends itself in the end"));
        }
        if self.chain.len() >= limits::CHAIN {
            return Err(extends.problem(format!("services extend each other more than {} levels deep", limits::CHAIN)));
        }

        let file = extends.get("file").map(|file| paths::local_file(self.scope.directory, file)).transpose()?;
        let path = file.as_ref().map(Node::printed).unwrap_or_default();
        let loaded = file.map(|file| self.load(file)).transpose()?;
        let base_source =
            loaded.as_deref().map_or(source, |(document, resets)| Source { path: &path, document, resets });
        let reference = extends.get("service").unwrap_or(&extends);
        let base_name = reference.printed();
        let Some(base) = base_source.document.find(&["services", &base_name]) else {
            let place = if loaded.is_some() { "that file" } else { "this file" };
            return Err(reference.problem(format!("cannot extend {}: {place} has no such service", reference.shown())));
        };

        self.chain.push(link);
        let mut base = self.resolve(base_source, &base_name, base)?;
        self.chain.pop();
        if let Some(resets) = source.resets.of("services", name) {
            resets.apply(&mut base);
        }
        (base.at, base.key_at) = (own.at.clone(), own.key_at.clone());
        merge(self.reader, &SERVICE, &mut base, own)?;
        Ok(base)
    }

    /// Reads a file for its services. It has the variables of the project, and its paths begin at its own folder.
    fn load(&mut self, file: Node) -> Result<Rc<(Node, Resets)>, Problem> {
        let path = file.printed();
        if let Some(loaded) = self.files.get(&path) {
            return Ok(loaded.clone());
        }
        let scope = Scope { directory: path::parent(&path), ..self.scope };
        let mut model = Node::default();
        let mut resets = Resets::default();
        for mut document in read_documents(self.reader, &[file])? {
            resets = prepare(self.reader, scope, &mut document)?;
            add(self.reader, &mut model, document, &resets)?;
            expand_all(self.reader, &mut model)?;
        }
        paths::make_absolute(self.reader, scope, &mut model)?;
        let loaded = Rc::new((model, resets));
        self.files.insert(path, loaded.clone());
        Ok(loaded)
    }
}
