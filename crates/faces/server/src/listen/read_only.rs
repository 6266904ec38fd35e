//! Binds the socket that serves the read-only API. In a container that mounts the socket, any user can connect. On the
//! host only root can, because `readonly.sock` is a link into a directory that other users cannot enter.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use tokio::net::UnixListener;

const LINK: &str = "readonly.sock";
const DIRECTORY: &str = "private";

pub(super) fn bind(exec_root: &Path) -> io::Result<UnixListener> {
    let (link, directory) = (exec_root.join(LINK), exec_root.join(DIRECTORY));
    fs::create_dir_all(&directory)?;
    fs::set_permissions(&directory, Permissions::from_mode(0o700))?;
    let socket = directory.join(LINK);
    let _ = fs::remove_file(&socket);
    let listener = UnixListener::bind(&socket)?;
    fs::set_permissions(&socket, Permissions::from_mode(0o666))?;
    let _ = fs::remove_file(&link);
    symlink(Path::new(DIRECTORY).join(LINK), link)?;
    Ok(listener)
}
