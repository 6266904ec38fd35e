//! Counts the work that a round of copying has done, and reports its progress.

use std::time::{Duration, Instant};

use crate::round::{Progress, RoundSummary};

const REPORT_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Default)]
pub(super) struct Totals {
    pub(super) files: u64,
    pub(super) bytes: u64,
}

pub(super) struct Meter<'a> {
    expected: Totals,
    done: Totals,
    pub(super) read_bytes: u64,
    pub(super) sent_bytes: u64,
    reported: Instant,
    progress: &'a mut dyn FnMut(Progress),
}

impl<'a> Meter<'a> {
    pub(super) fn new(expected: Totals, progress: &'a mut dyn FnMut(Progress)) -> Meter<'a> {
        let done = Totals::default();
        let mut meter = Meter { expected, done, read_bytes: 0, sent_bytes: 0, reported: Instant::now(), progress };
        meter.report();
        meter
    }

    pub(super) fn done(&self) -> Totals {
        self.done
    }

    pub(super) fn advance(&mut self, files: u64, bytes: u64) {
        self.done.files += files;
        self.done.bytes = self.done.bytes.saturating_add(bytes);
        if self.reported.elapsed() >= REPORT_INTERVAL {
            self.report();
        }
    }

    pub(super) fn finish(mut self, duration: Duration) -> RoundSummary {
        self.expected = self.done;
        self.report();
        let Meter { done, read_bytes, sent_bytes, .. } = self;
        RoundSummary { files: done.files, total_bytes: done.bytes, read_bytes, sent_bytes, duration }
    }

    fn report(&mut self) {
        self.reported = Instant::now();
        (self.progress)(Progress {
            files_done: self.done.files,
            files_total: self.expected.files.max(self.done.files),
            bytes_done: self.done.bytes,
            bytes_total: self.expected.bytes.max(self.done.bytes),
        });
    }
}
