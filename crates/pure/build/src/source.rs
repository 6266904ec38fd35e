//! Parses the locations from which a build reads files, such as a git repository, a URL or an image.

use crate::error::{Result, fail};

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    #[default]
    Scratch,
    /// Index of an earlier stage of the plan.
    Stage(usize),
    /// An image by name. With an empty platform, a local image of any platform is accepted.
    Image {
        name: String,
        platform: String,
    },
    /// The result of another build, given by its image config.
    Built(String),
    /// A directory of the client, by its name in the session.
    Local(String),
    /// One downloaded file.
    Download {
        url: String,
        name: String,
        checksum: String,
    },
    /// A context at a URL. An archive is unpacked; any other file is taken for the Dockerfile.
    Archive(String),
    Git(Git),
    /// One file from a heredoc.
    Inline {
        name: String,
        content: String,
        mode: u32,
    },
}

impl Source {
    /// Parses the location of a build context, as clients send it.
    pub fn context(location: &str) -> Result<Self> {
        if let Some(name) = location.strip_prefix("local:") {
            Ok(Self::Local(name.to_owned()))
        } else if let Some(name) = location.strip_prefix("docker-image://") {
            Self::image(name, "")
        } else if let Some(git) = Git::parse(location)? {
            Ok(Self::Git(git))
        } else if location.starts_with("github.com/") {
            Git::at(&format!("https://{location}")).map(Self::Git)
        } else if is_http(location) {
            Ok(Self::Archive(location.to_owned()))
        } else {
            fail(format!("the build context {location} is not supported: use a directory, a URL or docker-image://"))
        }
    }

    pub(crate) fn image(name: &str, platform: &str) -> Result<Self> {
        let is_id = name.len() == 64 && name.bytes().all(|b| b.is_ascii_hexdigit());
        match name.parse::<skep_model::containers::reference::Reference>() {
            _ if name == "scratch" => Ok(Self::Scratch),
            Err(error) if !is_id => fail(format!("failed to parse stage name {name:?}: {error}")),
            _ => Ok(Self::Image { name: name.to_owned(), platform: platform.to_owned() }),
        }
    }
}

pub(crate) fn is_http(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

/// Hides the user and password of every URL in a text.
pub fn without_credentials(text: &str) -> String {
    let hide = |(at, part): (usize, &str)| match part.split(['/', ' ']).next().and_then(|host| host.rfind('@')) {
        Some(end) if at > 0 => format!("xxxxx{}", &part[end..]),
        _ => part.to_owned(),
    };
    text.split("://").enumerate().map(hide).collect::<Vec<_>>().join("://")
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Git {
    pub remote: String,
    /// Branch, tag or commit. Empty means the remote's default branch.
    pub reference: String,
    pub directory: String,
    /// Required prefix of the commit's hash.
    pub checksum: String,
    pub keeps_git_dir: bool,
    pub skips_submodules: bool,
}

impl Git {
    /// Returns `None` if the text does not look like a repository.
    pub(crate) fn parse(text: &str) -> Result<Option<Self>> {
        let remote = text.split(['#', '?']).next().unwrap_or_default();
        let is_scp = remote.split_once(':').is_some_and(|(host, _)| host.contains('@') && !host.contains('/'));
        let has_scheme = remote.starts_with("git://") || remote.starts_with("ssh://");
        (is_scp || has_scheme || is_http(remote) && remote.ends_with(".git")).then(|| Self::at(text)).transpose()
    }

    /// Parses `remote#reference:directory` and `remote?ref=…&subdir=…`.
    pub fn at(text: &str) -> Result<Self> {
        let (url, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (remote, query) = url.split_once('?').unwrap_or((url, ""));
        let (reference, directory) = fragment.split_once(':').unwrap_or((fragment, ""));
        let mut git =
            Self { remote: remote.into(), reference: reference.into(), directory: directory.into(), ..Self::default() };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, "true"));
            let value = value.replace("%2F", "/");
            match key {
                "ref" => git.reference = value,
                "tag" => git.reference = format!("refs/tags/{value}"),
                "branch" => git.reference = format!("refs/heads/{value}"),
                "subdir" => git.directory = value,
                "checksum" | "commit" => git.checksum = value,
                "keep-git-dir" => git.keeps_git_dir = crate::text::boolean(key, &value)?,
                "submodules" => git.skips_submodules = !crate::text::boolean(key, &value)?,
                _ => return fail(format!("unexpected query {key:?} in the URL of a git repository")),
            }
        }
        // git would take these for options.
        if git.remote.starts_with('-') || git.reference.starts_with('-') {
            return fail(format!("invalid git reference {:?}", without_credentials(text)));
        }
        Ok(git)
    }
}
