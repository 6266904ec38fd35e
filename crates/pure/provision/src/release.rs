//! Chooses which file of a skep release to install on a host, such as the .deb or the tarball. It also provides the
//! shell scripts that install each kind of file.
//!
//! A script expects the release file in its working directory, under the name that [`Format::staged_name`] returns.

use skep_model::nodes::node::normal_architecture;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    Deb,
    Rpm,
    #[default]
    Tar,
    /// The bare program, as cargo builds it.
    Program,
}

/// The script that undoes [`Format::installing`].
pub const UNINSTALL: &str = include_str!("uninstall.sh");

const SYSTEMD_FILES: [(&str, &str); 3] = [
    ("system/skep.service", include_str!("../../../../packaging/systemd/skep.service")),
    ("system/skep.socket", include_str!("../../../../packaging/systemd/skep.socket")),
    ("system-generators/skep-docker-names", include_str!("../../../../packaging/docker-names")),
];

impl Format {
    pub fn of_name(name: &str) -> Self {
        match name.rsplit('.').next() {
            Some("deb") => Self::Deb,
            Some("rpm") => Self::Rpm,
            Some("gz") => Self::Tar,
            _ => Self::Program,
        }
    }

    pub fn staged_name(self) -> &'static str {
        match self {
            Self::Deb => "skep.deb",
            Self::Rpm => "skep.rpm",
            Self::Tar => "skep.tar.gz",
            Self::Program => "skep",
        }
    }

    /// The script that leaves the program as `./skep`.
    pub fn unpacking(self) -> &'static str {
        match self {
            Self::Deb => "dpkg-deb --fsys-tarfile skep.deb | tar -xO ./usr/bin/skep >skep",
            Self::Rpm => "rpm2archive - <skep.rpm | tar -xzO ./usr/bin/skep >skep",
            Self::Tar => "tar -xzOf skep.tar.gz --wildcards '*/bin/skep' >skep",
            Self::Program => "true",
        }
    }

    pub fn installing(self) -> String {
        match self {
            // apt waits for a new server's first upgrades, and brings the recommended packages if it reaches a mirror.
            Self::Deb => "export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1\n\
                apt-get -qy -o DPkg::Lock::Timeout=600 install --no-remove --no-upgrade ./skep.deb || dpkg -i skep.deb"
                .to_owned(),
            // rpm 6 demands a signature in the package. The client has checked its digest instead.
            Self::Rpm => "rpm -U --nosignature skep.rpm".to_owned(),
            Self::Tar => {
                "tar -C /usr/local --strip-components 1 --keep-directory-symlink --no-overwrite-dir -xzf skep.tar.gz"
                    .to_owned()
            }
            Self::Program => {
                let files = SYSTEMD_FILES.map(|(name, text)| {
                    let mode = if text.starts_with("#!") { 755 } else { 644 };
                    let text = text.replace("/usr/", "/usr/local/");
                    format!("cat >unit <<'END'\n{text}END\ninstall -Dm{mode} unit /usr/local/lib/systemd/{name}\n")
                });
                files.concat()
                    + "install -D skep /usr/local/bin/skep.new; sync /usr/local/bin/skep.new; mv \
                        /usr/local/bin/skep.new /usr/local/bin/skep"
            }
        }
    }
}

/// Returns the digest and the name of a host's file, from the text of `SHA256SUMS`.
pub fn choose<'a>(sums: &'a str, format: Format, architecture: &str) -> Option<(&'a str, &'a str)> {
    let tar = format!("-{architecture}-linux.tar.gz");
    let own = match format {
        Format::Deb => format!("_{}.deb", normal_architecture(architecture)),
        Format::Rpm => format!(".{architecture}.rpm"),
        Format::Tar | Format::Program => tar.clone(),
    };
    let files = sums.lines().filter_map(|line| line.split_once("  "));
    let files = files.filter(|(_, name)| !name.starts_with("skep-client") && !name.contains(['/', '\\', ':']));
    [own, tar].iter().find_map(|ending| files.clone().find(|(_, name)| name.ends_with(ending)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_gets_its_own_package_or_else_the_tarball_but_never_the_client() {
        let sums = "1  skep-client-1-aarch64-linux.tar.gz\n2  skep-1-aarch64-linux.tar.gz\n3  \
            skep_1_arm64.deb\n4  ../a_amd64.deb";
        let digest = |format, architecture| choose(sums, format, architecture).map(|(digest, _)| digest);
        assert_eq!(
            [digest(Format::Deb, "aarch64"), digest(Format::Rpm, "aarch64"), digest(Format::Deb, "x86_64")],
            [Some("3"), Some("2"), None]
        );
    }
}
