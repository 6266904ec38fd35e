//! Removes all networking that skep has set up in this host's kernel. This is used when skep is uninstalled.
//!
//! The list of networks stays on disk, so a daemon that is started later recreates the networks' bridges and rules.

use std::io;
use std::path::Path;

use crate::bridge::{Networks, Stored, driver, rules};
use crate::error::{Context, Result};
use crate::firewall::{firewalld, leave_host_firewall};
use crate::host::{failed_to, networks_path};
use crate::ingress::leg;
use crate::link::Namespace;
use crate::nft::{Family, NftSocket, remove_others};
use crate::overlay::{self, members};
use crate::{NetConfig, dns, ingress, pod_gateway};

/// Network namespaces of overlay networks have this prefix; the others are containers'.
const OVERLAY_PREFIX: &str = "ov-";

/// Blocks. Must be called in the host's network namespace while neither a daemon nor a container of this exec root
/// runs. May be repeated.
pub fn remove_from_host(config: &NetConfig) -> Result<()> {
    let host = Namespace::current().context(|| "open the host's network namespace".to_owned())?;
    ingress::remove_stale(&host, &config.tag).context(|| "remove the routing mesh".to_owned())?;
    pod_gateway::remove(&host, &config.tag).context(|| "remove the pods' gateway".to_owned())?;
    remove_namespaces(&config.exec_root.join("netns")).context(|| "remove network namespaces".to_owned())?;
    let links = host.links();
    for link in links.list_prefix(&format!("v{}", config.tag)).context(|| "list links".to_owned())? {
        links.delete(&link.name).context(|| format!("remove link {}", link.name))?;
    }

    let mut networks = Networks::new(&config.default_address_pools);
    let path = networks_path(config);
    networks.load(&path).context(|| format!("read {}", path.display()))?;
    let used = links.list().context(|| "list links".to_owned())?;
    for stored in networks.all().filter(|stored| stored.owns_link) {
        // dockerd, for example, takes over a docker0 that it finds.
        let index = used.iter().find(|link| link.name == stored.link).map(|link| link.index);
        if index.is_some() && used.iter().any(|link| link.master == index) {
            tracing::warn!(bridge = stored.link, "bridge not removed: it has interfaces that skep did not make");
            continue;
        }
        driver::remove_bridge(&host, stored).context(|| format!("remove link {}", stored.link))?;
    }

    let mut nft = NftSocket::open(host.fd()).map_err(failed_to("open the firewall"))?;
    for prefix in [rules::table_name(&config.tag), members::table_prefix(&config.tag), dns::host_table(&config.tag)] {
        for family in [Family::Ip, Family::Ip6] {
            remove_others(&mut nft, family, &prefix, "").map_err(failed_to("remove firewall rules"))?;
        }
    }
    leave_host_firewall(&host, &config.tag).map_err(failed_to("remove rules from iptables' chain FORWARD"))?;
    let bridges = networks.all().filter(|stored| stored.is_bridge() && stored.owns_link);
    let links: Vec<String> = bridges
        .map(|stored: &Stored| stored.link.clone())
        .chain([leg::name(&config.tag), pod_gateway::link_name(&config.tag)])
        .collect();
    if let Err(error) = firewalld::withdraw(&config.system_bus, &links) {
        tracing::debug!(%error, "firewalld does not run, or keeps the names of removed bridges until its next reload");
    }
    Ok(())
}

fn remove_namespaces(folder: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(OVERLAY_PREFIX) {
            overlay::remove_stale(&entry.path())?;
        } else {
            Namespace::delete(&entry.path())?;
        }
    }
    Ok(())
}
