//! Finds the newest lines of many logs that contain a search text and lie within a time range. All calls block.
//!
//! Files are read from their end, in blocks. Only the lines in which every word of the text occurs are decoded.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

use memchr::memmem::Finder;
use memchr::{memchr, memrchr};
use skep_model::Timestamp;
use skep_model::monitoring::overview::LogLine;
use skep_model::monitoring::timeline::{FoundLines, LogSearch};
use skep_model::text::plain;

use super::reader::{open_existing, parse, rotated, unpacked};
use crate::container::StdStream;

/// More than the longest record, whose bytes may all be escaped.
const BLOCK: usize = 128 << 10;
/// Limit of the text in one result.
const MAX_BYTES: usize = 4 << 20;
/// Setting this bit makes a letter lower case, and leaves a digit as it is.
const CASE_BIT: u8 = 0x20;

pub(crate) struct Search {
    text: String,
    /// The runs of ASCII letters and digits in the text, the longest first. JSON escapes none of these, and a colour
    /// seldom changes inside a word.
    words: Vec<Finder<'static>>,
    /// The whole text, folded, if JSON stores it as it is.
    phrase: Option<Finder<'static>>,
    /// The escapes of characters that a reader sees as a space, or not at all.
    escapes: [Finder<'static>; 3],
    /// It rises when the result is full.
    since: Timestamp,
    until: Timestamp,
    limit: usize,
    /// The oldest is on top. Lines with one time are found last first, and numbered so.
    found: BinaryHeap<(Reverse<Timestamp>, usize, LogLine)>,
    numbered: usize,
    bytes: usize,
    is_cut: bool,
}

impl Search {
    pub(crate) fn new(wanted: &LogSearch) -> Self {
        let lower = wanted.text.to_ascii_lowercase();
        let mut words =
            Vec::from_iter(lower.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty()));
        words.sort_by_key(|word| Reverse(word.len()));
        let is_stored_as_is = lower.bytes().all(|byte| byte.is_ascii() && !b"\"\\".contains(&byte));
        let folded = Vec::from_iter(lower.bytes().map(|byte| byte | CASE_BIT));
        Self {
            text: wanted.text.to_lowercase(),
            phrase: (is_stored_as_is && !lower.is_empty()).then(|| Finder::new(&folded).into_owned()),
            escapes: [r"\u", r"\t", r"\r"].map(Finder::new),
            words: words.into_iter().map(|word| Finder::new(word).into_owned()).collect(),
            since: Timestamp(wanted.since.unwrap_or(0)),
            until: Timestamp(wanted.until.unwrap_or(i64::MAX)),
            limit: wanted.limit,
            found: BinaryHeap::new(),
            numbered: 0,
            bytes: 0,
            is_cut: false,
        }
    }

