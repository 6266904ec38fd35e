//! The program that runs in the containers of the randomized data-loss tests in `tests/owner/`.
//!
//! The program connects to the test process. On request, it reports the files in `/data`, or writes a line of text (a
//! *row*) there. The connection lasts as long as the container, so the test knows which containers run at the same
//! time.

use std::fs::{self, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use serde_json::{Map, Value, json};

/// A larger file is reported without its text.
const MAX_TEXT_BYTES: u64 = 1 << 20;

fn main() -> io::Result<()> {
    let stream = UnixStream::connect("/run/witness/socket")?;
    let send = |value: Value| (&stream).write_all(format!("{value}\n").as_bytes());
    let variables = Map::from_iter(std::env::vars().map(|(name, value)| (name, value.into())));
    send(json!({"variables": variables, "mounts": fs::read_to_string("/proc/self/mountinfo")?}))?;
    for request in BufReader::new(&stream).lines() {
        if let Some(row) = request?.strip_prefix("write ") {
            send(json!({"error": write(row).err().map(|error| error.to_string())}))?;
        } else {
            let mut files = Map::new();
            list(Path::new("/data"), &mut files);
            list(Path::new("/nginx.conf"), &mut files);
            send(files.into())?;
        }
    }
    Ok(())
}

/// Stores a row twice: in a file that changes, as a database does, and in a new file, as an upload does.
fn write(row: &str) -> io::Result<()> {
    OpenOptions::new().create(true).append(true).open("/data/ledger")?.write_all(format!("{row}\n").as_bytes())?;
    fs::create_dir_all("/data/rows")?;
    fs::write(format!("/data/rows/{row}"), row)?;
    if std::env::var("KIND").is_ok_and(|kind| kind == "pgdata") {
        fs::create_dir_all("/data/global")?;
        fs::write("/data/global/pg_control", row)?;
        fs::write("/data/PG_VERSION", "17\n")?;
    }
    Ok(())
}

/// Leaves out a file that it cannot read, so the test finds it missing.
fn list(path: &Path, files: &mut Map<String, Value>) {
    if let Ok(entries) = fs::read_dir(path) {
        for entry in entries.flatten() {
            list(&entry.path(), files);
        }
    } else if let Ok(metadata) = fs::metadata(path) {
        let text = if metadata.len() <= MAX_TEXT_BYTES { fs::read_to_string(path).ok() } else { None };
        files
            .insert(path.display().to_string(), json!({"text": text, "user": metadata.uid(), "bytes": metadata.len()}));
    }
}
