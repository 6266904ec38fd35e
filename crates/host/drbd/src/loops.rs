//! Loop devices, which present the backing files of a replicated volume to DRBD as disks.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Mutex;

use crate::error::{Context, Error, Result};
use crate::sys;

const CONTROL: &str = "/dev/loop-control";
/// A device keeps its settings after its use, so these are far from the numbers that other programs get first.
pub(crate) const NUMBERS: Range<u32> = 2000..4000;

/// A device that another thread is adding cannot be opened yet.
static BINDING: Mutex<()> = Mutex::new(());

/// The kernel frees the device once this is dropped and DRBD does not have it.
pub(crate) struct Loop {
    pub(crate) path: String,
    _open: File,
}

pub(crate) fn bind(image: &Path) -> Result<Loop> {
    let opened = File::options().read(true).write(true).custom_flags(libc::O_DIRECT).open(image);
    let file = opened.context("use direct I/O on", image)?;
    let control = File::open(CONTROL).context("open", CONTROL)?;
    let _alone = skep_os::locked(&BINDING);
    let is_unbound = |number: &u32| !Path::new(&format!("/sys/block/loop{number}/loop")).exists();
    for number in NUMBERS.filter(is_unbound) {
        let path = format!("/dev/loop{number}");
        match sys::add_loop(&control, number) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            added => added.context("add", &path)?,
        }
        let device = match File::options().read(true).write(true).open(&path) {
            // The kernel is still freeing it.
            Err(error) if error.raw_os_error() == Some(libc::ENXIO) => continue,
            opened => opened.context("open", &path)?,
        };
        match sys::bind_loop(&device, &file) {
            Err(error) if error.kind() == ErrorKind::ResourceBusy => continue,
            bound => bound.context("set up", &path)?,
        }
        // A discard would punch a hole into the file, which a full disk could not fill again.
        fs::write(format!("/sys/block/loop{number}/queue/discard_max_bytes"), "0")
            .context("turn off discards on", &path)?;
        return Ok(Loop { path, _open: device });
    }
    Err(Error::NoNumber("loop"))
}

/// Gives the device the present length of its file.
pub(crate) fn lengthen(path: &str) -> Result<()> {
    File::open(path).and_then(|device| sys::set_loop_capacity(&device)).context("lengthen", path)
}
