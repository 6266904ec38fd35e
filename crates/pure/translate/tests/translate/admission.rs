//! A test helper that checks whether an empty swarm would accept a stack that was translated from Compose. It runs the
//! managers' real admission checks. The example `corpus` uses the helper, too.

use skep_access::{Caller, Denied, Deployment, FactRequest, Facts, FoundImage, Intent, admit};
use skep_model::deploys::stack::request::{ArchiveRequest, StackRequest};
use skep_model::networking::network::NetworkSpec;
use skep_model::nodes::cluster::Cluster;
use skep_model::{ClusterId, Labels, Timestamp};
use skep_store::{Batch, Change, Store};

/// A new swarm, whose registries have every image.
struct Swarm {
    store: Store,
    index: u64,
}

impl Swarm {
    fn new() -> Self {
        let mut swarm = Self { store: Store::new(), index: 0 };
        let changes = vec![Change::CreateCluster(Box::new(Cluster::new(ClusterId::from_bits(1)))), Change::Migrate];
        swarm.apply(&Batch::new(Timestamp::ZERO, changes)).unwrap();
        swarm.create_network("ingress").unwrap();
        swarm
    }

    fn apply(&mut self, batch: &Batch) -> Result<(), String> {
        self.index += 1;
        self.store.apply(self.index, 0, batch).map(drop).map_err(|refused| refused.to_string())
    }

    fn create_network(&mut self, name: &str) -> Result<(), String> {
        let spec = NetworkSpec { name: name.to_owned(), ingress: name == "ingress", ..NetworkSpec::default() };
        self.write(&Intent::CreateNetwork { spec: Box::new(spec), default_options: Labels::new() })
    }

    fn write(&mut self, intent: &Intent) -> Result<(), String> {
        let caller = Caller { role: "admin".parse().unwrap(), session: None };
        let mut facts = Facts { is_plan: true, proxy_ports: Some(Default::default()), ..Facts::default() };
        loop {
            facts.id = u128::from(self.index) << 64;
            match admit(self.store.read(), &caller, intent, &facts) {
                Ok(admitted) => {
                    self.apply(&admitted.batch)?;
                    if !admitted.reply.is_partial {
                        return Ok(());
                    }
                }
                Err(Denied::Lacks(FactRequest::FindLocalNetworks(names))) => {
                    let own = |name: &String| ["host", "bridge"].contains(&name.as_str()).then(|| name.clone());
                    facts.local_networks.extend(names.iter().map(|name| (name.clone(), own(name))));
                }
                Err(Denied::Lacks(FactRequest::LookUpImages(queries))) => {
                    facts.images.extend(queries.into_keys().map(|query| (query, Ok(FoundImage::default()))));
                }
                Err(denied) => return Err(format!("{denied:?}")),
            }
        }
    }
}

/// Deploys a request to a new swarm that has its external networks and volumes.
pub(crate) fn plan(mut requested: StackRequest) -> Result<(), String> {
    let mut swarm = Swarm::new();
    let attached =
        requested.services.values().flat_map(|service| service.spec.networks()).map(|network| network.target.clone());
    let mut external: std::collections::BTreeSet<String> = attached.collect();
    external.retain(|name| {
        requested.networks.iter().all(|own| own.name != *name) && !["host", "bridge"].contains(&name.as_str())
    });
    external.iter().try_for_each(|name| swarm.create_network(name))?;
    requested.external_volumes.clear();
    for files in requested.services.values_mut().flat_map(|service| &mut service.files) {
        if matches!(&files.archive, ArchiveRequest::Bytes(bytes) if !skep_model::containers::shipped::fits_a_config(&bytes.0))
        {
            files.archive = ArchiveRequest::Layer(format!("sha256:{}", "a".repeat(64)));
        }
    }
    swarm.write(&Intent::Deploy(Box::new(Deployment::new(requested, "root"))))
}
