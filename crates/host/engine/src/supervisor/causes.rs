//! Recovers the real cause of a failure in libcontainer, the container runtime library.
//!
//! For an error in the container's own process, libcontainer returns only the outermost message
//! (`failed to prepare rootfs`). But libcontainer also logs each error where the error happens. This module records
//! those log lines in memory that all of libcontainer's processes share.

use std::fmt::{Debug, Write as _};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;

use nix::errno::Errno;
use rustix::fs::{MemfdFlags, memfd_create};
use tracing::field::{Field, Visit};
use tracing::span;
use tracing::{Event, Level, Metadata, Subscriber};

use super::executor::describe;

/// Enough for the first lines, which belong to the error itself.
const MAX_BYTES: usize = 4096;
/// EHWPOISON, the highest errno.
const MAX_ERRNO: i32 = 133;

pub(crate) struct Causes(File);

impl Causes {
    /// Runs `work`, and records what this process and its clones log as errors.
    pub(crate) fn of<T>(work: impl FnOnce() -> T) -> io::Result<(T, Self)> {
        let file = File::from(memfd_create(c"causes", MemfdFlags::CLOEXEC)?);
        let done = tracing::subscriber::with_default(Recorder(file.try_clone()?), work);
        Ok((done, Self(file)))
    }

    /// Adds the recorded cause to the message of a failure.
    pub(crate) fn explain(&self, message: &str) -> String {
        let mut text = vec![0; MAX_BYTES];
        let length = self.0.read_at(&mut text, 0).unwrap_or(0);
        explain(message, &String::from_utf8_lossy(&text[..length]))
    }
}

/// The first line names the place of the error, and the first line with an error value its cause. All others repeat
/// them further out.
fn explain(message: &str, log: &str) -> String {
    let mut text = message.to_owned();
    let place = log.lines().next().map(|line| line.split_once(VALUE).map_or(line, |(place, _)| place)).map(shorten);
    let value = log.lines().find_map(|line| line.split_once(VALUE)).map(|(_, value)| describe_value(value));
    for part in place.into_iter().chain(value) {
        if !part.is_empty() && !text.contains(&part) {
            let _ = write!(text, ": {part}");
        }
    }
    text
}

/// Describes an error value. Its text has the types around it, as in `Mount(Syscall(Nix(EINVAL)))`.
fn describe_value(value: &str) -> String {
    let name = value.split_once("Nix(").and_then(|(_, rest)| rest.split(')').next());
    let errno = (1..=MAX_ERRNO).map(Errno::from_raw).find(|errno| name == Some(format!("{errno:?}").as_str()));
    errno.map_or_else(|| value.to_owned(), describe)
}

/// Separates the text of a line from its error value.
const VALUE: &str = "\u{1f}";

/// Shortens a mount, which is printed with all its fields, to its destination.
fn shorten(line: &str) -> String {
    let mount = line.split_once("Mount { destination: \"").and_then(|(before, rest)| {
        let (destination, rest) = rest.split_once('"')?;
        let (_, error) = rest.rsplit_once(" }")?;
        Some(format!("{before}{destination}{error}"))
    });
    mount.unwrap_or_else(|| line.to_owned())
}

struct Recorder(File);

impl Subscriber for Recorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let text = format!("{}{}", line.message, line.value).replace('\n', " ");
        let _ = (&self.0).write_all(format!("{text}\n").as_bytes());
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

#[derive(Default)]
struct Line {
    message: String,
    value: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            "err" | "error" | "e" => self.value = format!("{VALUE}{value:?}"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Nix(#[expect(dead_code, reason = "printed")] Errno);

    #[test]
    fn a_failed_mount_is_reported_with_its_destination_and_error() {
        let ((), causes) = Causes::of(|| {
            let mount = r#"Mount { destination: "/srv", typ: Some("tmpfs"), source: Some("tmpfs"), options: None }"#;
            tracing::error!("failed to mount {mount}: syscall");
            tracing::error!(err = ?Some(Nix(Errno::EINVAL)), "failed to prepare rootfs");
            tracing::warn!("not an error");
        })
        .unwrap();
        let told = causes.explain("failed to prepare rootfs");
        assert_eq!(told, "failed to prepare rootfs: failed to mount /srv: syscall: invalid argument");
        assert_eq!(explain("failed", ""), "failed");
    }
}
