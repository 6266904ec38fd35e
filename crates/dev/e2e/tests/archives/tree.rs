//! Generates random file trees, with every kind of file and attribute.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, makedev};

const ENTRIES: usize = 120;
/// Keeps whole paths below the kernel's limit.
const MAX_DIRECTORY_BYTES: usize = 1000;
pub(crate) const HOLE_BYTES: u64 = 1 << 20;

const NAMES: &[&[u8]] = &[
    b"a",
    b"index.html",
    b".env",
    b"...",
    b" ",
    b"-rf",
    b"new\nline",
    b"back\\slash",
    b"*?[",
    b"\xc3\xbc",
    b"\xff\xfe",
];
/// Around the sizes of a header's fields, and up to the limit of a name.
const NAME_LENGTHS: &[usize] = &[0, 0, 0, 0, 97, 98, 99, 100, 101, 156, 255];
const TARGETS: &[&[u8]] = &[b"a", b"/etc/passwd", b"../..", b"./a/./b", b"a//b/", b"a/.", b"//a", b"\xff\n"];
/// The header's fields have room for 2,097,151.
const IDS: &[u32] = &[0, 1, 1000, 65_534, 2_097_152, 2_000_000_000];
/// The header's field has room for 8,589,934,591.
const TIMES: &[i64] = &[0, 1, 1_000_000_000, 1_700_000_001, 4_294_967_296, 8_600_000_000];
const XATTR_NAMES: &[&str] = &["user.a", "user.mime_type", "user.with space", "user.a=b", "user.ü"];

/// The properties that a tree may have. Clients send only some of them.
#[derive(Clone, Copy)]
pub(crate) struct Traits {
    pub(crate) owners: bool,
    pub(crate) capabilities: bool,
    pub(crate) user_xattrs: bool,
    pub(crate) acls: bool,
    pub(crate) block_devices: bool,
    pub(crate) times_before_1970: bool,
    /// Hard links to symlinks. GNU tar keeps none to FIFOs and devices.
    pub(crate) linked_symlinks: bool,
}

impl Traits {
    pub(crate) const ALL: Self = Self {
        owners: true,
        capabilities: true,
        user_xattrs: true,
        acls: true,
        block_devices: true,
        times_before_1970: true,
        linked_symlinks: true,
    };
    /// The properties that the docker CLI and dockerd keep when they pack and unpack files.
    pub(crate) const DOCKER: Self =
        Self { user_xattrs: false, acls: false, times_before_1970: false, linked_symlinks: false, ..Self::ALL };
}

struct Grower {
    random: StdRng,
    traits: Traits,
    directories: Vec<PathBuf>,
    files: Vec<PathBuf>,
    symlinks: Vec<PathBuf>,
    /// FIFOs and devices.
    specials: Vec<PathBuf>,
}

/// Creates the directory `top` with a tree that the seed determines.
pub(crate) fn grow(top: &Path, seed: u64, traits: Traits) {
    fs::create_dir(top).unwrap();
    let random = StdRng::seed_from_u64(seed);
    let mut grower = Grower {
        random,
        traits,
        directories: vec![top.into()],
        files: Vec::new(),
        symlinks: Vec::new(),
        specials: Vec::new(),
    };
    (0..ENTRIES).for_each(|number| grower.add_entry(number));
    // Attributes come last, so that no file inherits any, and directories keep their times.
    for path in [&grower.files[..], &grower.symlinks, &grower.specials, &grower.directories[1..]].concat() {
        grower.set_attributes(&path);
    }
}

/// Returns a value of `security.capability` with these permitted and effective capabilities.
fn capabilities(bits: u32) -> Vec<u8> {
    [0x0200_0001, bits, 0, 0, 0].map(u32::to_le_bytes).concat()
}

