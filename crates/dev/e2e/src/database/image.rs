//! An image of the PostgreSQL that Debian's package installed on this machine.

use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Ran, busybox_folder, copy_program};

pub const NAME: &str = "postgres:debian";
pub(super) const ENTRYPOINT: &str = "/bin/entrypoint";
pub(super) const DATA: &str = "/data";
/// Mount point for tests that keep the write-ahead log in a volume of its own.
pub const LOG: &str = "/wal";
/// The user `alice` of the busybox image: the server refuses to run as root.
pub const USER: u32 = 1000;

/// The folder of the newest installed version, such as `/usr/lib/postgresql/15`.
pub fn installation() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().map(|entry| entry.path());
    versions.filter(|path| path.join("bin/initdb").exists()).max().expect("the package postgresql is installed")
}

/// Tar archive of the root file system. As in the usual images, an empty volume becomes a new database, and the server
/// is the container's first process, so its lock file does not keep a second one out. `more` names further
/// programs of the installation.
pub fn archive(more: &[&str]) -> Vec<u8> {
    let (folder, installation) = (busybox_folder(), installation());
    let root = folder.path();
    for program in ["bin/postgres", "bin/initdb", "lib/plpgsql.so", "lib/dict_snowball.so"].iter().chain(more) {
        copy_program(root, &installation.join(program).to_string_lossy());
    }
    let shared = Path::new("/usr/share/postgresql").join(installation.file_name().expect("a version"));
    let copy = root.join(shared.strip_prefix("/").expect("an absolute path"));
    std::fs::create_dir_all(&copy).expect("a folder");
    let copied = Command::new("cp").arg("-aT").arg(&shared).arg(&copy).output();
    Ran::new("cp".into(), copied.expect("cp runs")).ok();
    // Debian's server reads the system's time zones. Without any it uses GMT.
    std::fs::create_dir(root.join("usr/share/zoneinfo")).expect("a folder");

    let bin = installation.join("bin");
    let script = format!(
        "#!/bin/sh\nset -e\nexport PGDATA={DATA}/db PATH={bin}:/bin\n\
         [ -d $PGDATA ] || {{\n\
           rm -rf {DATA}/new; initdb --username postgres --auth trust --locale C {DATA}/new\n\
           echo 'host all all all trust' >>{DATA}/new/pg_hba.conf\n\
           mv {DATA}/new $PGDATA; sync -f {DATA}\n\
         }}\n\
         exec postgres -h '*' -k '' -c jit=off -c shared_buffers=16MB\n",
        bin = bin.display()
    );
    let inside = |path: &str| root.join(path.trim_start_matches('/'));
    std::fs::write(inside(ENTRYPOINT), script).expect("a file");
    for mount_point in [inside(DATA), inside(LOG)] {
        std::fs::create_dir(&mount_point).expect("a folder");
        chown(&mount_point, Some(USER), Some(USER)).expect("tests run as root");
    }
    for path in [inside(ENTRYPOINT), inside("/")] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).expect("a mode");
    }
    Command::new("tar").arg("-C").arg(root).args(["-cf", "-", "."]).output().expect("tar is installed").stdout
}
