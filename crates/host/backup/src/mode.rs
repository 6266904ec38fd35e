//! File modes as restic stores them, which is Go's `FileMode`.

use rustix::fs::FileType;

const PERMISSIONS: u32 = 0o777;
/// Set-user-ID, set-group-ID and sticky: each bit in Linux and in Go.
const SPECIAL: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

pub(crate) fn to_restic(mode: u32) -> u32 {
    let kind = match FileType::from_raw_mode(mode) {
        FileType::Directory => 1 << 31,
        FileType::Symlink => 1 << 27,
        FileType::BlockDevice => 1 << 26,
        FileType::CharacterDevice => (1 << 26) | (1 << 21),
        FileType::Fifo => 1 << 25,
        _ => 0,
    };
    let special: u32 = SPECIAL.iter().filter(|(linux, _)| mode & linux != 0).map(|(_, go)| go).sum();
    kind | special | (mode & PERMISSIONS)
}

/// Returns the bits that `chmod` takes.
pub(crate) fn from_restic(mode: u32) -> u32 {
    let special: u32 = SPECIAL.iter().filter(|(_, go)| mode & go != 0).map(|(linux, _)| linux).sum();
    special | (mode & PERMISSIONS)
}
