//! Middlewares that change a request's path, or send the client to another URL.

use http::header::HOST;
use http::request::Parts;
use http::{Method, StatusCode};
use skep_model::kubernetes::route_set::{PathEdit, UrlEdit};

use crate::options::Options;
use crate::regexp::Regex;
use crate::{Result, header, path};

pub enum Rewrite {
    AddPrefix(String),
    StripPrefix(Vec<String>),
    StripRegex(Vec<Regex>),
    Replace(String),
    ReplaceRegex(Regex, String),
    Edit(PathEdit),
}

impl Rewrite {
    /// Changes the request's path. Returns `None` if the new path is invalid or has a `..` segment, as when `/api` is
    /// stripped from `/api../admin`.
    pub fn apply(&self, request: &mut Parts) -> Option<()> {
        let old = path::decode(request.uri.path());
        let strip = |length: usize| (old[length..].to_owned(), Some(("x-forwarded-prefix", &old[..length])));
        let replace = |new: String| (new, Some(("x-replaced-path", request.uri.path())));
        let change = match self {
            Self::AddPrefix(prefix) => Some((format!("{prefix}{old}"), None)),
            Self::StripPrefix(prefixes) => {
                prefixes.iter().find(|prefix| old.starts_with(*prefix)).map(|prefix| strip(prefix.len()))
            }
            Self::StripRegex(patterns) => {
                let mut matches = patterns.iter().filter_map(|pattern| pattern.find(&old));
                matches.find(|found| found.start == 0 && !found.is_empty()).map(|prefix| strip(prefix.end))
            }
            Self::Replace(new) => Some(replace(new.clone())),
            Self::Edit(edit) => Some(replace(edited_path(edit, &old))),
            Self::ReplaceRegex(pattern, new) => {
                pattern.is_match(&old).then(|| replace(pattern.replace_all(&old, new).into_owned()))
            }
        };
        let Some((new, note)) = change else { return Some(()) };
        if let Some((name, value)) = note {
            request.headers.append(name, value.try_into().ok()?);
        }
        request.uri = path::replace(&request.uri, &new).filter(|_| !path::leads_up(&new))?;
        Some(())
    }
}

pub struct Redirect {
    target: Target,
    is_permanent: bool,
}

enum Target {
    Scheme(String, Option<u16>),
    Edit(Box<UrlEdit>, StatusCode),
    Regex(Regex, String),
}

impl Redirect {
    pub(crate) fn to_scheme(scheme: String, port: Option<u16>, is_permanent: bool) -> Self {
        Self { target: Target::Scheme(scheme, port), is_permanent }
    }

    pub(crate) fn by_edit(edit: &UrlEdit) -> Result<Self> {
        let status = StatusCode::from_u16(edit.status).ok().filter(StatusCode::is_redirection);
        let status = status.ok_or_else(|| format!("{} is not the status of a redirect", edit.status))?;
        Ok(Self { target: Target::Edit(Box::new(edit.clone()), status), is_permanent: false })
    }

    pub(super) fn by_regex(options: &mut Options) -> Result<Self> {
        let target = Target::Regex(options.required("regex")?, options.required("replacement")?);
        Ok(Self { target, is_permanent: options.flag("permanent")? })
    }

    /// Returns the status and location of the redirect, or `None` if it would lead to the URL of the request.
    pub fn apply(&self, request: &Parts, is_tls: bool) -> Option<(StatusCode, String)> {
        let host = header::text(&request.headers, HOST);
        let target = &request.uri;
        let scheme_if = |is_secure| if is_secure { "https" } else { "http" };
        let (old, new) = match &self.target {
            Target::Edit(edit, status) => return Some((*status, edited_url(edit, request)?)),
            Target::Scheme(scheme, port) => {
                let (name, old_port) = path::split_host(host);
                let url = |scheme: &str, port: Option<u16>| match (scheme, port) {
                    (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{name}{target}"),
                    (_, Some(port)) => format!("{scheme}://{name}:{port}{target}"),
                };
                let old_scheme = scheme_if(header::is_secure(&request.headers));
                let old_port = old_port.and_then(|port| port.parse().ok());
                (url(old_scheme, old_port), url(scheme, *port))
            }
            Target::Regex(pattern, replacement) => {
                let old = format!("{}://{host}{target}", scheme_if(is_tls));
                (old.clone(), pattern.replace_all(&old, replacement).into_owned())
            }
        };
        let status = match (self.is_permanent, request.method == Method::GET) {
            (true, true) => StatusCode::MOVED_PERMANENTLY,
            (true, false) => StatusCode::PERMANENT_REDIRECT,
            (false, true) => StatusCode::FOUND,
            (false, false) => StatusCode::TEMPORARY_REDIRECT,
        };
        (new != old).then_some((status, new))
    }
}

fn edited_path(edit: &PathEdit, path: &str) -> String {
    match edit {
        PathEdit::Whole(new) => new.clone(),
        PathEdit::Prefix { old, new } => format!("{new}{}", path.strip_prefix(&*path::decode(old)).unwrap_or(path)),
    }
}

fn edited_url(edit: &UrlEdit, request: &Parts) -> Option<String> {
    let (old_host, old_port) = path::split_host(header::text(&request.headers, HOST));
    let scheme = edit.scheme.as_deref().unwrap_or(if header::is_secure(&request.headers) { "https" } else { "http" });
    let host = edit.host.as_deref().unwrap_or(old_host);
    // A new scheme brings its usual port.
    let kept_port = old_port.filter(|_| edit.scheme.is_none()).and_then(|port| port.parse().ok());
    let target = match &edit.path {
        Some(edit) => path::replace(&request.uri, &edited_path(edit, &path::decode(request.uri.path())))?,
        None => request.uri.clone(),
    };
    Some(match (scheme, edit.port.or(kept_port)) {
        (_, None) | ("http", Some(80)) | ("https", Some(443)) => format!("{scheme}://{host}{target}"),
        (_, Some(port)) => format!("{scheme}://{host}:{port}{target}"),
    })
}
