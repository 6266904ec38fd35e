//! Test helpers that make common writes, such as creating a service, in one call and with full rights.

use std::time::Duration;

use skep_access::{BlobKind, Caller, Intent, RegistryAuthFrom, Reply, RotateTokens, SigningRoot};
use skep_cluster::Result;
use skep_cluster::ca::RootRequest;
use skep_model::containers::secret::SecretBytes;
use skep_model::networking::network::NetworkSpec;
use skep_model::nodes::cluster::{ClusterSpec, LimitedToken};
use skep_model::nodes::node::{NodeSpec, Role};
use skep_model::services::service::ServiceSpec;
use skep_model::{Labels, NetworkId};

use super::Node;

impl Node {
    pub(crate) async fn as_owner(&self, intent: Intent) -> Result<Reply> {
        self.write(&Caller::OWNER, intent).await
    }

    pub(crate) async fn service_create(&self, spec: ServiceSpec) -> Result<()> {
        self.as_owner(Intent::CreateService { spec: Box::new(spec), pin_image: false }).await.map(drop)
    }

    pub(crate) async fn service_update(&self, reference: &str, version: u64, spec: ServiceSpec) -> Result<()> {
        let (reference, spec) = (reference.to_owned(), Box::new(spec));
        let credentials = RegistryAuthFrom::Spec;
        self.as_owner(Intent::UpdateService { reference, version, spec, credentials, pin_image: false }).await.map(drop)
    }

    pub(crate) async fn service_remove(&self, reference: &str) -> Result<()> {
        self.as_owner(Intent::RemoveService { reference: reference.into() }).await.map(drop)
    }

    pub(crate) async fn secret_create(
        &self,
        name: String,
        labels: Labels,
        data: SecretBytes,
        templating: Option<String>,
    ) -> Result<()> {
        self.as_owner(Intent::CreateBlob { kind: BlobKind::Secret, name, labels, data, templating }).await.map(drop)
    }

    pub(crate) async fn network_create(&self, spec: NetworkSpec) -> Result<NetworkId> {
        let intent = Intent::CreateNetwork { spec: Box::new(spec), default_options: Labels::new() };
        Ok(self.as_owner(intent).await?.id.parse().unwrap())
    }

    pub(crate) async fn node_update(&self, reference: &str, version: u64, spec: NodeSpec) -> Result<()> {
        self.as_owner(Intent::UpdateNode { reference: reference.into(), version, spec }).await.map(drop)
    }

    pub(crate) async fn node_remove(&self, reference: &str, force: bool) -> Result<()> {
        self.as_owner(Intent::RemoveNode { reference: reference.into(), force }).await.map(drop)
    }

    pub(crate) async fn swarm_update(
        &self,
        version: u64,
        spec: ClusterSpec,
        rotate: RotateTokens,
        root: RootRequest,
    ) -> Result<()> {
        let root = SigningRoot { cert_pem: root.cert_pem, key_pem: root.key_pem };
        self.as_owner(Intent::UpdateSwarm { version, spec: Box::new(spec), rotate, root }).await.map(drop)
    }

    pub(crate) async fn join_token_create(
        &self,
        role: Role,
        life: Option<Duration>,
        uses: Option<u32>,
    ) -> Result<(LimitedToken, String)> {
        let reply = self.as_owner(Intent::CreateJoinToken { role, life, uses }).await?;
        let token = self.join_tokens()?.into_iter().find(|token| token.id.as_str() == reply.id).unwrap();
        Ok((token, reply.join_token))
    }

    pub(crate) async fn join_token_remove(&self, reference: &str) -> Result<()> {
        self.as_owner(Intent::RemoveJoinToken { reference: reference.into() }).await.map(drop)
    }
}
