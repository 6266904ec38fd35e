//! Starts a real image registry, Debian's docker-registry, for a test's hosts.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::{Lab, SOON, eventually};

/// Debian's docker-registry on host 1, port 5000. It is stopped when the value is dropped.
pub struct Registry {
    child: std::process::Child,
    _folder: tempfile::TempDir,
    storage: PathBuf,
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Registry {
    pub fn start(lab: &Lab) -> Self {
        Self::run(lab, |_| String::new())
    }

    /// Starts a registry that accepts only the user `bee` with the password `honey`.
    pub fn start_private(lab: &Lab) -> Self {
        Self::run(lab, |folder| {
            let users = folder.join("htpasswd");
            std::fs::write(&users, "bee:$2y$05$abcdefghijklmnopqrstuua72UqXIK32CtpAE.WxMIzK71a407mZm\n")
                .expect("a file");
            format!("auth: {{htpasswd: {{realm: hive, path: {}}}}}\n", users.display())
        })
    }

    /// Lets the password of a private registry expire. The new one is `pollen`.
    pub fn change_password(&self) {
        let line = "bee:$2b$05$abcdefghijklmnopqrstuuNaIAxSIGM8FDeZCXuCfiar88Bo57x1.\n";
        std::fs::write(self.storage.with_file_name("htpasswd"), line).expect("a file");
    }

    fn run(lab: &Lab, more: impl FnOnce(&Path) -> String) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let storage = folder.path().join("storage");
        let config = folder.path().join("config.yml");
        let text = more(folder.path())
            + &format!(
                "version: 0.1\nlog: {{level: error}}\nstorage: {{filesystem: {{rootdirectory: {}}}, delete: {{enabled: true}}}}\nhttp: {{addr: \":5000\"}}\n",
                storage.display()
            );
        std::fs::write(&config, text).expect("a file");
        // Enters only the host's network namespace, so that the process is this test's own child and ends with it.
        let namespace = format!("/run/netns/skep-{}-node1", lab.name());
        let child = Command::new("nsenter")
            .arg(format!("--net={namespace}"))
            .args(["docker-registry", "serve"])
            .arg(&config)
            .stdin(Stdio::null())
            .stdout(std::fs::File::create(storage.with_extension("log")).expect("a file"))
            .stderr(Stdio::null())
            .spawn()
            .expect("nsenter runs");
        let registry = Self { child, _folder: folder, storage };
        eventually(SOON, "the registry answers", || lab.curl(&format!("http://{}:5000/v2/", lab.address(1))).code == 0);
        registry
    }

    /// Counts the requests so far that begin with this method and path.
    pub fn requests(&self, beginning: &str) -> usize {
        std::fs::read_to_string(self.storage.with_extension("log")).expect("the access log").matches(beginning).count()
    }

    /// Directory in which it stores its blobs.
    pub fn storage(&self) -> &Path {
        &self.storage
    }
}
