//! Reads `.gitmodules`, and decides from which address a submodule is fetched, and whether it gets the credentials.

use std::collections::BTreeMap;

use skep_model::deploys::stack::git::{GitAddress, Transport};

/// An entry of `.gitmodules`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declared {
    pub url: String,
    /// With `update = none`, a recursive clone leaves the folder empty.
    pub is_left_empty: bool,
}

/// The repository of a submodule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Located {
    pub address: GitAddress,
    /// True if it has the transport, host and port of the stack's own repository. Only then does it get credentials.
    pub is_on_own_server: bool,
}

/// The parts of a remote repository's URL.
pub(crate) struct Parts<'a> {
    pub(crate) transport: Transport,
    /// The URL up to the path, with the `/` or `:` before the path.
    pub(crate) start: &'a str,
    /// Empty if the URL names no user.
    pub(crate) user: &'a str,
    pub(crate) host: &'a str,
    /// `None` for the transport's usual port.
    pub(crate) port: Option<u16>,
    pub(crate) path: &'a str,
}

impl<'a> Parts<'a> {
    /// Returns `None` for a folder.
    pub(crate) fn of(address: &'a GitAddress) -> Option<Self> {
        let (transport, host) = address.server().ok()?;
        let usual_port = match transport {
            Transport::Https => 443,
            Transport::Http => 80,
            Transport::Ssh => 22,
            Transport::Git => 9418,
            Transport::Local => return None,
        };
        let url = address.url.as_str();
        let (authority, path) = match url.split_once("://") {
            Some((_, rest)) => rest.split_once('/')?,
            None => url.split_once(':')?,
        };
        let user = authority.rsplit_once('@').map_or("", |(user, _)| user);
        let port =
            authority.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).filter(|port| *port != usual_port);
        Some(Self { transport, start: url.strip_suffix(path)?, user, host, port, path })
    }

    fn has_host_of(&self, other: &Self) -> bool {
        self.host.eq_ignore_ascii_case(other.host)
    }
}

/// Returns the keys and values in the output of `git config --null --list`.
pub(crate) fn settings(listing: &str) -> impl Iterator<Item = (&str, &str)> {
    listing.split_terminator('\0').filter_map(|setting| setting.split_once('\n'))
}

/// Returns the submodule at a path. `listing` is the output of `git config --null --list` for `.gitmodules`.
pub fn declared(listing: &str, path: &str) -> Option<Declared> {
    let all = BTreeMap::from_iter(settings(listing));
    let mut sections = all.iter().filter(|(_, value)| value.trim_end_matches('/') == path);
    let section =
        sections.find_map(|(key, _)| key.strip_suffix(".path").filter(|key| key.starts_with("submodule.")))?;
    let value = |key: &str| all.get(format!("{section}.{key}").as_str()).copied();
    Some(Declared { url: value("url")?.to_owned(), is_left_empty: value("update") == Some("none") })
}

/// Finds the repository that `parent` names by `url`. `own` is the stack's repository. An error never quotes the URL,
/// which may have a password.
pub fn locate(own: &GitAddress, parent: &GitAddress, url: &str) -> Result<Located, String> {
    let parse = |url: &str| match url.contains('#') {
        true => Err("its URL has a #".to_owned()),
        false => GitAddress::parse(url).map_err(|invalid| invalid.0),
    };
    let is_relative = url.starts_with("./") || url.starts_with("../");
    let address = parse(&if is_relative { resolve(parent, url)? } else { url.to_owned() })?;
    let Some(named) = Parts::of(&address) else {
        return match Parts::of(parent) {
            Some(_) => Err("its URL is a folder, which a remote repository may not name".to_owned()),
            None => Ok(Located { address, is_on_own_server: false }),
        };
    };
    let own = Parts::of(own).filter(|own| own.has_host_of(&named));
    match own {
        Some(own) if (own.transport, own.port) == (named.transport, named.port) => {
            Ok(Located { address, is_on_own_server: true })
        }
        // Developers clone by SSH, and the same repository has an HTTP address that the token opens.
        Some(own)
            if named.transport == Transport::Ssh && matches!(own.transport, Transport::Https | Transport::Http) =>
        {
            let address = parse(&format!("{}{}", own.start, named.path.trim_start_matches('/')))?;
            Ok(Located { address, is_on_own_server: true })
        }
        _ if named.transport == Transport::Ssh => {
            Err(format!("skep has no SSH key for {}: give the submodule an https:// URL", named.host))
        }
        _ => Ok(Located { address, is_on_own_server: false }),
    }
}

