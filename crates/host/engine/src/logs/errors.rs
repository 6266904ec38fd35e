//! Counts the lines in a container's log that report an error. The log file is read whenever metrics are sampled, so
//! counting adds no cost to writing a line.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use skep_model::monitoring::log_level::{LogLevel, log_level};
use skep_model::text::plain;

use super::reader::parse;

/// Limit of the bytes that one call reads. The errors among them are scaled up to all new bytes.
const MAX_READ_BYTES: u64 = 128 << 10;

#[derive(Debug, Default)]
pub(crate) struct ErrorCount {
    /// Length of the file at the last call.
    position: Option<u64>,
    total: u64,
}

impl ErrorCount {
    /// Returns the number since the first call. Blocks.
    pub(crate) fn update(&mut self, log: &Path) -> u64 {
        self.total += self.count_new(log).unwrap_or(0);
        self.total
    }

    fn count_new(&mut self, log: &Path) -> io::Result<u64> {
        let end = std::fs::metadata(log)?.len();
        let Some(position) = self.position.replace(end).filter(|position| *position != end) else { return Ok(0) };
        // A shorter file has been rotated.
        let new = end.checked_sub(position).unwrap_or(end);
        let read = new.min(MAX_READ_BYTES);
        let mut bytes = vec![0; read as usize];
        File::open(log)?.read_exact_at(&mut bytes, end - read)?;
        let lines = bytes.split(|byte| *byte == b'\n').filter_map(parse);
        let levels = lines.filter_map(|line| log_level(&plain(&String::from_utf8_lossy(&line.data))));
        let errors = levels.filter(|level| *level == LogLevel::Error).count() as u64;
        Ok(errors.saturating_mul(new).checked_div(read).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use skep_model::Timestamp;

    use super::*;
    use crate::container::StdStream;
    use crate::logs::{LogWriter, Rotation};

    #[test]
    fn each_new_error_counts_once_and_a_flood_is_estimated() {
        let folder = tempfile::tempdir().unwrap();
        let (log, mut count) = (folder.path().join("x-json.log"), ErrorCount::default());
        let mut after = |lines: &str| {
            let mut writer =
                LogWriter::open(&log, Rotation { max_bytes: None, max_files: 1, compress: false }).unwrap();
            for line in lines.split_inclusive('\n') {
                writer.write(StdStream::Stderr, line.as_bytes(), Timestamp::ZERO).unwrap();
            }
            drop(writer);
            count.update(&log)
        };
        assert_eq!(after("ERROR from before\n"), 0);
        assert_eq!(after("fine\n\x1b[31mERROR\x1b[0m one\nERROR two\n"), 2);
        assert_eq!(after(""), 2);
        std::fs::remove_file(&log).unwrap();
        assert_eq!(after("ERROR after a rotation\n"), 3);
        assert!((9900..10_100).contains(&after(&"ERROR\nfine\n".repeat(10_000))));
    }
}