impl Grower {
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).unwrap().clone()
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        (0..length).map(|_| self.random.random()).collect()
    }

    fn new_path(&mut self, number: usize) -> PathBuf {
        let mut name = [self.pick(NAMES), number.to_string().as_bytes()].concat();
        let length = self.pick(NAME_LENGTHS).max(name.len());
        name.resize(length, b'x');
        self.directories.choose(&mut self.random).unwrap().join(OsStr::from_bytes(&name))
    }

    fn add_entry(&mut self, number: usize) {
        let path = self.new_path(number);
        let below_top = path.strip_prefix(&self.directories[0]).unwrap();
        match self.random.random_range(0..20) {
            0..3 if below_top.as_os_str().len() < MAX_DIRECTORY_BYTES => {
                fs::create_dir(&path).unwrap();
                self.directories.push(path);
            }
            3..6 if !self.files.is_empty() => {
                fs::hard_link(self.files.choose(&mut self.random).unwrap(), path).unwrap();
            }
            6 if self.traits.linked_symlinks && !self.symlinks.is_empty() => {
                fs::hard_link(self.symlinks.choose(&mut self.random).unwrap(), path).unwrap();
            }
            7..10 => {
                let target = self.pick(TARGETS).repeat(self.pick(&[1, 1, 1, 60]));
                symlink(OsStr::from_bytes(&target), &path).unwrap();
                self.symlinks.push(path);
            }
            10 => {
                let block = if self.traits.block_devices { FileType::BlockDevice } else { FileType::Fifo };
                let kind = self.pick(&[FileType::Fifo, FileType::CharacterDevice, block]);
                // Major numbers for experimental use, which no driver has.
                let device = makedev(self.random.random_range(60..64), self.random.random_range(0..256));
                rustix::fs::mknodat(CWD, &path, kind, Mode::empty(), device).unwrap();
                self.specials.push(path);
            }
            11 => self.add_sparse_file(path),
            _ => {
                let length = self.pick(&[0, 1, 511, 512, 513, 5000, 140_000]);
                fs::write(&path, self.bytes(length)).unwrap();
                self.files.push(path);
            }
        }
    }

    fn add_sparse_file(&mut self, path: PathBuf) {
        let file = File::create(&path).unwrap();
        file.set_len(2 * HOLE_BYTES).unwrap();
        for offset in [0, HOLE_BYTES + 7, 2 * HOLE_BYTES] {
            if self.random.random() {
                file.write_all_at(&self.bytes(100), offset).unwrap();
            }
        }
        self.files.push(path);
    }

    /// Changing the owner clears set-id bits and capabilities, and an ACL changes the mode. Hence this order.
    fn set_attributes(&mut self, path: &Path) {
        let meta = fs::symlink_metadata(path).unwrap();
        let set = |name: &str, value: &[u8]| rustix::fs::lsetxattr(path, name, value, XattrFlags::empty()).unwrap();
        if self.traits.owners {
            lchown(path, Some(self.pick(IDS)), Some(self.pick(IDS))).unwrap();
        }
        if self.traits.capabilities && meta.is_file() && self.random.random_ratio(1, 3) {
            // The second has the byte of a newline.
            set("security.capability", &capabilities(self.pick(&[1 << 10, 0x0a, 1 << 13])));
        }
        if self.traits.user_xattrs && (meta.is_file() || meta.is_dir()) {
            for _ in 0..self.random.random_range(0..3) {
                let length = self.pick(&[0, 1, 30, 600]);
                set(self.pick(XATTR_NAMES), &self.bytes(length));
            }
        }
        if !meta.is_symlink() {
            if self.traits.acls && self.random.random_ratio(1, 4) {
                set("system.posix_acl_access", &self.acl());
            }
            if self.traits.acls && meta.is_dir() && self.random.random_ratio(1, 3) {
                set("system.posix_acl_default", &self.acl());
            }
            fs::set_permissions(path, fs::Permissions::from_mode(self.random.random_range(0..=0o7777))).unwrap();
        }
        let is_early = self.traits.times_before_1970 && self.random.random_ratio(1, 8);
        let time = Timespec { tv_sec: if is_early { -86_400 } else { self.pick(TIMES) }, tv_nsec: 0 };
        let times = Timestamps { last_access: time, last_modification: time };
        rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).unwrap();
    }

    /// Returns an ACL as the kernel stores it, with entries for the owner, one user, the group, the mask and others.
    fn acl(&mut self) -> Vec<u8> {
        let mut bytes = 2_u32.to_le_bytes().to_vec();
        for tag in [0x01, 0x02, 0x04, 0x10, 0x20] {
            bytes.extend([tag, 0, self.random.random_range(0..8), 0]);
            bytes.extend(self.pick(IDS).to_le_bytes());
        }
        bytes
    }
}
