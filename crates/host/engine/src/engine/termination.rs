//! Reads the termination message that a container of a Kubernetes pod writes before it exits. The size limits are the
//! same as the kubelet's.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Engine;
use crate::container::{ContainerRecord, LogsRequest};
use crate::logs::LogReader;

const FILE_BYTES: u64 = 4096;
const LOG_BYTES: usize = 2048;
const LOG_LINES: usize = 80;

impl Engine {
    /// The container has only a bind of this file, so it cannot put a link in its place.
    pub(super) fn termination_file(&self, record: &ContainerRecord) -> PathBuf {
        self.pod_folder(record.main_id()).join(format!("termination-{}", record.id))
    }

    /// Returns an empty text for other containers, and if nothing can be read.
    pub(super) async fn termination_message(&self, record: Arc<ContainerRecord>, has_failed: bool) -> String {
        let Some(setup) = record.setup() else { return String::new() };
        let may_use_log = has_failed && setup.message.falls_back_to_log;
        let file = self.termination_file(&record);
        skep_os::blocking(move || {
            let mut bytes = end_of_file(&file).unwrap_or_default();
            if bytes.is_empty() && may_use_log {
                bytes = end_of_log(&record).unwrap_or_default();
            }
            String::from_utf8_lossy(&bytes).into_owned()
        })
        .await
    }
}

fn end_of_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(FILE_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn end_of_log(record: &ContainerRecord) -> io::Result<Vec<u8>> {
    let since = Some(record.state.started_at);
    let request = LogsRequest { stdout: true, stderr: true, tail: Some(LOG_LINES), since, ..LogsRequest::default() };
    let mut reader = LogReader::open(&record.log_path, request)?;
    let mut lines = Vec::new();
    while reader.next(&mut lines)? {}
    let mut bytes = Vec::from_iter(lines.into_iter().flat_map(|line| line.data));
    Ok(bytes.split_off(bytes.len().saturating_sub(LOG_BYTES)))
}
