//! This node's name, which by default is the hostname. The hostname is read anew at each use, because cloud-init or
//! DHCP often sets it after the daemon has started.

/// The node's name in the swarm.
#[derive(Clone, Debug)]
pub enum Hostname {
    /// The host's current name.
    OfHost,
    Fixed(String),
}

impl Hostname {
    pub(crate) fn get(&self) -> String {
        match self {
            Self::OfHost => hostname(),
            Self::Fixed(name) => name.clone(),
        }
    }
}

impl From<&str> for Hostname {
    fn from(name: &str) -> Self {
        Self::Fixed(name.to_owned())
    }
}

/// Returns the host's current name.
pub fn hostname() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}
