//! Reading of a log across its rotated files, starting from the end if only the tail is wanted.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use skep_model::Timestamp;

use super::Line;
use super::writer::{compressed, numbered};
use crate::container::{LogRecord, LogsRequest, StdStream};

const BLOCK: usize = 256 * 1024;

/// Returns `x.log.3.gz`, `x.log.2.gz`, `x.log.1`: oldest first.
pub(super) fn rotated(path: &Path) -> Vec<PathBuf> {
    // As long as the uncompressed file exists, it is complete.
    let there = |n: usize| [numbered(path, n), compressed(path, n)].into_iter().find(|p| p.exists());
    let mut files: Vec<_> = (1..).map_while(there).collect();
    files.reverse();
    files
}

fn wanted(record: &LogRecord, request: &LogsRequest) -> bool {
    of_stream(record, request)
        && request.since.is_none_or(|since| record.time >= since)
        && request.until.is_none_or(|until| record.time <= until)
}

fn of_stream(record: &LogRecord, request: &LogsRequest) -> bool {
    match record.stream {
        StdStream::Stderr => request.stderr,
        StdStream::Stdin | StdStream::Stdout => request.stdout,
    }
}

/// Position in a log that is still written. It holds about one block in memory, however long the log is.
pub(crate) struct LogReader {
    path: PathBuf,
    request: LogsRequest,
    /// Files that are read to a fixed end, oldest first. They are open, so a rotation does not affect them.
    complete: VecDeque<Box<dyn Read + Send>>,
    /// The file that is followed; `None` until it exists.
    growing: Option<File>,
    /// Beginning of a record whose end is not read yet.
    partial: Vec<u8>,
}

impl LogReader {
    pub(crate) fn open(path: &Path, request: LogsRequest) -> std::io::Result<Self> {
        let older = rotated(path);
        let mut newest = open_existing(path)?;
        let mut complete: VecDeque<Box<dyn Read + Send>> = VecDeque::new();
        let mut missing = request.tail;
        if let Some(file) = &mut newest {
            let length = seek_tail(file, &mut missing, &request)?;
            if !request.follow {
                complete.push_back(Box::new(file.try_clone()?.take(length)));
            }
        }
        for path in older.iter().rev() {
            let Some(mut file) = open_existing(path)?.filter(|_| missing != Some(0)) else { continue };
            if path.extension().is_some_and(|extension| extension == "gz") {
                if missing.is_none() {
                    complete.push_front(Box::new(flate2::read::MultiGzDecoder::new(file)));
                    continue;
                }
                file = unpacked(file, path)?;
            }
            seek_tail(&mut file, &mut missing, &request)?;
            complete.push_front(Box::new(file));
        }
        Ok(Self { path: path.to_owned(), request, complete, growing: newest, partial: Vec::new() })
    }

    /// Adds the requested records of about one more block; returns false if there is nothing more now.
    pub(crate) fn next(&mut self, records: &mut Vec<LogRecord>) -> std::io::Result<bool> {
        let mut read = |file: &mut dyn Read| {
            self.partial.reserve(BLOCK);
            file.take(BLOCK as u64).read_to_end(&mut self.partial)
        };
        if let Some(file) = self.complete.front_mut() {
            if read(file)? == 0 {
                self.complete.pop_front();
                self.partial.clear();
            }
        } else if !self.request.follow {
            return Ok(false);
        } else {
            // Checked before reading, so that the last lines of a rotated file are not missed.
            let inode = self.growing.as_ref().map(File::metadata).transpose()?.map(|file| file.ino());
            let is_replaced = std::fs::metadata(&self.path).is_ok_and(|file| Some(file.ino()) != inode);
            if self.growing.as_mut().map_or(Ok(0), |file| read(file))? == 0 {
                if is_replaced {
                    self.growing = open_existing(&self.path)?;
                    self.partial.clear();
                }
                return Ok(is_replaced);
            }
        }
        if let Some(end) = self.partial.iter().rposition(|b| *b == b'\n') {
            let lines = self.partial[..end].split(|b| *b == b'\n');
            records.extend(lines.filter_map(parse).filter(|record| wanted(record, &self.request)));
            self.partial.drain(..=end);
        }
        Ok(true)
    }
}

pub(super) fn open_existing(path: &Path) -> std::io::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Moves before the last `missing` records of the requested streams, and subtracts those that the file has. Returns
/// the number of bytes from there to the end.
fn seek_tail(file: &mut File, missing: &mut Option<usize>, request: &LogsRequest) -> std::io::Result<u64> {
    let end = file.metadata()?.len();
    let Some(missing) = missing else { return Ok(end) };
    // `bytes` has the file from `start` to the first line that was counted.
    let mut start = end;
    let mut bytes = Vec::new();
    while *missing > 0 && (start > 0 || !bytes.is_empty()) {
        let newline = bytes[..bytes.len().saturating_sub(1)].iter().rposition(|b| *b == b'\n');
        if newline.is_some() || start == 0 {
            let line = newline.map_or(0, |at| at + 1);
            *missing -= usize::from(parse(&bytes[line..]).is_some_and(|record| of_stream(&record, request)));
            bytes.truncate(line);
        } else {
            let mut block = vec![0; usize::try_from(start).unwrap_or(BLOCK).min(BLOCK)];
            start -= block.len() as u64;
            file.read_exact_at(&mut block, start)?;
            bytes = [block, bytes].concat();
        }
    }
    Ok(end - file.seek(SeekFrom::Start(start + bytes.len() as u64))?)
}

/// Unpacks into a file without a name, because a log is read from its end.
pub(super) fn unpacked(file: File, path: &Path) -> std::io::Result<File> {
    let mut plain = tempfile::tempfile_in(path.parent().unwrap_or(Path::new("/")))?;
    std::io::copy(&mut flate2::read::MultiGzDecoder::new(file), &mut plain)?;
    plain.rewind()?;
    Ok(plain)
}

/// Returns `None` for a line that is no record, as a crashed host may leave one.
pub(super) fn parse(line: &[u8]) -> Option<LogRecord> {
    let line: Line<'_> = serde_json::from_slice(line).ok()?;
    Some(LogRecord {
        stream: if line.stream == "stderr" { StdStream::Stderr } else { StdStream::Stdout },
        time: Timestamp::parse_rfc3339(&line.time).unwrap_or_default(),
        data: Bytes::from(line.log.into_owned()),
        attributes: line.attrs.into_owned(),
    })
}
