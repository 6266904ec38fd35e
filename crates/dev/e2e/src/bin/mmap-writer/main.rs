//! A test program that writes a file through `mmap`, so that neither the file's size nor its modification time shows
//! the writes.
//!
//! The program keeps incrementing a counter in the file `/data/counter`, and prints each new value. After a restart it
//! continues from the stored value. So if a value is printed twice, a write was lost.

mod sys;

use std::fs::File;
use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

const PACE: Duration = Duration::from_millis(20);

fn main() -> io::Result<()> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open("/data/counter")?;
    let counter = sys::map_counter(&file)?;
    loop {
        println!("{}", counter.fetch_add(1, Ordering::SeqCst) + 1);
        std::thread::sleep(PACE);
    }
}