/// Resolves a relative URL as git does: the parent's URL counts as a folder.
fn resolve(parent: &GitAddress, relative: &str) -> Result<String, String> {
    let (start, path) = match Parts::of(parent) {
        Some(parts) => (parts.start, parts.path),
        None => ("", parent.url.trim_start_matches("file://")),
    };
    let root = if path.starts_with('/') { "/" } else { "" };
    let mut names = Vec::from_iter(path.split('/').filter(|name| !name.is_empty()));
    for name in relative.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop().ok_or("its relative URL leads out of the server")?),
            name => names.push(name),
        }
    }
    Ok(format!("{start}{root}{}", names.join("/")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "https://git.test/ada/shop.git";

    fn located(own: &str, parent: &str, url: &str) -> Result<(String, bool), String> {
        let [own, parent] = [own, parent].map(|text| GitAddress::parse(text).unwrap());
        locate(&own, &parent, url).map(|located| (located.address.url, located.is_on_own_server))
    }

    #[test]
    fn a_submodule_is_found_by_its_path_whatever_its_name() {
        let listing = "submodule.a.b.path\nlib/theme\0submodule.a.b.url\n../theme\0submodule.c.url\nlib/theme\0\
                       submodule.c.path\nc\0submodule.c.update\nnone\0";
        assert_eq!(declared(listing, "lib/theme"), Some(Declared { url: "../theme".into(), is_left_empty: false }));
        assert!(declared(listing, "c").unwrap().is_left_empty);
        assert_eq!(declared(listing, "a.b"), None);
    }

    #[test]
    fn only_a_submodule_on_the_same_server_gets_the_credentials() {
        for (own, url, fetched, gets_credentials) in [
            (OWN, "../theme.git", "https://git.test/ada/theme.git", true),
            (OWN, "../../bob/./theme", "https://git.test/bob/theme", true),
            (OWN, "git@git.test:bob/theme.git", "https://git.test/bob/theme.git", true),
            (OWN, "ssh://git@git.test:2222/bob/theme", "https://git.test/bob/theme", true),
            ("git@git.test:ada/shop", "../theme", "git@git.test:ada/theme", true),
            ("git@git.test:/srv/shop", "../theme", "git@git.test:/srv/theme", true),
            ("/srv/shop", "../theme", "/srv/theme", false),
        ] {
            assert_eq!(located(own, own, url), Ok((fetched.to_owned(), gets_credentials)), "{url}");
        }
        assert!(located(OWN, OWN, "https://GIT.test:443/a").unwrap().1);
        for url in ["http://git.test/a", "https://git.test:8443/a", "https://git.test.other.test/a", "git://git.test/a"]
        {
            assert_eq!(located(OWN, OWN, url), Ok((url.to_owned(), false)));
        }
        let nested = located(OWN, "https://other.test/bob/theme", "../icons");
        assert_eq!(nested, Ok(("https://other.test/bob/icons".to_owned(), false)));
    }

    #[test]
    fn a_remote_repository_names_no_folder_program_or_password() {
        for url in [
            "/etc",
            "file:///srv/a",
            "../../../other.test/a",
            "ext::program",
            "--upload-pack=x:a",
            "git@other.test:a",
            "https://ada:hunter2@git.test/a",
            "https://git.test/a#main",
            "theme",
        ] {
            assert!(!located(OWN, OWN, url).expect_err(url).contains("hunter2"));
        }
        assert!(located("/srv/shop", OWN, "/srv/theme").is_err());
    }
}