    /// Searches a log with its rotated files.
    pub(crate) fn read(&mut self, log: &Path, source: &str) -> io::Result<()> {
        for path in rotated(log).into_iter().chain([log.to_owned()]).rev() {
            let Some(mut file) = open_existing(&path)? else { continue };
            if path.extension().is_some_and(|extension| extension == "gz") {
                file = unpacked(file, &path)?;
            }
            if !self.read_file(&file, source)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns false if older files cannot have a line that is wanted.
    fn read_file(&mut self, file: &File, source: &str) -> io::Result<bool> {
        let mut end = file.metadata()?.len();
        let mut buffer = vec![0; end.min(BLOCK as u64) as usize];
        let mut folded = buffer.clone();
        while end > 0 {
            let start = end.saturating_sub(BLOCK as u64);
            let block = &mut buffer[..(end - start) as usize];
            file.read_exact_at(block, start)?;
            // The next block has the line that begins before this one.
            let skipped = if start == 0 { 0 } else { memchr(b'\n', &block[..block.len() - 1]).map_or(0, |at| at + 1) };
            let block = &block[skipped..];
            end = start + skipped as u64;
            let oldest = parse(&block[line_at(block, 0)]).map(|record| record.time);
            if oldest.is_some_and(|time| time > self.until) {
                continue;
            }
            fold(block, &mut folded[..block.len()]);
            for line in self.candidates(block, &folded[..block.len()]).into_iter().rev() {
                if !self.take(&block[line], source) {
                    return Ok(false);
                }
            }
            if oldest.is_some_and(|time| time < self.since) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the lines that have all words. Each word skips to its next line, so the rarest sets the pace.
    fn candidates(&self, block: &[u8], folded: &[u8]) -> Vec<Range<usize>> {
        let mut lines = Vec::new();
        let is_plain = || self.escapes.iter().all(|escape| escape.find(block).is_none());
        let words = match &self.phrase {
            Some(phrase) if self.words.len() != 1 && is_plain() => std::slice::from_ref(phrase),
            Some(_) | None => &self.words,
        };
        let mut start = 0;
        'lines: while start < block.len() {
            let line = line_at(block, start);
            for word in words {
                let Some(offset) = word.find(&folded[start..]) else { return lines };
                if start + offset >= line.end {
                    start = line_at(block, start + offset).start;
                    continue 'lines;
                }
            }
            start = line.end;
            lines.push(line);
        }
        lines
    }

    /// Returns false if the line is too old.
    fn take(&mut self, line: &[u8], source: &str) -> bool {
        let Some(record) = parse(line) else { return true };
        if record.time < self.since {
            return false;
        }
        let text = plain(String::from_utf8_lossy(&record.data).trim_end());
        if record.time > self.until || !text.to_lowercase().contains(&self.text) {
            return true;
        }
        self.bytes += text.len();
        self.numbered += 1;
        let line = LogLine {
            time: record.time.sortable(),
            source: source.to_owned(),
            stderr: record.stream == StdStream::Stderr,
            text,
        };
        self.found.push((Reverse(record.time), self.numbered, line));
        while (self.found.len() > self.limit || self.bytes > MAX_BYTES)
            && let Some((Reverse(time), _, oldest)) = self.found.pop()
        {
            self.bytes -= oldest.text.len();
            (self.since, self.is_cut) = (Timestamp(time.0.saturating_add(1)), true);
        }
        true
    }

    pub(crate) fn finish(self) -> FoundLines {
        FoundLines {
            lines: self.found.into_sorted_vec().into_iter().rev().map(|(.., line)| line).collect(),
            is_cut: self.is_cut,
        }
    }
}

/// Returns the line that has this position, with its newline.
fn line_at(block: &[u8], position: usize) -> Range<usize> {
    let start = memrchr(b'\n', &block[..position]).map_or(0, |at| at + 1);
    start..memchr(b'\n', &block[position..]).map_or(block.len(), |at| position + at + 1)
}

/// Copies the bytes with [`CASE_BIT`] set, sixteen at a time.
fn fold(block: &[u8], folded: &mut [u8]) {
    const CASE_BITS: u128 = u128::from_ne_bytes([CASE_BIT; 16]);
    let ((chunks, rest), (folded_chunks, folded_rest)) = (block.as_chunks::<16>(), folded.as_chunks_mut::<16>());
    for (chunk, folded) in chunks.iter().zip(folded_chunks) {
        *folded = (u128::from_ne_bytes(*chunk) | CASE_BITS).to_ne_bytes();
    }
    for (byte, folded) in rest.iter().zip(folded_rest) {
        *folded = byte | CASE_BIT;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::{LogWriter, Rotation};

    #[test]
    fn a_search_finds_what_reading_every_line_finds() {
        const WORDS: [&str; 7] =
            ["GET /a", "\x1b[31mlevel\x1b[0m=Error", "say \"Hi\"", "GRÖSSE", "tab\there", "stdout", ""];
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("x-json.log");
        let mut writer =
            LogWriter::open(&log, Rotation { max_bytes: Some(300_000), max_files: 9, compress: true }).unwrap();
        let lines = Vec::from_iter((0..9000).map(|number| {
            (
                Timestamp::from_secs(number as i64 / 3 + 1),
                format!("{} {} {number}", WORDS[number % 7], WORDS[number % 5]),
            )
        }));
        lines
            .iter()
            .for_each(|(at, line)| writer.write(StdStream::Stdout, format!("{line}\n").as_bytes(), *at).unwrap());
        drop(writer);
        for text in ["", "level=error", "\"hi\" get", "grösse", "tab here 8", "stdout", "4711", "absent", "/"] {
            for (since, until, limit) in [(0, 9999, 9000), (0, 9999, 10), (700, 1600, 5000), (700, 1600, 100)] {
                let times = Timestamp::from_secs(since)..=Timestamp::from_secs(until);
                let all = lines.iter().filter(|(at, _)| times.contains(at)).map(|(_, line)| plain(line));
                let all = Vec::from_iter(all.filter(|line| line.to_lowercase().contains(text)));
                let mut search = Search::new(&LogSearch {
                    text: text.to_owned(),
                    since: Some(times.start().0),
                    until: Some(times.end().0),
                    limit,
                    ..LogSearch::default()
                });
                search.read(&log, "web.1").unwrap();
                let FoundLines { lines, is_cut } = search.finish();
                assert_eq!(
                    Vec::from_iter(lines.into_iter().map(|line| line.text)),
                    all[all.len().saturating_sub(limit)..],
                    "{text}"
                );
                assert_eq!(is_cut, all.len() > limit);
            }
        }
    }
}
