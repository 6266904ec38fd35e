//! Reads all metadata of one file, folder or link in a volume, and converts it to a node of a restic snapshot.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustix::fs::FileType;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::archive::{Content, Item};
use crate::error::{Error, Result};
use crate::mode;
use crate::snapshot::DATA_FOLDER;
use crate::walk::{Found, Stat, path_of};

/// Linux's limit of an extended attribute, and of a file's list of them.
const MAX_ATTRIBUTE_BYTES: usize = 64 << 10;
/// First and last second of the years 0 to 9999 that both restic and jiff take in every time zone.
const SECONDS: (i64, i64) = (-62_167_000_000, 253_402_000_000);

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    path: ByteBuf,
    pub(crate) stat: Stat,
    /// Disk space of a copy, as in [`Found::room`].
    pub(crate) room: u64,
    /// True if every later change of the inode will show in its `stat`.
    pub(crate) is_settled: bool,
    link_target: ByteBuf,
    /// Extended attributes, which include ACLs and capabilities.
    attributes: Vec<(String, ByteBuf)>,
}

impl Entry {
    /// Reads the metadata through one descriptor, and returns that too. The entry is not settled yet.
    pub(crate) fn read(found: &Found) -> io::Result<(Self, OwnedFd)> {
        let pinned = found.pin()?;
        let (stat, room) = Stat::of(&pinned)?;
        let link_target = match stat.kind() {
            FileType::Symlink => rustix::fs::readlinkat(&pinned, c"", Vec::new())?.into_bytes(),
            // The walk has passed this name, which was no folder then.
            FileType::Directory if found.stat.kind() != FileType::Directory => return Err(Errno::NOENT.into()),
            FileType::Socket | FileType::Unknown => return Err(Errno::NOENT.into()),
            _ => Vec::new(),
        };
        let entry = Self {
            path: ByteBuf::from(found.path.as_os_str().as_bytes()),
            stat,
            room,
            is_settled: false,
            link_target: link_target.into(),
            attributes: read_attributes(&pinned)?,
        };
        Ok((entry, pinned))
    }

    /// Returns the path within the volume. That of the root is empty.
    pub(crate) fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }

    /// `content` is read only for a regular file that the parent snapshot lacks.
    pub(crate) fn to_item(&self, content: Content) -> Result<Item> {
        let node_type = match self.stat.kind() {
            FileType::RegularFile => NodeType::File,
            FileType::Directory => NodeType::Dir,
            FileType::Symlink => NodeType::from_link(Path::new(OsStr::from_bytes(&self.link_target))),
            FileType::CharacterDevice => NodeType::Chardev { device: self.stat.special_device },
            FileType::BlockDevice => NodeType::Dev { device: self.stat.special_device },
            FileType::Fifo => NodeType::Fifo,
            FileType::Socket | FileType::Unknown => NodeType::Socket,
        };
        let name = self.path().file_name().unwrap_or(OsStr::new(DATA_FOLDER));
        let node = Node::new_node(name, node_type, self.metadata()?);
        Ok(Item { path: Path::new("/").join(DATA_FOLDER).join(self.path()), node, room: self.room, content })
    }

    /// Leaves out the names of owners, which would be the host's and not the container's.
    fn metadata(&self) -> Result<Metadata> {
        let stat = &self.stat;
        // A later backup skips a file whose size, times and inode are the stored ones. A file that can change and keep
        // them gets a change time that it will never have.
        let is_skippable = self.is_settled || stat.kind() != FileType::RegularFile;
        let links = if stat.kind() == FileType::Directory { 0 } else { stat.links.into() };
        let mut meta = Metadata {
            mode: Some(mode::to_restic(stat.mode)),
            mtime: Some(timestamp(stat.mtime)),
            atime: Some(timestamp(stat.mtime)),
            ctime: Some(if is_skippable { timestamp(stat.ctime) } else { Timestamp::now() }),
            uid: Some(stat.owner),
            gid: Some(stat.group),
            inode: stat.inode,
            // Device numbers can change at a boot, and only hard links need them.
            device_id: if links > 1 { stat.device } else { 0 },
            size: stat.content_bytes(),
            links,
            ..Metadata::default()
        };
        for (name, value) in &self.attributes {
            // rustic_core does not export the attribute's type.
            let attribute = serde_json::from_value(serde_json::json!({ "name": name, "value": null }));
            meta.extended_attributes.push_mut(attribute.map_err(Error::internal)?).value = Some(value.to_vec());
        }
        Ok(meta)
    }
}

pub(crate) fn timestamp((seconds, nanoseconds): (i64, u32)) -> Timestamp {
    Timestamp::new(seconds.clamp(SECONDS.0, SECONDS.1), nanoseconds.cast_signed()).unwrap_or_default()
}

fn read_attributes(pinned: &OwnedFd) -> io::Result<Vec<(String, ByteBuf)>> {
    let path = path_of(pinned);
    match rustix::fs::listxattr_query(&path) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        Ok(_) => {}
        // The file is open, so "not found" must not pass for a file that has vanished.
        Err(errno) => return Err(io::Error::other(format!("{path}: {errno}"))),
    }
    let mut buffer = vec![0; MAX_ATTRIBUTE_BYTES];
    let length = rustix::fs::listxattr(&path, &mut buffer[..])?;
    let list = buffer[..length].to_vec();
    let mut attributes = Vec::new();
    for name in list.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let name = str::from_utf8(name).map_err(|_| io::Error::other("an attribute's name is not UTF-8"))?;
        match rustix::fs::getxattr(&path, name, &mut buffer[..]) {
            Err(Errno::NODATA) => {}
            length => attributes.push((name.to_owned(), ByteBuf::from(&buffer[..length?]))),
        }
    }
    attributes.sort();
    Ok(attributes)
}
