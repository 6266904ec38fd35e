//! Container logs in Docker's `json-file` format: written by the daemon, and read by `docker logs`.
//!
//! Each line is a JSON object: `{"log":"…\n","stream":"stdout","attrs":{…},"time":"RFC 3339"}`. A line longer than 16
//! KiB becomes several records, of which only the last has a newline. The driver `local` uses the same file; `none`
//! keeps nothing. All other drivers send lines elsewhere (`remote`), and also keep the file so that
//! it can be read.

pub(crate) mod archive;
mod default_rotation;
mod encoder;
mod errors;
mod fluentd;
mod gelf;
mod journald;
mod options;
mod reader;
mod remote;
pub(crate) mod search;
mod server;
mod spool;
mod syslog;
mod tag;
mod tls;
mod writer;

pub(crate) use default_rotation::choose_default_limit;
pub(crate) use errors::ErrorCount;
pub(crate) use options::{check, readable, settings};
pub(crate) use reader::LogReader;
pub(crate) use remote::Remote;
pub(crate) use server::error_text;
pub(crate) use spool::Spool;
pub(crate) use writer::LogWriter;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Longer lines are split (moby `defaultBufSize`).
pub(crate) const MAX_LINE: usize = 16 * 1024;

#[derive(Debug, Serialize, Deserialize)]
struct Line<'a> {
    #[serde(borrow)]
    log: std::borrow::Cow<'a, str>,
    #[serde(borrow)]
    stream: std::borrow::Cow<'a, str>,
    /// Attributes from the options `labels`, `env` and `tag`.
    #[serde(default, skip_serializing_if = "is_empty")]
    attrs: std::borrow::Cow<'a, BTreeMap<String, String>>,
    #[serde(borrow)]
    time: std::borrow::Cow<'a, str>,
}

#[allow(clippy::ptr_arg)]
fn is_empty(attrs: &std::borrow::Cow<'_, BTreeMap<String, String>>) -> bool {
    attrs.is_empty()
}

/// Size and number of log files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rotation {
    /// `None` means a single file without a limit.
    pub(crate) max_bytes: Option<u64>,
    pub(crate) max_files: usize,
    /// Compress full files with gzip.
    pub(crate) compress: bool,
}

/// Parses the value of a boolean option. The error has Docker's text.
fn parse_bool(text: &str) -> Result<bool, String> {
    skep_model::text::parse_go_bool(text).ok_or_else(|| format!("strconv.ParseBool: parsing {text:?}: invalid syntax"))
}

#[cfg(test)]
mod tests;
