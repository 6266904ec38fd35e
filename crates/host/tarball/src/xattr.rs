//! The extended attributes that are kept in a tar: a file's capabilities, its ACLs and its `user.*` attributes.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rustix::io::Errno;

/// Values by name. Sorted, because each file system lists attributes in an order of its own.
pub type Xattrs = BTreeMap<String, Vec<u8>>;

const ACCESS_ACL: &str = "system.posix_acl_access";
/// New files in a directory inherit this ACL.
pub const DEFAULT_ACL: &str = "system.posix_acl_default";
/// The kernel's limit for one value, and for the list of names.
const MAX_BYTES: usize = 64 * 1024;

/// Security labels and `trusted.*` belong to the host, and `user.overlay.*` to overlayfs.
pub fn is_image_xattr(name: &str) -> bool {
    name == "security.capability" || is_acl(name) || name.starts_with("user.") && !is_of_overlayfs(name)
}

pub fn is_acl(name: &str) -> bool {
    name == ACCESS_ACL || name == DEFAULT_ACL
}

/// An image must not set these, because a redirect could name any directory below.
pub fn is_of_overlayfs(name: &str) -> bool {
    name.starts_with("trusted.overlay.") || name.starts_with("user.overlay.")
}

/// Returns the extended attributes that belong to an image. Follows a link.
pub fn xattrs(path: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut xattrs = Xattrs::new();
    // Most files have none, and need no buffers.
    if matches!(rustix::fs::listxattr_query(path), Ok(0) | Err(Errno::NOTSUP | Errno::NOSYS)) {
        return Ok(xattrs);
    }
    let mut names = vec![0; MAX_BYTES];
    let mut value = vec![0; MAX_BYTES];
    let length = rustix::fs::listxattr(path, &mut names[..])?;
    let names = names[..length].split(|&byte| byte == 0).flat_map(str::from_utf8);
    for name in names.filter(|name| is_image_xattr(name)) {
        match rustix::fs::getxattr(path, name, &mut value[..]) {
            // A running container may have removed it since the listing.
            Err(Errno::NODATA | Errno::NOTSUP) => {}
            length => _ = xattrs.insert(name.to_owned(), value[..length?].to_vec()),
        }
    }
    Ok(xattrs)
}
