//! Looks up services, and explains why a service is not in its desired state (`skep explain`).

use std::collections::BTreeMap;

use skep_access::Caller;
use skep_cluster::Result;
use skep_control::probes::{self, Answers, Reach};
use skep_model::NodeId;
use skep_model::admin::access::Role;
use skep_model::monitoring::explain::{Build, Explanation, ProbedContainer, TaskProbeReport, TaskProbeRequest};
use skep_model::services::service::Service;
use skep_store::View;

use super::{Node, listeners};
use crate::boxed;
use crate::clock::now;

impl Node {
    /// Returns the question that [`Self::service_explain`] needs answered by each host with running tasks.
    pub fn task_probe_requests(view: &View, service: &Service) -> BTreeMap<NodeId, TaskProbeRequest> {
        probes::requests(view, service)
    }

    /// Looks at containers on this host. Blocks.
    pub fn probe_tasks(&self, request: &TaskProbeRequest) -> TaskProbeReport {
        let probe = |id: &String| {
            let record = self.engine().inspect(id).ok().filter(|record| record.state.status.is_alive())?;
            // A running container's image may have been removed by force.
            let removed = || Build { id: record.image_id.clone(), ..Build::default() };
            let image = self.build_named(&record.image_id).unwrap_or_else(removed);
            Some(ProbedContainer { id: id.clone(), image, listeners: listeners::of_process(record.state.pid)? })
        };
        TaskProbeReport { containers: request.containers.iter().filter_map(probe).collect() }
    }

    fn build_named(&self, name_or_id: &str) -> Option<Build> {
        let details = self.engine().images().inspect(name_or_id).ok()?;
        Some(Build {
            id: details.summary.id.to_string(),
            architecture: details.file.architecture.clone(),
            created: details.summary.created.0 / 1_000_000_000,
        })
    }

    /// Explains in sentences why a service is not in its desired state, as far as the caller may know. `hosts` has each
    /// host's report, or the reason why there is none.
    #[boxed]
    pub async fn service_explain(
        &self,
        caller: &Caller,
        view: &View,
        service: &Service,
        hosts: BTreeMap<NodeId, std::result::Result<TaskProbeReport, String>>,
    ) -> Explanation {
        let reach = self.try_tasks(view, service).await;
        let mut explanation = skep_control::explain(view, service, now());
        let named = probes::image_name(service).and_then(|name| self.build_named(name));
        probes::judge(view, service, &Answers { hosts, named, reach }, &mut explanation);
        if caller.role != Role::Admin {
            skep_access::redact::explanation(&mut explanation, view);
        }
        explanation
    }

    async fn try_tasks(&self, view: &View, service: &Service) -> Reach {
        let own = self.info().node_id.and_then(|id| view.node(&id));
        let (Some(own), Some(net)) = (own, self.inner.net_if_any()) else { return Reach::default() };
        let answers = net.reach(&probes::destinations(view, service)).await;
        Reach { from: own.description.hostname.clone(), answers }
    }

    /// `reference` is an id, a name or an unambiguous prefix of an id.
    pub fn service_inspect(&self, reference: &str) -> Result<Service> {
        Ok((**self.view()?.find_service(reference)?).clone())
    }
}
