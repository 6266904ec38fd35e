//! Reads the credentials for the S3 or SFTP server that stores backups, and the password that encrypts the backups (the
//! *recovery key*).
//!
//! These secrets come from files or the environment, because every user of a host can read a program's arguments.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use skep_api::backup::TargetAccess;
use skep_model::data::backup::RecoveryKey;

pub(crate) const BYTE_ORDER_MARK: char = '\u{feff}';
pub(crate) const MAX_KEY_KIB: u64 = 64;
/// Limit of a variable's or a setting's value. The daemon's own limits are lower, and name the setting.
pub(crate) const MAX_VALUE_KIB: u64 = 4096;
const S3: &str = "S3";
const SFTP: &str = "SFTP";

#[derive(Args, Default, Clone)]
pub(crate) struct Credentials {
    /// File with the access key [default: the variable AWS_ACCESS_KEY_ID]
    #[arg(long, value_name = "FILE", help_heading = S3)]
    access_key_file: Option<PathBuf>,
    /// File with the secret key [default: the variable AWS_SECRET_ACCESS_KEY]
    #[arg(long, value_name = "FILE", help_heading = S3)]
    secret_key_file: Option<PathBuf>,
    /// Region of the bucket [default: us-east-1]
    #[arg(long, help_heading = S3)]
    region: Option<String>,
    /// Send requests to BUCKET.HOST instead of HOST/BUCKET
    #[arg(long, value_name = "BOOL", help_heading = S3)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    virtual_host: Option<bool>,
    /// File with a private key that has no passphrase
    #[arg(long, value_name = "FILE", help_heading = SFTP)]
    ssh_key_file: Option<PathBuf>,
    /// The server's public key: 'ssh-ed25519 AAAA…', or the output of `ssh-keyscan HOST`
    #[arg(long, value_name = "KEY", help_heading = SFTP)]
    host_key: Option<String>,
}

impl Credentials {
    /// Reads the files and the variables for the target `url`.
    pub(crate) fn read(self, url: &str) -> anyhow::Result<TargetAccess> {
        self.read_with(url, |name| std::env::var(name).ok())
    }

    fn read_with(self, url: &str, variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<TargetAccess> {
        let s3_key = |file: Option<PathBuf>, name: &str| {
            let text = match file {
                Some(file) => read_secret(&file)?,
                // The variables may be set for other programs, and other kinds of target would refuse them.
                None => variable(name).filter(|_| url.starts_with("s3:")).unwrap_or_default(),
            };
            anyhow::Ok(text.trim().to_owned())
        };
        Ok(TargetAccess {
            access_key: s3_key(self.access_key_file, "AWS_ACCESS_KEY_ID")?,
            secret_key: s3_key(self.secret_key_file, "AWS_SECRET_ACCESS_KEY")?,
            region: self.region.unwrap_or_default(),
            virtual_host: self.virtual_host,
            ssh_key: self.ssh_key_file.as_deref().map(read_secret).transpose()?.unwrap_or_default(),
            host_key: self.host_key.unwrap_or_default(),
        })
    }
}

pub(crate) fn read_recovery_key(file: &Path) -> anyhow::Result<RecoveryKey> {
    read_secret(file)?.parse().with_context(|| format!("cannot use {}", file.display()))
}

/// An empty file is an error, because an empty member of a request keeps the earlier value.
pub(crate) fn read_secret(file: &Path) -> anyhow::Result<String> {
    let name = file.display().to_string();
    let text = read_text(File::open(file).with_context(|| format!("cannot read {name}"))?, &name, MAX_KEY_KIB)?;
    let text = text.trim_start_matches(BYTE_ORDER_MARK);
    ensure!(!text.trim().is_empty(), "{name} is empty");
    Ok(text.to_owned())
}

/// Reads UTF-8 as it is, or UTF-16, which `>` writes in Windows PowerShell.
pub(crate) fn read_text(source: impl Read, name: &str, max_kib: u64) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    source.take((max_kib << 10) + 1).read_to_end(&mut bytes).with_context(|| format!("cannot read {name}"))?;
    ensure!(bytes.len() as u64 <= max_kib << 10, "{name} is too large: it has more than {max_kib} KiB");
    let text = String::from_utf8(bytes).map_or_else(|error| skep_compose::read_text(error.as_bytes()), Some);
    text.with_context(|| format!("{name} is not text: save it as UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file_with(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        file
    }

    #[test]
    fn the_variables_of_aws_count_only_for_s3_and_after_files() {
        let file = file_with("from-file\r\n");
        let keys = |url: &str, secret_key_file: Option<PathBuf>| {
            let credentials = Credentials { secret_key_file, ..Credentials::default() };
            let access = credentials.read_with(url, |name| Some(name.to_owned())).unwrap();
            [access.access_key, access.secret_key]
        };
        assert_eq!(keys("/backups", None), ["", ""]);
        let bucket = "s3:https://s3.example.invalid/backups";
        assert_eq!(keys(bucket, None), ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]);
        assert_eq!(keys(bucket, Some(file.path().to_owned())), ["AWS_ACCESS_KEY_ID", "from-file"]);
    }

    #[test]
    fn a_key_is_read_as_windows_saves_it() {
        let utf16 = Vec::from_iter("\u{feff}one\r\ntwo\r\n".encode_utf16().flat_map(u16::to_le_bytes));
        assert_eq!(read_text(&utf16[..], "key", 1).unwrap(), "one\ntwo\n");
        assert_eq!(read_secret(file_with("\u{feff}one\r\n").path()).unwrap(), "one\r\n");
        assert!(read_text(&b"\xff\xff"[..], "key", 1).unwrap_err().to_string().contains("is not text"));
    }

    #[test]
    fn a_file_without_a_key_is_refused_and_its_text_is_not_shown() {
        let refusal = |text: &str| format!("{:#}", read_recovery_key(file_with(text).path()).unwrap_err());
        assert!(refusal(" \n").ends_with("is empty"));
        assert!(refusal(&"a".repeat(70_000)).ends_with("more than 64 KiB"));
        let wrong = refusal("hunter2");
        assert!(wrong.contains("invalid recovery key") && !wrong.contains("hunter2"), "{wrong}");
    }
}
