//! Finds a running Traefik on any node of the swarm, and reads the settings and files of Traefik's container through
//! skep's API.

use std::io::Read;

use anyhow::{Context, bail, ensure};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::StatusCode;
use serde_json::Value;
use skep_model::Labels;
use skep_model::routing::other_proxy::OtherProxy;
use skep_traefik::{Found, Installation, Port};

use crate::api::{Api, escaped, query, refusal};

/// Limit of one file or folder of Traefik's configuration.
const MAX_BYTES: usize = 64 << 20;
/// Limit of symbolic links that are followed for one path.
const MAX_LINKS: usize = 64;

pub(super) struct Running {
    pub(super) installation: Installation,
    /// Beginning of the API's paths for its node.
    pub(super) node: String,
    /// The container's id.
    container: String,
    pub(super) is_service: bool,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn words(value: &Value) -> impl Iterator<Item = String> {
    list(value).map(|word| text(word).to_owned())
}

fn labels(value: &Value) -> Labels {
    value.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), text(value).to_owned())).collect()
}

fn port(value: &Value) -> Option<u16> {
    value.as_u64()?.try_into().ok()
}

fn service_name(service: &Value) -> &str {
    text(&service["Spec"]["Name"])
}

fn container_name(container: &Value) -> &str {
    text(&container["Names"][0]).trim_start_matches('/')
}

fn is_traefik(image: &str, command: &[String]) -> bool {
    OtherProxy::of(image, command.iter().map(String::as_str)) == Some(OtherProxy::Traefik)
}

/// Returns the names of the services, and of this host's plain containers, that are a Traefik.
pub(super) async fn candidates(api: &Api) -> anyhow::Result<Vec<String>> {
    let services: Vec<Value> = api.get("/services").await?;
    let containers: Vec<Value> = api.get("/containers/json").await?;
    let services = services.iter().filter(|service| {
        let spec = &service["Spec"]["TaskTemplate"]["ContainerSpec"];
        is_traefik(text(&spec["Image"]), &Vec::from_iter(words(&spec["Command"]).chain(words(&spec["Args"]))))
    });
    let containers = containers.iter().filter(|container| {
        let command = Vec::from_iter(text(&container["Command"]).split(' ').map(str::to_owned));
        container["Labels"]["com.docker.swarm.task.id"].is_null() && is_traefik(text(&container["Image"]), &command)
    });
    Ok(services.map(service_name).chain(containers.map(container_name)).map(str::to_owned).collect())
}

/// `node` is that of a plain container; by default the daemon's own.
pub(super) async fn find(api: &Api, name: Option<&str>, node: Option<&str>) -> anyhow::Result<Running> {
    let name = match name {
        Some(name) => name.to_owned(),
        None => match &candidates(api).await?[..] {
            [only] => only.clone(),
            [] => bail!("no service or container looks like Traefik; name it: skep proxy take-over NAME"),
            several => bail!("there are several of Traefik ({}); name one", several.join(", ")),
        },
    };
    let services: Vec<Value> = api.get("/services").await?;
    let service = services.iter().find(|service| node.is_none() && service_name(service) == name);
    let (node, container) = match service {
        Some(service) => running_task(api, service).await?,
        None => (node.map(str::to_owned), name.clone()),
    };
    let node = node.map_or_else(String::new, |node| format!("/skep/nodes/{}", escaped(&node)));
    let inspected: Value = api
        .get(&format!("{node}/containers/{}/json", escaped(&container)))
        .await
        .with_context(|| format!("cannot find the service or container {name}"))?;
    ensure!(inspected["State"]["Running"] == true, "{name} does not run; start it, so that its files can be read");
    let config = &inspected["Config"];
    let variables =
        words(&config["Env"]).filter_map(|pair| pair.split_once('=').map(|(key, value)| (key.into(), value.into())));
    let others = services.iter().filter(|other| service_name(other) != name);
    let neighbours: Vec<Value> = api.get(&format!("{node}/containers/json")).await?;
    let neighbours =
        neighbours.iter().filter(|other| other["Id"] != inspected["Id"]).map(|other| labels(&other["Labels"]));
    let installation = Installation {
        name: service.map_or(text(&inspected["Name"]).trim_start_matches('/'), service_name).to_owned(),
        command: words(&config["Entrypoint"]).chain(words(&config["Cmd"])).collect(),
        variables: variables.collect(),
        working_directory: text(&config["WorkingDir"]).to_owned(),
        labels: labels(service.map_or(&config["Labels"], |service| &service["Spec"]["Labels"])),
        ports: service.map_or_else(|| container_ports(&inspected), service_ports),
        routed: others.map(|other| labels(&other["Spec"]["Labels"])).chain(neighbours).collect(),
        files: Default::default(),
    };
    Ok(Running { installation, node, container: text(&inspected["Id"]).to_owned(), is_service: service.is_some() })
}

