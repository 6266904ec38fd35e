//! A client for Docker's plugin protocol. A plugin is a process that serves JSON over HTTP. The client finds a plugin
//! by its socket, or by a spec file that has the plugin's address.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use serde_json::{Value, json};

use crate::{AnyError, Client, boxed};

/// Directories with `NAME.sock`, `NAME.spec` or `NAME.json`, directly or in a directory `NAME`. The first one wins.
const DIRECTORIES: [&str; 3] = ["/run/docker/plugins", "/etc/docker/plugins", "/usr/lib/docker/plugins"];
const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Attaching a cloud's disk takes long. Docker waits as long.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_ANSWER_BYTES: usize = 16 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface {
    VolumeDriver,
    NetworkDriver,
}

#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("plugin {0:?} not found")]
    NotFound(String),
    #[error("plugin {name:?} does not answer: {source}")]
    NoAnswer { name: String, source: AnyError },
    /// The plugin's own error.
    #[error("{method}: {message}")]
    Refused { method: String, message: String },
}

impl PluginError {
    /// Whether the plugin is there, but has not answered in time.
    pub fn is_timeout(&self) -> bool {
        matches!(self, Self::NoAnswer { source, .. } if source.is::<tokio::time::error::Elapsed>())
    }
}

#[derive(Clone, Debug)]
pub struct Plugin {
    name: String,
    interface: Interface,
    client: Client,
}

impl Plugin {
    /// Finds a plugin and checks that it has the interface.
    #[boxed]
    pub async fn find(name: &str, interface: Interface) -> Result<Self, PluginError> {
        let missing = || PluginError::NotFound(name.to_owned());
        let plugin = Self {
            name: name.to_owned(),
            interface,
            client: Client::new(installed().remove(name).ok_or_else(missing)?),
        };
        let answer = plugin.post("Plugin.Activate".to_owned(), &json!({}), HANDSHAKE_TIMEOUT).await?;
        let has = answer["Implements"].as_array().is_some_and(|all| all.contains(&json!(format!("{interface:?}"))));
        if has { Ok(plugin) } else { Err(missing()) }
    }

    /// Returns the plugins that answer and have the interface, and an error for each that was too slow to tell.
    #[boxed]
    pub async fn all(interface: Interface) -> Vec<Result<Self, PluginError>> {
        let mut all = Vec::new();
        for name in installed().keys() {
            let found = Self::find(name, interface).await;
            if found.as_ref().err().is_none_or(PluginError::is_timeout) {
                all.push(found);
            }
        }
        all
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Calls a method of the interface, such as `Mount`.
    #[boxed]
    pub async fn call(&self, method: &str, arguments: &Value) -> Result<Value, PluginError> {
        self.post(format!("{:?}.{method}", self.interface), arguments, CALL_TIMEOUT).await
    }

    async fn post(&self, method: String, arguments: &Value, limit: Duration) -> Result<Value, PluginError> {
        let exchange = async {
            let body = Full::from(arguments.to_string()).map_err(|never| match never {}).boxed_unsync();
            let request = Request::post(format!("/{method}"))
                .header("host", "plugin.moby.localhost")
                .header("accept", MEDIA_TYPE)
                .body(body)?;
            let (head, body) = self.client.open().await?.send_request(request).await?.into_parts();
            Ok::<_, AnyError>((head.status, Limited::new(body, MAX_ANSWER_BYTES).collect().await?.to_bytes()))
        };
        let answered = tokio::time::timeout(limit, exchange).await.unwrap_or_else(|late| Err(late.into()));
        let (status, body) = answered.map_err(|source| PluginError::NoAnswer { name: self.name.clone(), source })?;
        let answer: Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = match answer["Err"].as_str().unwrap_or_default() {
            "" if status.is_success() => return Ok(answer),
            "" => format!("{status}: {}", String::from_utf8_lossy(&body).trim()),
            text => text.to_owned(),
        };
        Err(PluginError::Refused { method, message })
    }
}

/// Addresses of the installed plugins, by name. Asks none of them.
pub fn installed() -> BTreeMap<String, String> {
    let list = |directory: &Path| {
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect::<Vec<_>>()
    };
    let entries = DIRECTORIES.iter().rev().flat_map(|directory| list(Path::new(directory)));
    let files = entries.flat_map(|path| if path.is_dir() { list(&path) } else { vec![path] });
    files.filter_map(|path| Some((path.file_stem()?.to_str()?.to_owned(), address(&path)?))).collect()
}

fn address(path: &Path) -> Option<String> {
    let text = || std::fs::read_to_string(path).ok();
    let address = match path.extension()?.to_str()? {
        "sock" => format!("unix://{}", path.display()),
        "spec" => text()?,
        "json" => {
            let spec: Value = serde_json::from_str(&text()?).ok()?;
            // TLS is not supported, and must not be replaced by plain HTTP.
            spec["Addr"].as_str().filter(|_| spec["TLSConfig"].is_null())?.to_owned()
        }
        _ => return None,
    };
    Some(address.trim().replacen("http://", "tcp://", 1))
}
