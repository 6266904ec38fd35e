//! Parses and validates `--mount`, `-v` and `--volumes-from`.

use skep_model::containers::container::MountPoint;
use skep_model::path::clean;

use super::{Refusal, first, invalid, when};
use crate::error::{EngineError, Result};

const PROPAGATIONS: &[&str] = &["shared", "rshared", "slave", "rslave", "private", "rprivate"];
/// Options of `-v`. Those of one group exclude each other.
const MODES: [&[&str]; 5] =
    [&["ro", "rw"], &["z", "Z"], &["nocopy"], &["consistent", "cached", "delegated"], PROPAGATIONS];

pub(super) fn target(path: &str) -> Refusal {
    first(vec![absolute(path), when(clean(path) == "/", "invalid specification: destination can't be '/'")])
}

pub(super) fn over_proc(path: &str) -> Refusal {
    when(clean(path) == "/proc", "a tmpfs at /proc would hide the container's processes: choose another path")
}

fn absolute(path: &str) -> Refusal {
    (!path.starts_with('/')).then(|| format!("invalid mount path: '{path}' mount path must be absolute"))
}

fn of_kind(kind: &str, table: Vec<Refusal>) -> Refusal {
    first(table).map(|reason| format!("invalid mount config for type {kind:?}: {reason}"))
}

/// Returns whether a path is absolute, or leaves its directory by `..`.
fn leads_out(path: &str) -> bool {
    let step = |depth: usize, part: &str| match part {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    };
    path.starts_with('/') || path.split('/').try_fold(0, step).is_none()
}

fn volume_subpath(point: &MountPoint) -> &str {
    point.volume_options.as_ref().map_or("", |options| &options.subpath)
}

/// Rules of a `--mount` of any container.
pub(crate) fn mount(point: &MountPoint) -> Refusal {
    let kind = point.kind.as_str();
    let subpath = match kind {
        "image" => point.image_options.as_ref().map_or("", |options| &options.subpath),
        "volume" => volume_subpath(point),
        _ => "",
    };
    let mut tmpfs_options = point.tmpfs_options.iter().filter(|_| kind == "tmpfs").flat_map(|tmpfs| &tmpfs.options);
    let table = vec![
        when(point.target.is_empty(), "field Target must not be empty"),
        target(&point.target),
        over_proc(&point.target).filter(|_| kind == "tmpfs"),
        when(!matches!(kind, "bind" | "volume" | "tmpfs" | "image"), "mount type unknown"),
        when(matches!(kind, "bind" | "image") && point.source.is_empty(), "field Source must not be empty"),
        absolute(&point.source).filter(|_| kind == "bind"),
        when(kind == "tmpfs" && !point.source.is_empty(), "field Source must not be specified"),
        when(leads_out(subpath), "subpath must be a relative path within the volume"),
        tmpfs_options.find_map(|option| match &option[..] {
            [] | [_, _, _, ..] => Some("invalid option array length".to_owned()),
            [name, ..] => (name != "exec" && name != "noexec").then(|| format!("invalid option: {name}")),
        }),
    ];
    of_kind(kind, table)
}

/// Rules against options of a `--mount` that could have no effect.
pub(super) fn ineffective_option(point: &MountPoint) -> Refusal {
    let foreign = |field: &str, is_set: bool, kind: &str| {
        (is_set && point.kind != kind).then(|| format!("field {field} must not be specified"))
    };
    let propagation = point.bind_options.as_ref().map_or("", |options| &options.propagation);
    let table = vec![
        foreign("BindOptions", point.bind_options.is_some(), "bind"),
        foreign("VolumeOptions", point.volume_options.is_some(), "volume"),
        foreign("TmpfsOptions", point.tmpfs_options.is_some(), "tmpfs"),
        foreign("ImageOptions", point.image_options.is_some(), "image"),
        (!propagation.is_empty() && !PROPAGATIONS.contains(&propagation))
            .then(|| format!("invalid propagation mode: {propagation}")),
        when(
            point.source.is_empty() && !volume_subpath(point).is_empty(),
            "must not set Subpath when using anonymous volumes",
        ),
    ];
    of_kind(&point.kind, table)
}

/// Options of `-v` or `--volumes-from`, such as `ro,z`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mode<'a>(pub(crate) &'a str);

impl<'a> Mode<'a> {
    fn words(self) -> impl Iterator<Item = &'a str> {
        self.0.split(',').filter(|word| !word.is_empty())
    }

    fn is_valid(self) -> bool {
        self.words().all(|word| {
            let group = MODES.iter().find(|group| group.contains(&word));
            group.is_some_and(|group| self.words().all(|other| other == word || !group.contains(&other)))
        })
    }

    pub(crate) fn is_writable(self) -> bool {
        self.words().all(|word| word != "ro")
    }

    /// Empty if the options name none.
    pub(crate) fn propagation(self) -> &'a str {
        self.words().find(|word| PROPAGATIONS.contains(word)).unwrap_or_default()
    }
}

/// A parsed `-v`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Bind<'a> {
    /// A path of the host, a volume's name, or empty for an anonymous volume.
    pub(crate) source: &'a str,
    pub(crate) target: String,
    pub(crate) mode: Mode<'a>,
}

/// Parses `[source:]target[:mode]`.
pub(crate) fn bind(text: &str) -> Result<Bind<'_>> {
    let specification = format!("invalid volume specification: '{text}'");
    let (source, path, mode) = match text.split(':').collect::<Vec<_>>()[..] {
        ["", ..] => return Err(EngineError::Invalid(specification)),
        [path] => ("", path, Mode("")),
        [source, path] => (source, path, Mode("")),
        [source, path, mode] => (source, path, Mode(mode)),
        _ => return Err(EngineError::Invalid(specification)),
    };
    let kind = if source.starts_with('/') { "bind" } else { "volume" };
    let propagates_volume = kind == "volume" && !matches!(mode.propagation(), "" | "rprivate");
    invalid(vec![
        (!mode.is_valid()).then(|| format!("invalid mode: {}", mode.0)),
        of_kind(kind, vec![target(path), when(propagates_volume, "field BindOptions must not be specified")])
            .map(|reason| format!("{specification}: {reason}")),
    ])?;
    Ok(Bind { source, target: clean(path), mode })
}

/// Parses `container[:mode]`.
pub(crate) fn volumes_from(text: &str) -> Result<(&str, Mode<'_>)> {
    let (key, mode) = text.split_once(':').unwrap_or((text, ""));
    let mode = Mode(mode);
    let is_valid = mode.is_valid() && mode.propagation().is_empty() && mode.words().all(|word| word != "nocopy");
    invalid(vec![(!is_valid).then(|| format!("invalid mode: {}", mode.0))])?;
    Ok((key, mode))
}