/// Returns the node and the container of a running task.
async fn running_task(api: &Api, service: &Value) -> anyhow::Result<(Option<String>, String)> {
    let filters = serde_json::json!({ "service": [service["ID"]], "desired-state": ["running"] }).to_string();
    let tasks: Vec<Value> = api.get(&format!("/tasks{}", query(&[("filters", &filters)]))).await?;
    let task = tasks.iter().find(|task| task["Status"]["State"] == "running").with_context(|| {
        format!("{} has no running task; start one, so that its files can be read", service_name(service))
    })?;
    Ok((Some(text(&task["NodeID"]).to_owned()), text(&task["Status"]["ContainerStatus"]["ContainerID"]).to_owned()))
}

fn service_ports(service: &Value) -> Vec<Port> {
    let published = |config: &Value| {
        let is_same =
            |bound: &&Value| ["PublishedPort", "Protocol"].iter().all(|member| bound[*member] == config[*member]);
        let bound = list(&service["Skep"]["Ports"]).find(is_same).map_or("", |bound| text(&bound["HostIP"]));
        Some(Port {
            target: port(&config["TargetPort"])?,
            published: port(&config["PublishedPort"]).filter(|port| *port != 0)?,
            is_tcp: config["Protocol"] == "tcp",
            address: bound.parse().ok().filter(|ip: &std::net::IpAddr| !ip.is_unspecified()),
        })
    };
    list(&service["Endpoint"]["Ports"]).filter_map(published).collect()
}

fn container_ports(inspected: &Value) -> Vec<Port> {
    let published = |(inside, bindings): (&String, &Value)| {
        let (target, protocol) = inside.split_once('/')?;
        Some(Port {
            target: target.parse().ok()?,
            published: text(&bindings[0]["HostPort"]).parse().ok()?,
            is_tcp: protocol == "tcp",
            address: text(&bindings[0]["HostIp"]).parse().ok().filter(|ip: &std::net::IpAddr| !ip.is_unspecified()),
        })
    };
    inspected["NetworkSettings"]["Ports"].as_object().into_iter().flatten().filter_map(published).collect()
}

impl Running {
    /// Reads the file at a path of the container, or all files below it.
    pub(super) async fn read(&self, api: &Api, path: &str) -> anyhow::Result<Found> {
        let mut found = Found::new();
        // Each has the name under which it was met, and the path that a link has led to.
        let mut open = vec![(path.to_owned(), path.to_owned())];
        for _ in 0..MAX_LINKS {
            let Some((name, real)) = open.pop() else { return Ok(found) };
            let Some(archive) = self.archive(api, &real).await? else { continue };
            for entry in tar::Archive::new(&archive[..]).entries()? {
                let mut entry = entry?;
                let inner = entry.path()?.to_string_lossy().into_owned();
                let rest = inner.find('/').map_or("", |start| &inner[start..]);
                let kind = entry.header().entry_type();
                if kind.is_file() {
                    let mut content = Vec::new();
                    entry.read_to_end(&mut content)?;
                    found.insert(format!("{name}{rest}"), content);
                } else if let Some(target) = entry.link_name()?.filter(|_| kind.is_symlink()) {
                    let target = target.to_string_lossy();
                    let link = format!("{real}{rest}");
                    let folder = link.rsplit_once('/').map_or("", |(folder, _)| folder);
                    let target =
                        if target.starts_with('/') { target.into_owned() } else { format!("{folder}/{target}") };
                    open.push((format!("{name}{rest}"), target));
                }
            }
        }
        bail!("{path} has more than {MAX_LINKS} symbolic links")
    }

    /// Returns `None` if the path does not exist.
    async fn archive(&self, api: &Api, path: &str) -> anyhow::Result<Option<bytes::Bytes>> {
        let url = format!("{}/containers/{}/archive{}", self.node, self.container, query(&[("path", path)]));
        let request = api.head("GET", &url).body(Empty::new().map_err(|never| match never {}).boxed_unsync())?;
        let response = match api.send(request).await {
            Err(error) if refusal(&error) == Some(StatusCode::NOT_FOUND) => return Ok(None),
            sent => sent?,
        };
        match Limited::new(response, MAX_BYTES).collect().await {
            Ok(body) => Ok(Some(body.to_bytes())),
            Err(error) => bail!("{error}; the limit is {} MiB", MAX_BYTES >> 20),
        }
    }
}
