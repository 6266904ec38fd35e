//! Reads the labels that ask for a replicated volume with two copies, and computes the size of its block device.
//!
//! Each label may be on the volume or on a service that writes to it. The label on the volume takes precedence.

use serde::{Deserialize, Serialize};

use crate::Labels;
use crate::data::volume::mounts::{written_by_several, written_with_home};
use crate::error::{Invalid, invalid};
use crate::services::service::ServiceSpec;
use crate::services::task::{Mount, MountKind};
use crate::size::parse_bytes;

pub const COPIES_LABEL: &str = "skep.volume.copies";
pub const MIN_COPIES_LABEL: &str = "skep.volume.min-copies";
pub const SIZE_LABEL: &str = "skep.volume.size";
pub const LABELS: [&str; 3] = [COPIES_LABEL, MIN_COPIES_LABEL, SIZE_LABEL];

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
pub const MIN_BYTES: u64 = 128 * MIB;
/// DRBD's metadata has a fixed size, which is enough for a device of this size.
pub const MAX_BYTES: u64 = 1024 * GIB;
/// First size of a device that grows by itself.
const FIRST_BYTES: u64 = 2 * GIB;
/// The journal and the tables of a file system take at most this much, and a tenth of its data.
const OVERHEAD_BYTES: u64 = 32 * MIB;

/// A request for two copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "CopiesWish")]
pub struct CopiesRequest {
    /// Without a size, the device grows with its data.
    pub bytes: Option<u64>,
    /// True if tasks wait while only one copy is valid.
    pub needs_both: bool,
}

/// The request in the labels of one mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked {
    /// No label is set, so the volume stays as it is.
    Nothing,
    OneCopy,
    TwoCopies(CopiesRequest),
}

impl Asked {
    pub fn of(volume: &Labels, service: &Labels) -> Result<Self, Invalid> {
        let get = |key: &str| volume.get(key).or(service.get(key)).map(String::as_str);
        let is_two = |key: &str| match get(key) {
            None | Some("1") => Ok(false),
            Some("2") => Ok(true),
            Some(other) => invalid(format!("label {key}={other:.200}: must be 1 or 2")),
        };
        let requested =
            CopiesRequest { bytes: get(SIZE_LABEL).map(size).transpose()?, needs_both: is_two(MIN_COPIES_LABEL)? };
        if get(COPIES_LABEL).is_none() {
            return match LABELS.into_iter().find(|key| get(key).is_some()) {
                Some(key) => invalid(format!("label {key} has no effect without {COPIES_LABEL}=2: add that")),
                None => Ok(Self::Nothing),
            };
        }
        match is_two(COPIES_LABEL)? {
            true => Ok(Self::TwoCopies(requested)),
            false if requested.needs_both => {
                invalid(format!("label {MIN_COPIES_LABEL}=2 needs {COPIES_LABEL}=2: remove it"))
            }
            false => Ok(Self::OneCopy),
        }
    }

    /// Joins the requests of two writers. The one that protects more counts.
    #[must_use]
    pub fn or_more(self, other: Self) -> Self {
        match (self, other) {
            (Self::TwoCopies(one), Self::TwoCopies(other)) => Self::TwoCopies(CopiesRequest {
                bytes: one.bytes.max(other.bytes),
                needs_both: one.needs_both || other.needs_both,
            }),
            (Self::TwoCopies(_), _) | (_, Self::Nothing) => self,
            (_, _) => other,
        }
    }

    /// Returns the request for copies that counts after this one, if `earlier` counted before.
    pub fn after(self, earlier: Option<CopiesRequest>) -> Option<CopiesRequest> {
        match self {
            // No task waits because of a label that is gone.
            Self::Nothing => earlier.map(|requested| CopiesRequest { needs_both: false, ..requested }),
            Self::OneCopy => None,
            Self::TwoCopies(requested) => Some(requested),
        }
    }
}

impl CopiesRequest {
    /// Returns the size for a device that has `present` bytes, of which `used` are taken. It never shrinks.
    pub fn device_bytes(&self, present: u64, used: u64) -> u64 {
        let is_filling_up = used >= present / 3 * 2;
        let wanted = match self.bytes {
            Some(bytes) => bytes,
            None if is_filling_up => used.saturating_mul(2).clamp(FIRST_BYTES, MAX_BYTES).next_multiple_of(GIB),
            None => FIRST_BYTES,
        };
        wanted.max(present)
    }
}

/// Returns the least size of a device for files of this size.
pub fn room_for(data_bytes: u64) -> u64 {
    data_bytes.saturating_add(data_bytes / 10).saturating_add(OVERHEAD_BYTES)
}

