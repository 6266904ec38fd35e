//! The node's part in site checks, in which the leader tests services by requesting their pages as a visitor would. The
//! node sends these requests, and answers the leader's questions about this host.

use std::net::Ipv4Addr;

use skep_boxed::boxed;
use skep_control::visits::{PAGE_TIMEOUT, Page};
use skep_model::monitoring::verdict::{HostAnswer, HostQuestion, MAX_ASKED_CONTAINERS, PageAnswer};
use skep_proxy::Visit;

use super::{Node, listeners};

impl Node {
    #[boxed]
    pub async fn visit(&self, address: Ipv4Addr, page: &Page) -> PageAnswer {
        let Page { server, host, path, is_secure, .. } = page;
        let visit = Visit { server, address, host, path, is_secure: *is_secure, limit: PAGE_TIMEOUT };
        skep_proxy::visit(self.inner.host().proxy.way_to_tasks(), visit).await
    }

    /// Answers the leader's question about this host. Blocks.
    pub fn answer(&self, question: &HostQuestion) -> HostAnswer {
        let listeners = question.containers.iter().take(MAX_ASKED_CONTAINERS).filter_map(|id| {
            let record = self.engine().inspect(id).ok().filter(|record| record.state.status.is_alive())?;
            Some((id.clone(), listeners::of_tcp(record.state.pid)?))
        });
        let (routers, closed_ports) = if question.counts { self.inner.host().proxy.totals() } else { None }.unzip();
        HostAnswer { listeners: listeners.collect(), routers, closed_ports: closed_ports.unwrap_or_default() }
    }
}
