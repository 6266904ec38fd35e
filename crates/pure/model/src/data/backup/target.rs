//! Backup targets: the places where backups are stored, such as an S3 bucket or an SFTP server. A target has one
//! repository for each volume, in a folder with the volume's name.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Credential;
use crate::error::{Invalid, invalid};

/// `Display` names the target without its credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// The absolute path of a folder that exists, and is the same on every host.
    Folder(String),
    S3(S3Target),
    Sftp(SftpTarget),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct S3Target {
    /// `https://HOST[:PORT]` or `http://HOST[:PORT]`, without the bucket.
    pub endpoint: String,
    pub region: String,
    /// A bucket that exists.
    pub bucket: String,
    /// Folder in the bucket; it may be empty.
    pub prefix: String,
    /// True to name the bucket in the path of requests, false to name it in the host.
    pub path_style: bool,
    pub access_key: Credential,
    pub secret_key: Credential,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SftpTarget {
    pub host: String,
    pub port: u16,
    pub user: String,
    /// A folder that exists: absolute, or relative to the user's home.
    pub path: String,
    /// Text of a private key without a passphrase, in a format that OpenSSH reads.
    pub private_key: Credential,
    /// The server's public key, as `ssh-ed25519 AAAA…`.
    pub host_key: String,
}

impl Target {
    /// Checks the form of the settings, without contacting the target.
    pub fn validate(&self) -> Result<(), Invalid> {
        match self {
            Self::Folder(path) if path.starts_with('/') && !path.contains('\0') => Ok(()),
            Self::Folder(_) => invalid("the target's folder is relative: give an absolute path"),
            Self::S3(target) => target.validate(),
            Self::Sftp(target) => target.validate(),
        }
    }
}

impl S3Target {
    fn validate(&self) -> Result<(), Invalid> {
        self.request_endpoint()?;
        check_word("bucket", &self.bucket, "._-")?;
        check_word("region", &self.region, "_-")?;
        self.prefix
            .split('/')
            .filter(|part| !part.is_empty())
            .try_for_each(|part| check_word("prefix", part, "._-"))?;
        let is_printable =
            |key: &Credential| !key.expose().is_empty() && key.expose().bytes().all(|b| b.is_ascii_graphic());
        if !is_printable(&self.access_key) || !is_printable(&self.secret_key) {
            return invalid("an S3 key is empty or has white space: give the access key and the secret key");
        }
        Ok(())
    }

    /// Returns the scheme and the host with its port.
    fn scheme_and_host(&self) -> Option<(&str, &str)> {
        let (scheme, host) = self.endpoint.trim_end_matches('/').split_once("://")?;
        let is_host = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
        (matches!(scheme, "http" | "https") && is_host).then_some((scheme, host))
    }

    /// Returns the scheme and host that requests go to.
    pub fn request_endpoint(&self) -> Result<String, Invalid> {
        let endpoint = self.scheme_and_host().map(|(scheme, host)| match self.path_style {
            true => format!("{scheme}://{host}"),
            false => format!("{scheme}://{}.{host}", self.bucket),
        });
        endpoint.ok_or_else(|| Invalid("invalid S3 endpoint: use https://HOST[:PORT]".to_owned()))
    }
}

impl SftpTarget {
    fn validate(&self) -> Result<(), Invalid> {
        check_word("host", &self.host, "._-:")?;
        check_word("user", &self.user, "._-@")?;
        if self.port == 0 || self.path.is_empty() || self.private_key.expose().trim().is_empty() {
            return invalid("the SFTP target is incomplete: give a port, a path and a private key");
        }
        if self.host_key.trim().lines().count() != 1 || self.host_key.split_whitespace().count() < 2 {
            return invalid("invalid SFTP host key: give one line such as `ssh-ed25519 AAAA…`");
        }
        Ok(())
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(path) => formatter.write_str(path),
            Self::S3(target) => {
                // An invalid endpoint may hold a password.
                let (scheme, host) = target.scheme_and_host().unwrap_or(("?", "?"));
                let path = format!("{}/{}", target.bucket, target.prefix.trim_matches('/'));
                write!(formatter, "s3:{scheme}://{host}/{}", path.trim_end_matches('/'))
            }
            Self::Sftp(SftpTarget { user, host, port, path, .. }) => match host.contains(':') {
                true => write!(formatter, "sftp://{user}@[{host}]:{port}/{path}"),
                false => write!(formatter, "sftp://{user}@{host}:{port}/{path}"),
            },
        }
    }
}

/// Checks a name that becomes part of a path or an argument of ssh.
pub fn check_word(what: &str, word: &str, punctuation: &str) -> Result<(), Invalid> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || punctuation.contains(character);
    if (1..=255).contains(&word.len()) && word.chars().all(is_allowed) && !word.starts_with(['-', '.']) {
        return Ok(());
    }
    invalid(format!(
        "invalid {what} {word:?}: use 1 to 255 letters, digits or {punctuation:?}, and no hyphen or dot first"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s3() -> S3Target {
        S3Target {
            endpoint: "https://s3.example.invalid:9000/".to_owned(),
            region: "eu-1".to_owned(),
            bucket: "backups".to_owned(),
            prefix: "/shop/".to_owned(),
            path_style: true,
            access_key: Credential::new("access-4711"),
            secret_key: Credential::new("secret-4711"),
        }
    }

    #[test]
    fn the_bucket_is_in_the_host_unless_path_style_is_chosen() {
        assert_eq!(s3().request_endpoint().unwrap(), "https://s3.example.invalid:9000");
        let hosted = S3Target { path_style: false, ..s3() };
        assert_eq!(hosted.request_endpoint().unwrap(), "https://backups.s3.example.invalid:9000");
    }

    #[test]
    fn s3_needs_both_keys() {
        assert_eq!(Target::S3(s3()).validate(), Ok(()));
        assert!(Target::S3(S3Target { access_key: Credential::new(""), ..s3() }).validate().is_err());
        assert!(Target::S3(S3Target { secret_key: Credential::new(""), ..s3() }).validate().is_err());
    }

    #[test]
    fn a_target_is_named_without_its_credentials() {
        let target = Target::S3(s3());
        assert_eq!(target.to_string(), "s3:https://s3.example.invalid:9000/backups/shop");
        assert!(!format!("{target:?}").contains("4711"));
        let mistaken = Target::S3(S3Target { endpoint: "https://me:4711@s3.example.invalid".to_owned(), ..s3() });
        assert!(!format!("{mistaken} {}", mistaken.validate().unwrap_err()).contains("4711"));
    }

    #[test]
    fn a_name_is_neither_a_path_nor_an_option() {
        for word in ["", ".", "..", "a/b", "-v", "a b", &"a".repeat(256)] {
            assert!(check_word("name", word, "._-").is_err(), "{word}");
        }
        assert_eq!(check_word("name", "_shop_db-1.x", "._-"), Ok(()));
    }
}
