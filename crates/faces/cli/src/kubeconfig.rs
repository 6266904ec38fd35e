//! `skep kubeconfig`: makes the configuration with which `kubectl` reaches the swarm's Kubernetes API.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use hyper::http::uri::Authority;
use serde_json::Value;
use skep_api::account::{CreatedToken, NewToken, Token};
use skep_api::settings::KubernetesApi;
use skep_model::admin::access::Role;

use crate::accounts::{ROLE_HELP, TOKENS, roles};
use crate::api::{Api, decode};
use crate::context::Daemon;
use crate::{complete, time};

pub(crate) const EXAMPLES: &str = "Examples:
  skep settings set kubernetes.enabled=true
  (umask 077; skep kubeconfig >skep.yaml); export KUBECONFIG=$PWD/skep.yaml
  skep kubeconfig --name ci --role operator:shop --ttl 90d --server swarm.example.com";

#[derive(Args)]
pub struct Kubeconfig {
    #[command(flatten)]
    daemon: Daemon,
    /// Name of the token, and of the user in role bindings [default: kubectl-NUMBER]
    #[arg(long)]
    name: Option<String>,
    #[arg(long, help = ROLE_HELP, add = roles(), default_value = "admin")]
    role: Role,
    /// Time until the token expires, such as 30m, 1h or 90d [default: never]
    #[arg(long, value_parser = time::seconds)]
    ttl: Option<u64>,
    /// Name or address at which the client reaches a manager [default: this manager's address]
    #[arg(long, value_name = "HOST[:PORT]")]
    server: Option<String>,
    /// Namespace of commands that name none [default: an operator's first stack, or default]
    #[arg(short, long, add = complete::stacks())]
    namespace: Option<String>,
}

impl Kubeconfig {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let api = Api::of(&self.daemon)?;
        let served: KubernetesApi = api.get("/skep/kubernetes").await?;
        let url = url(self.server.as_deref().unwrap_or(&served.address), served.port)?;
        let name = match self.name {
            Some(name) => name,
            None => free_name(&api.get::<Vec<Token>>(TOKENS).await?),
        };
        let own_stack = match &self.role {
            Role::Operator(stacks) => stacks.iter().next().cloned(),
            Role::ReadOnly | Role::Admin => None,
        };
        let namespace = self.namespace.or(own_stack).unwrap_or_else(|| "default".to_owned());
        let new = NewToken { name: name.clone(), role: self.role, ttl_seconds: self.ttl.unwrap_or(0), account: None };
        let CreatedToken { token } = decode(&api.post(TOKENS, &new).await?)?;
        eprintln!("Created the token {name} with the role {}. `skep token rm {name}` revokes it.", new.role);
        let authority = STANDARD.encode(served.authority);
        // A JSON string is a quoted YAML string.
        let [url, user, token, namespace] = [url, format!("skep-{name}"), token, namespace].map(Value::from);
        // Every manager's certificate has the name `kubernetes`, so any address may lead to it.
        println!(
            "apiVersion: v1
kind: Config
current-context: skep
contexts:
- name: skep
  context:
    cluster: skep
    user: {user}
    namespace: {namespace}
clusters:
- name: skep
  cluster:
    server: {url}
    tls-server-name: kubernetes
    certificate-authority-data: {authority}
users:
- name: {user}
  user:
    token: {token}"
        );
        Ok(())
    }
}

fn free_name(tokens: &[Token]) -> String {
    let numbers = tokens.iter().filter_map(|token| token.name.strip_prefix("kubectl-")?.parse::<u32>().ok());
    format!("kubectl-{}", numbers.max().map_or(1, |highest| u64::from(highest) + 1))
}

fn url(server: &str, default_port: u16) -> anyhow::Result<String> {
    let host = server.strip_prefix("https://").unwrap_or(server).trim_end_matches('/');
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(format!("https://{}", SocketAddr::new(address, default_port)));
    }
    let problem = || format!("invalid server {server:?}: use HOST or HOST:PORT");
    let authority: Authority = host.parse().ok().with_context(problem)?;
    ensure!(authority.port().is_some() || authority.host() == host, problem());
    Ok(format!("https://{}:{}", authority.host(), authority.port_u16().unwrap_or(default_port)))
}
