//! Tells whether a device in `/dev` belongs to a replicated volume, or is one of the host's own devices.

use std::path::Path;

use crate::{loops, minors};

/// `path` is that of a device, not of a link to it.
pub fn is_device_of_a_copy(path: &Path) -> bool {
    let number = |prefix: &str| path.to_str()?.strip_prefix(prefix)?.parse::<u32>().ok();
    number("/dev/drbd").is_some_and(|minor| minors::MINORS.contains(&minor))
        || number("/dev/loop").is_some_and(|number| loops::NUMBERS.contains(&number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_the_owner_has_made_is_of_no_copy() {
        let paths = ["/dev/drbd78000", "/dev/loop2001", "/dev/drbd0", "/dev/loop1", "/dev/sda"];
        assert_eq!(paths.map(|path| is_device_of_a_copy(Path::new(path))), [true, true, false, false, false]);
    }
}
