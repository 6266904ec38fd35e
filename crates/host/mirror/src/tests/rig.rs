//! File systems and connections for the tests.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};

use crate::source::serve_with_margin;
use crate::{Receiver, Result, RoundKind, RoundSummary};

/// Replaces the margin of two seconds. It is longer than a tick of the clock that stamps files.
const MARGIN: Duration = Duration::from_millis(11);

/// File systems in a mount namespace of this thread. They are in memory, so a sync waits for no other test.
pub(super) struct Disks {
    scratch: tempfile::TempDir,
    count: Cell<u32>,
}

impl Disks {
    pub(super) fn new() -> Disks {
        // SAFETY: a new mount namespace leaves the thread's descriptors and memory as they are.
        assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNS) }, 0, "these tests need root");
        mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).unwrap();
        let scratch = tempfile::tempdir().unwrap();
        mount_tmpfs(scratch.path(), "");
        Disks { scratch, count: Cell::new(0) }
    }

    fn new_folder(&self) -> PathBuf {
        let folder = self.scratch.path().join(self.count.replace(self.count.get() + 1).to_string());
        fs::create_dir(&folder).unwrap();
        folder
    }

    /// Returns an empty folder on a new tmpfs.
    pub(super) fn tmpfs(&self, options: &str) -> PathBuf {
        let top = self.new_folder();
        mount_tmpfs(&top, options);
        fs::create_dir(top.join("root")).unwrap();
        top.join("root")
    }

    /// Returns an empty folder on a new ext4.
    pub(super) fn ext4(&self) -> PathBuf {
        self.ext4_of(256 << 20)
    }

    pub(super) fn ext4_of(&self, bytes: u64) -> PathBuf {
        let top = self.new_folder();
        let image = top.with_extension("img");
        File::create(&image).unwrap().set_len(bytes).unwrap();
        run(Command::new("mkfs.ext4").args(["-q", "-b", "4096", "-I", "256"]).arg(&image));
        mount_image(&top);
        fs::create_dir(top.join("root")).unwrap();
        top.join("root")
    }

    /// Returns a folder from `ext4` as it would be after a power failure at this moment.
    pub(super) fn after_power_failure(&self, root: &Path) -> PathBuf {
        let top = self.new_folder();
        let image = root.parent().unwrap().with_extension("img");
        let modified = || fs::metadata(&image).unwrap().modified().unwrap();
        // A copy during which the kernel wrote to the disk shows no single moment.
        loop {
            let before = modified();
            run(Command::new("cp").arg("--sparse=always").arg(&image).arg(top.with_extension("img")));
            if modified() == before {
                break;
            }
        }
        mount_image(&top);
        top.join("root")
    }

    /// Frees the memory and the loop device of a folder from `after_power_failure`.
    pub(super) fn discard(&self, root: &Path) {
        let top = root.parent().unwrap();
        unmount(top, UnmountFlags::DETACH).unwrap();
        fs::remove_file(top.with_extension("img")).unwrap();
    }
}

pub(super) fn journal_of(root: &Path) -> PathBuf {
    root.with_file_name("journal")
}

impl Drop for Disks {
    fn drop(&mut self) {
        let _ = unmount(self.scratch.path(), UnmountFlags::DETACH);
    }
}

pub(super) fn mount_tmpfs(folder: &Path, options: &str) {
    let options = std::ffi::CString::new(options).unwrap();
    mount(c"tmpfs", folder, c"tmpfs", MountFlags::empty(), options.as_c_str()).unwrap();
}

fn mount_image(top: &Path) {
    run(Command::new("mount").args(["-o", "loop,noinit_itable,commit=600"]).arg(top.with_extension("img")).arg(top));
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Waits until all changes so far are older than the margin, so that the next live round gives their files stamps.
pub(super) fn settle() {
    let settled = SystemTime::now() + MARGIN;
    while let Ok(rest) = settled.duration_since(SystemTime::now()) {
        std::thread::sleep(rest);
    }
}

/// Returns content in which no two blocks are equal, and which differs by seed.
pub(super) fn noise(seed: u8, length: usize) -> Vec<u8> {
    let mut bytes =
        (0..251).map(|index: u8| index.wrapping_add(seed) | 1).collect::<Vec<u8>>().repeat(length / 251 + 1);
    bytes.truncate(length);
    bytes
}

/// The source's end of a connection. The protocol takes turns, so `on_request` runs while both sides stand still.
pub(super) struct Tap {
    stream: UnixStream,
    /// Gets the number of the request that has just arrived, from 0.
    pub(super) on_request: Box<dyn FnMut(usize) + Send>,
    requests: usize,
    /// The connection breaks when the source has written this many bytes.
    pub(super) bytes_left: usize,
}

impl Read for Tap {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        if count > 0 {
            (self.on_request)(self.requests);
            self.requests += 1;
        }
        Ok(count)
    }
}

impl Write for Tap {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.stream.write(&bytes[..bytes.len().min(self.bytes_left)])?;
        self.bytes_left -= count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct Connection {
    pub(super) receiver: Receiver<UnixStream>,
    source: JoinHandle<Result<()>>,
}

impl Connection {
    pub(super) fn open(source: &Path, target: &Path) -> Connection {
        Connection::tapped(source, target, |_| {})
    }

    pub(super) fn tapped(source: &Path, target: &Path, prepare: impl FnOnce(&mut Tap)) -> Connection {
        let (near, far) = UnixStream::pair().unwrap();
        let mut tap = Tap { stream: far, on_request: Box::new(|_| {}), requests: 0, bytes_left: usize::MAX };
        prepare(&mut tap);
        let root = source.to_owned();
        let source = std::thread::spawn(move || serve_with_margin(&root, &mut tap, &mut |_: RoundKind| Ok(()), MARGIN));
        Connection { receiver: Receiver::new(target, near).unwrap(), source }
    }

    pub(super) fn round(&mut self, kind: RoundKind) -> Result<RoundSummary> {
        self.receiver.round(kind, &mut |_| {})
    }

    pub(super) fn live(&mut self) -> RoundSummary {
        self.round(RoundKind::Live).unwrap()
    }

    pub(super) fn last(&mut self) -> RoundSummary {
        self.round(RoundKind::Last).unwrap()
    }

    /// Closes the target's end, and returns the source's result.
    pub(super) fn close(self) -> Result<()> {
        drop(self.receiver);
        self.source.join().unwrap()
    }
}