fn size(text: &str) -> Result<u64, Invalid> {
    match parse_bytes(text) {
        Ok(bytes @ MIN_BYTES..=MAX_BYTES) => Ok(bytes.next_multiple_of(MIB)),
        Ok(_) | Err(_) => {
            invalid(format!("label {SIZE_LABEL}={text:.200}: must be a size from 128M to 1T, such as 20G"))
        }
    }
}

/// Checks the labels of a service and of its volumes.
pub fn check(spec: &ServiceSpec) -> Result<(), Invalid> {
    let none = Labels::new();
    let own_labels = |mount: &Mount| mount.volume.as_ref().map(|volume| volume.labels.clone()).unwrap_or_default();
    let asks_for_two = |labels: &Labels| labels.get(COPIES_LABEL).is_some_and(|copies| copies == "2");
    let mut fitting = Vec::from_iter(written_with_home(spec).filter(|mount| mount.kind == MountKind::Volume));
    fitting.retain(|mount| !is_per_node(spec, mount));
    for mount in &fitting {
        Asked::of(&own_labels(mount), &spec.labels)?;
    }
    let mut others = spec.task.mounts().filter(|mount| !mount.read_only && !fitting.contains(mount));
    let is_in_vain = fitting.is_empty() && matches!(Asked::of(&none, &spec.labels)?, Asked::TwoCopies(_));
    if is_in_vain || others.any(|mount| asks_for_two(&own_labels(mount))) {
        return invalid(format!(
            "label {COPIES_LABEL} needs a named local volume that the service writes to, with one replica or with \
             {{{{.Task.Slot}}}} in its name. A folder of the host, a file server and a global service have no such volume"
        ));
    }
    Ok(())
}

/// Whether each node or task would make a volume of its own for this mount.
fn is_per_node(spec: &ServiceSpec, mount: &Mount) -> bool {
    let has_own_name = [".Node", ".Task.ID", ".Task.Name"].iter().any(|field| mount.source.contains(field));
    (has_own_name && mount.source.contains("{{")) || written_by_several(spec).any(|name| name == mount.source)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::service::Mode;

    fn labels(text: &str) -> Labels {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (format!("skep.volume.{key}"), value.to_owned())).collect()
    }

    #[test]
    fn the_labels_of_a_volume_go_before_those_of_its_service() {
        let asked = Asked::of(&labels("size=1G"), &labels("copies=2 min-copies=2 size=5G")).unwrap();
        assert_eq!(asked, Asked::TwoCopies(CopiesRequest { bytes: Some(GIB), needs_both: true }));
        assert_eq!(Asked::of(&labels("copies=1"), &labels("copies=2 size=5G")).unwrap(), Asked::OneCopy);
    }

    #[test]
    fn labels_that_cannot_be_followed_are_refused() {
        let wrong = ["copies=3", "size=1G", "copies=2 size=1M", "copies=2 size=2T", "copies=1 min-copies=2"];
        for text in wrong {
            assert!(Asked::of(&labels(text), &Labels::new()).is_err(), "{text}");
        }
        let mut spec = ServiceSpec {
            labels: labels("copies=2"),
            mode: Mode::Replicated { replicas: 1 },
            ..ServiceSpec::default()
        };
        assert!(check(&spec).is_err());
        spec.task.container.mounts.push(Mount { source: "data".into(), target: "/data".into(), ..Mount::default() });
        assert!(check(&spec).is_ok());
        spec.mode = Mode::Global;
        assert!(check(&spec).is_err());
    }

    #[test]
    fn only_a_label_ends_the_replication() {
        let requested = CopiesRequest::default();
        assert_eq!(Asked::Nothing.after(Some(CopiesRequest { needs_both: true, ..requested })), Some(requested));
        assert_eq!(Asked::Nothing.or_more(Asked::OneCopy).after(Some(requested)), None);
        assert_eq!(Asked::OneCopy.or_more(Asked::TwoCopies(requested)).after(None), Some(requested));
    }

    #[test]
    fn a_device_without_a_size_grows_with_its_data_and_none_shrinks() {
        let open = CopiesRequest::default();
        assert_eq!(open.device_bytes(0, 0), 2 * GIB);
        assert_eq!(open.device_bytes(9 * GIB, 5 * GIB), 9 * GIB);
        assert_eq!(open.device_bytes(9 * GIB, 6 * GIB), 12 * GIB);
        assert_eq!(open.device_bytes(0, u64::MAX), MAX_BYTES);
        assert_eq!(CopiesRequest { bytes: Some(GIB), ..open }.device_bytes(2 * GIB, 2 * GIB), 2 * GIB);
    }
}
