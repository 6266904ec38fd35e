//! Parses the URL of a backup target, including its credentials. The URL has the syntax that restic uses.
//!
//! Error messages never quote the URL, because a mistyped URL may contain a password.

use skep_model::data::backup::{Credential, S3Target, SftpTarget, Target};
use skep_model::error::Invalid;

const DEFAULT_REGION: &str = "us-east-1";
const SSH_PORT: u16 = 22;
const MAX_URL_BYTES: usize = 1024;
/// Size limit of each key. An RSA key of 8,192 bits takes 6.4 kB.
const MAX_KEY_BYTES: usize = 8 << 10;
const S3_FORM: &str = "s3:https://HOST[:PORT]/BUCKET[/PREFIX]";
const SFTP_FORM: &str = "sftp://USER@HOST[:PORT]/PATH";

/// An empty text is not given. It has no `Debug`, which would show keys.
#[derive(Clone, Default)]
pub struct TargetAddress {
    pub url: String,
    pub access_key: String,
    pub secret_key: String,
    pub region: String,
    pub virtual_host: Option<bool>,
    pub ssh_key: String,
    pub host_key: String,
}

impl TargetAddress {
    /// Returns the valid target. If the URL is that of `present`, the settings that are not given stay as they are;
    /// credentials never go to another place.
    ///
    /// # Errors
    ///
    /// Fails on a malformed URL, a missing credential, or a setting of another kind of target.
    pub fn resolve(&self, present: Option<&Target>) -> Result<Target, Invalid> {
        let keys = [&self.access_key, &self.secret_key, &self.ssh_key, &self.host_key];
        if keys.iter().any(|key| key.len() > MAX_KEY_BYTES) {
            return Err(Invalid(format!("a key of the target has more than {MAX_KEY_BYTES} bytes: check its file")));
        }
        let named = parse(&self.url)?;
        let mut target = present.filter(|present| is_same_place(present, &named)).cloned().unwrap_or(named);
        let s3_texts = [&self.access_key, &self.secret_key, &self.region];
        let has_s3_settings = self.virtual_host.is_some() || s3_texts.iter().any(|text| !text.is_empty());
        if has_s3_settings && !matches!(target, Target::S3(_)) {
            return Err(Invalid("S3 keys, a region and a virtual host need an s3: target: leave them out".to_owned()));
        }
        if !(self.ssh_key.is_empty() && self.host_key.is_empty() || matches!(target, Target::Sftp(_))) {
            return Err(Invalid("an SSH key and a host key need an sftp: target: leave them out".to_owned()));
        }
        match &mut target {
            Target::Folder(_) => {}
            Target::S3(s3) => self.complete_s3(s3),
            Target::Sftp(sftp) => self.complete_sftp(sftp),
        }
        target.validate().map(|()| target)
    }

    fn complete_s3(&self, target: &mut S3Target) {
        for (given, key) in [(&self.access_key, &mut target.access_key), (&self.secret_key, &mut target.secret_key)] {
            if !given.is_empty() {
                *key = Credential::new(given.trim());
            }
        }
        if !self.region.is_empty() {
            target.region.clone_from(&self.region);
        }
        if let Some(virtual_host) = self.virtual_host {
            target.path_style = !virtual_host;
        }
    }

    fn complete_sftp(&self, target: &mut SftpTarget) {
        if !self.ssh_key.is_empty() {
            // OpenSSH refuses a key with CRLF, or without its last line break.
            target.private_key = Credential::new(format!("{}\n", self.ssh_key.trim().replace('\r', "")));
        }
        if !self.host_key.is_empty() {
            target.host_key = public_key(&self.host_key).unwrap_or_else(|| self.host_key.trim().to_owned());
        }
    }
}

/// Finds `TYPE KEY` in the line of a `.pub` file, or in lines of `ssh-keyscan` or `known_hosts`, which begin with the
/// host. A server has several keys, and the strongest is taken.
fn public_key(text: &str) -> Option<String> {
    const TYPES: [&str; 3] = ["ssh-ed25519", "ecdsa-sha2-", "ssh-rsa"];
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', '@']));
    let words = Vec::from_iter(lines.flat_map(str::split_whitespace));
    let find = |kind: &&str| words.windows(2).find(|pair| pair[0].starts_with(kind) && pair[1].starts_with("AAAA"));
    TYPES.iter().find_map(find).map(|pair| pair.join(" "))
}

pub(crate) fn is_same_place(one: &Target, other: &Target) -> bool {
    one.to_string() == other.to_string()
}

/// Returns the target without credentials.
fn parse(url: &str) -> Result<Target, Invalid> {
    let target = if url.len() > MAX_URL_BYTES || url.contains(char::is_control) {
        Err(format!("use one line of at most {MAX_URL_BYTES} bytes"))
    } else if url.starts_with('/') {
        Ok(Target::Folder(without_last_slashes(url).to_owned()))
    } else if let Some(rest) = url.strip_prefix("s3:") {
        parse_s3(rest).map(Target::S3).ok_or_else(|| format!("use {S3_FORM}, and give the keys separately"))
    } else if let Some(rest) = url.strip_prefix("sftp://") {
        parse_sftp(rest).map(Target::Sftp).ok_or_else(|| format!("use {SFTP_FORM}, and give the key separately"))
    } else {
        Err(format!("use /FOLDER, {S3_FORM} or {SFTP_FORM}"))
    };
    target.map_err(|advice| Invalid(format!("invalid URL of the backup target: {advice}")))
}

/// Keeps the root folder.
fn without_last_slashes(path: &str) -> &str {
    match path.trim_end_matches('/') {
        "" if !path.is_empty() => "/",
        trimmed => trimmed,
    }
}

