//! Contents of a Kubernetes pod's `/etc/hosts` and `/etc/resolv.conf`, as a kubelet writes them.

use skep_model::kubernetes::services::CLUSTER_DOMAIN;
use skep_model::worker::sandbox::{EndpointInfo, NetworkMode, SandboxRequest};

use super::files::ResolvConf;
use crate::dns::{HOST_RESOLVER_ADDRESS, RESOLVER_ADDRESS};

pub(crate) fn hosts(request: &SandboxRequest, endpoints: &[EndpointInfo]) -> String {
    let mut text = "# Kubernetes-managed hosts file.\n\
        127.0.0.1\tlocalhost\n\
        ::1\tlocalhost ip6-localhost ip6-loopback\n\
        fe00::0\tip6-localnet\n\
        fe00::0\tip6-mcastprefix\n\
        fe00::1\tip6-allnodes\n\
        fe00::2\tip6-allrouters\n"
        .to_owned();
    let SandboxRequest { hostname, domainname, .. } = request;
    let names = if domainname.is_empty() { hostname.clone() } else { format!("{hostname}.{domainname}\t{hostname}") };
    if let Some(address) = endpoints.first().and_then(EndpointInfo::ipv4) {
        text += &format!("{address}\t{names}\n");
    }
    text + &aliases(request)
}

pub(crate) fn hosts_on_host(of_host: &str, request: &SandboxRequest) -> String {
    format!("# Kubernetes-managed hosts file (host network).\n{of_host}{}", aliases(request))
}

fn aliases(request: &SandboxRequest) -> String {
    let entries = Vec::from_iter(request.extra_hosts.iter().filter_map(|entry| entry.split_once(':')));
    if entries.is_empty() {
        return String::new();
    }
    let mut text = "\n# Entries added by HostAliases.\n".to_owned();
    for line in entries.chunk_by(|(_, one), (_, other)| one == other) {
        let (_, address) = line[0];
        text += &format!("{address}\t{}\n", Vec::from_iter(line.iter().map(|(name, _)| *name)).join("\t"));
    }
    text
}

/// A pod that searches the cluster's domain asks our resolver first. Any other asks the servers that it names.
pub(crate) fn resolv_conf(host: ResolvConf, request: &SandboxRequest) -> String {
    let mut conf = host.with_request(request);
    let is_on_host = request.mode == NetworkMode::Host;
    if request.dns_search.iter().any(|domain| domain.ends_with(CLUSTER_DOMAIN)) {
        let resolver = if is_on_host { HOST_RESOLVER_ADDRESS } else { RESOLVER_ADDRESS };
        conf.servers = vec![resolver.to_string()];
        // A pod's own resolver forwards to the servers that it names, but that of the host serves many pods.
        if is_on_host {
            conf.servers.extend_from_slice(&request.dns);
        }
    } else if request.dns.is_empty() && !is_on_host {
        // The host's servers may be on its loopback, which only the resolver reaches.
        conf.servers = vec![RESOLVER_ADDRESS.to_string()];
    }
    conf.print()
}
