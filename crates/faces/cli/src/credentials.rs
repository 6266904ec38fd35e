//! The credentials of a backup target, and its recovery key. They come from files or the environment, because every
//! user of a host can read a program's arguments.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use skep_api::backup::TargetAccess;
use skep_model::backup::RecoveryKey;

const MAX_FILE_BYTES: u64 = 64 * 1024;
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
    /// The server's public key, as in its /etc/ssh/ssh_host_ed25519_key.pub: 'ssh-ed25519 AAAA…'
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
    let read = File::open(file).and_then(|opened| io::read_to_string(opened.take(MAX_FILE_BYTES + 1)));
    let text = read.with_context(|| format!("cannot read {}", file.display()))?;
    ensure!(text.len() as u64 <= MAX_FILE_BYTES, "{} is not a key: it has more than 64 KiB", file.display());
    let text = text.trim_start_matches('\u{feff}');
    ensure!(!text.trim().is_empty(), "{} is empty", file.display());
    Ok(text.to_owned())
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
    fn a_file_without_a_key_is_refused_and_its_text_is_not_shown() {
        let refusal = |text: &str| format!("{:#}", read_recovery_key(file_with(text).path()).unwrap_err());
        assert!(refusal(" \n").ends_with("is empty"));
        assert!(refusal(&"a".repeat(70_000)).ends_with("more than 64 KiB"));
        let wrong = refusal("hunter2");
        assert!(wrong.contains("invalid recovery key") && !wrong.contains("hunter2"), "{wrong}");
    }
}
