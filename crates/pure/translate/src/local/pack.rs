//! Packs the files that a deploy sends for one bind mount into an archive, which records each file's owner.

use skep_compose::{FileError, Kind, Node, path};
use skep_model::containers::shipped::{Entry, FileRules, FileTree, MAX_TREE_BYTES};

use crate::input::Input;

/// Limit of the entries in one archive whose owner is not that of their folder. Every task's spec lists them.
const MAX_OWNERS: usize = 1_000;

pub(super) struct Packing<'a> {
    pub(super) input: &'a Input<'a>,
    pub(super) source: &'a Node,
    /// The real path.
    pub(super) root: &'a str,
    /// Relative paths that other mounts cover. They are left empty, and made if they are missing.
    pub(super) mount_points: Vec<(&'a str, Entry)>,
    pub(super) is_left_out: &'a dyn Fn(&str) -> bool,
}

fn explain(relative: &str, error: FileError) -> String {
    match error {
        FileError::TooLarge => format!("a shipped file or folder may have {} MiB", MAX_TREE_BYTES >> 20),
        _ if relative.is_empty() => error.to_string(),
        _ => format!("{relative}: {error}"),
    }
}

impl Packing<'_> {
    /// Reads a file, or a folder with all that is in it. The error is the reason.
    pub(super) fn read(&self, root: &skep_compose::Entry) -> Result<(FileTree, FileRules), String> {
        let mut tree = match root.kind {
            Kind::File => FileTree::file(root.mode, self.content("", root.mode)?).map_err(|invalid| invalid.0)?,
            _ if (self.is_left_out)("") => FileTree::folder(root.mode),
            _ => self.folder(root.mode)?,
        };
        let mut rules = FileRules::default();
        for (relative, _) in tree.entries() {
            let owner = self.input.reader.real_owner(&path::join(self.root, relative));
            if owner != rules.owner_of(relative) {
                rules.owners.insert(relative.to_owned(), owner);
            }
        }
        if rules.owners.len() > MAX_OWNERS {
            return Err(format!("more than {MAX_OWNERS} files have another owner than their folder"));
        }
        for (relative, entry) in &self.mount_points {
            // Adding fails only if the tree has the path already, or a link on the way to it.
            for (slash, _) in relative.match_indices('/') {
                _ = tree.add(&relative[..slash], Entry::Folder { mode: 0o755 });
            }
            _ = tree.add(relative, entry.clone());
        }
        Ok((tree, rules))
    }

    fn content(&self, relative: &str, mode: u32) -> Result<Vec<u8>, String> {
        let bytes = self.input.reader.real_read(&path::join(self.root, relative), mode, MAX_TREE_BYTES as u64);
        bytes.map_err(|error| explain(relative, error))
    }

    fn folder(&self, mode: u32) -> Result<FileTree, String> {
        let reader = self.input.reader;
        let mut tree = FileTree::folder(mode);
        let mut folders = vec![String::new()];
        while let Some(folder) = folders.pop() {
            for name in reader.real_list(&path::join(self.root, &folder)).map_err(|error| explain(&folder, error))? {
                let relative = path::join(&folder, &name);
                if self.mount_points.iter().any(|(point, _)| *point == relative) || (self.is_left_out)(&relative) {
                    continue;
                }
                let found = reader.real_entry(&path::join(self.root, &relative));
                let found = found.map_err(|error| explain(&relative, error))?;
                let entry = match found.kind {
                    Kind::File => Entry::File { mode: found.mode, data: self.content(&relative, found.mode)? },
                    Kind::Link(target) => Entry::Link { target },
                    Kind::Folder => {
                        folders.push(relative.clone());
                        Entry::Folder { mode: found.mode }
                    }
                    Kind::Other => {
                        let warning = format!("{relative} is a socket or a device, and is not sent to the nodes");
                        self.input.warn(self.source, warning);
                        continue;
                    }
                };
                tree.add(&relative, entry).map_err(|invalid| invalid.0)?;
            }
        }
        Ok(tree)
    }
}