fn parse_s3(text: &str) -> Option<S3Target> {
    let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
    let mut parts = rest.split('/');
    let host = parts.next().filter(|host| !host.is_empty() && !rest.contains(['@', '?']))?;
    let mut parts = parts.filter(|part| !part.is_empty());
    Some(S3Target {
        endpoint: format!("{scheme}://{host}"),
        region: DEFAULT_REGION.to_owned(),
        bucket: parts.next()?.to_owned(),
        prefix: Vec::from_iter(parts).join("/"),
        path_style: true,
        access_key: Credential::new(""),
        secret_key: Credential::new(""),
    })
}

fn parse_sftp(text: &str) -> Option<SftpTarget> {
    let (authority, path) = text.split_once('/').filter(|(_, path)| !path.is_empty())?;
    let (user, address) = authority.rsplit_once('@').filter(|(user, _)| !user.contains(':'))?;
    let (host, after_host) = match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?,
        None => address.split_at(address.find(':').unwrap_or(address.len())),
    };
    let port = if after_host.is_empty() { SSH_PORT } else { after_host.strip_prefix(':')?.parse().ok()? };
    Some(SftpTarget {
        host: host.to_owned(),
        port,
        user: user.to_owned(),
        path: without_last_slashes(path).to_owned(),
        private_key: Credential::new(""),
        host_key: String::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The URL with the credentials that its kind needs.
    fn address(url: &str) -> TargetAddress {
        let bare = TargetAddress { url: url.into(), ..TargetAddress::default() };
        match url.split(':').next() {
            Some("s3") => TargetAddress { access_key: "access\n".into(), secret_key: "secret".into(), ..bare },
            Some("sftp") => TargetAddress { ssh_key: "private".into(), host_key: "ssh-ed25519 AAAA".into(), ..bare },
            _ => bare,
        }
    }

    #[test]
    fn a_url_is_read_as_restic_writes_it() {
        for (url, printed) in [
            ("/mnt/backups/", "/mnt/backups"),
            ("s3:http://s3.test:9000/bucket", "s3:http://s3.test:9000/bucket"),
            ("s3:s3.test/bucket//a/b/", "s3:https://s3.test/bucket/a/b"),
            ("sftp://me@nas.test/backups/", "sftp://me@nas.test:22/backups"),
            ("sftp://me@corp@[fd00::1]:2222//srv", "sftp://me@corp@[fd00::1]:2222//srv"),
        ] {
            let target = address(url).resolve(None).unwrap();
            assert_eq!(target.to_string(), printed);
            assert_eq!(address(printed).resolve(None).unwrap(), target);
        }
    }

    #[test]
    fn ssh_keys_are_taken_as_people_have_them() {
        let scanned =
            "# nas.test:23 SSH-2.0-OpenSSH_9.2\n[nas.test]:23 ssh-rsa AAAAr\r\n[nas.test]:23 ssh-ed25519 AAAAe";
        for host_key in
            ["ssh-ed25519 AAAAe", "ssh-ed25519 AAAAe root@nas\n", "|1|c2FsdA==|aGFzaA== ssh-ed25519 AAAAe", scanned]
        {
            let keys = TargetAddress {
                ssh_key: "BEGIN\r\nEND\r\n".into(),
                host_key: host_key.into(),
                ..address("sftp://me@nas.test/srv")
            };
            let Ok(Target::Sftp(target)) = keys.resolve(None) else { panic!("{host_key} is refused") };
            assert_eq!((target.private_key.expose(), &*target.host_key), ("BEGIN\nEND\n", "ssh-ed25519 AAAAe"));
        }
    }

    #[test]
    fn a_malformed_url_is_refused_without_being_quoted() {
        for url in [
            "",
            "backups-4711",
            "/4711\n",
            "s3:https://4711.test",
            "s3:ftp://4711.test/bucket",
            "s3:https://me:47/4711@s3.test/bucket",
            "s3:https://s3.test/bucket?key=4711",
            "sftp:me@4711.test:/srv",
            "sftp://me:4711@nas.test/srv",
            "sftp://me@nas.test:47110000/srv",
            "sftp://4711.test/srv",
            "sftp://me@4711.test/",
        ] {
            let Invalid(text) = address(url).resolve(None).unwrap_err();
            assert!(!text.contains("4711"), "{text}");
        }
    }

    #[test]
    fn a_setting_of_another_kind_of_target_is_refused() {
        for wrong in [
            TargetAddress { region: "eu-1".into(), ..address("/backups") },
            TargetAddress { virtual_host: Some(true), ..address("sftp://me@nas.test/srv") },
            TargetAddress { host_key: "ssh-ed25519 AAAA".into(), ..address("s3:s3.test/bucket") },
        ] {
            assert!(wrong.resolve(None).unwrap_err().0.ends_with("leave them out"));
        }
    }

    #[test]
    fn credentials_are_kept_for_the_same_place_and_go_to_no_other() {
        let first = TargetAddress { region: "eu-1".into(), virtual_host: Some(true), ..address("s3:s3.test/bucket") };
        let present = first.resolve(None).unwrap();
        let bare = |url: &str| TargetAddress { url: url.into(), ..TargetAddress::default() };
        assert_eq!(bare("s3:https://s3.test/bucket/").resolve(Some(&present)).unwrap(), present);
        assert!(bare("s3:other.test/bucket").resolve(Some(&present)).is_err());
        let rotated = TargetAddress { secret_key: "new".into(), ..bare("s3:s3.test/bucket") }.resolve(Some(&present));
        let Ok(Target::S3(s3)) = rotated else { panic!("{rotated:?}") };
        assert_eq!((s3.access_key.expose(), s3.secret_key.expose(), s3.path_style), ("access", "new", false));
    }
}
