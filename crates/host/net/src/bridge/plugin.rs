//! Single-host networks that a network plugin provides (libnetwork's remote drivers).
//!
//! skep assigns the addresses. The plugin creates an interface for each container, which skep moves into the container
//! and configures.
//!
//! All functions block, and run on a thread of the tokio runtime.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use serde_json::{Value, json};
use skep_client::plugin::{Interface, Plugin, PluginError};
use skep_model::worker::sandbox::{EndpointInfo, EndpointRequest, LocalNetwork};

use super::driver::{self, Port};
use super::is_plugin;
use crate::error::{Context, NetError, Result};
use crate::link::{Namespace, Route};

fn call(driver: &str, method: &str, arguments: &Value) -> Result<Value> {
    let answer = async { Plugin::find(driver, Interface::NetworkDriver).await?.call(method, arguments).await };
    tokio::runtime::Handle::current().block_on(answer).map_err(|error| match error {
        PluginError::NotFound(name) => NetError::NoSuchDriver(name),
        other => NetError::Driver(other.to_string()),
    })
}

pub(crate) fn create_network(network: &LocalNetwork) -> Result<()> {
    let spec = &network.spec;
    if call(&spec.driver, "GetCapabilities", &json!({}))?["Scope"] != "local" {
        return Err(NetError::NotImplemented(format!(
            "network plugin {} has global scope, which is not supported",
            spec.driver
        )));
    }
    let pool =
        |gateway: ipnet::IpNet| json!({ "AddressSpace": "LocalDefault", "Pool": gateway.trunc(), "Gateway": gateway });
    let gateway = network
        .gateway
        .zip(network.subnet)
        .map(|(gateway, subnet)| ipnet::Ipv4Net::new_assert(gateway, subnet.prefix_len()));
    let arguments = json!({
        "NetworkID": network.id,
        "Options": {
            "com.docker.network.enable_ipv6": spec.ipv6,
            "com.docker.network.internal": spec.internal,
            "com.docker.network.generic": spec.options,
        },
        "IPv4Data": gateway.map(|gateway| pool(gateway.into())).as_slice(),
        "IPv6Data": network.gateway6.map(|gateway| pool(gateway.into())).as_slice(),
    });
    call(&spec.driver, "CreateNetwork", &arguments).map(drop)
}

/// A failure is only logged, so that the network of a plugin that is gone can be removed.
pub(crate) fn delete_network(network: &LocalNetwork) {
    release(&network.spec.driver, "DeleteNetwork", &json!({ "NetworkID": network.id }));
}

fn release(driver: &str, method: &str, arguments: &Value) {
    if is_plugin(driver)
        && let Err(error) = call(driver, method, arguments)
    {
        tracing::warn!(%error, driver, method, "a network plugin could not release its resources");
    }
}

fn ids(endpoint: &EndpointInfo) -> Value {
    json!({ "NetworkID": endpoint.network_id, "EndpointID": endpoint.endpoint_id })
}

/// Connects the container whose namespace is at `sandbox`, and sets the gateways that the plugin names.
pub(crate) fn connect(
    host: &Namespace,
    sandbox: &Path,
    port: &Port<'_>,
    request: &EndpointRequest,
    endpoint: &mut EndpointInfo,
) -> Result<()> {
    let mut arguments = ids(endpoint);
    arguments["Options"] = json!(request.driver_options);
    arguments["Interface"] = json!({
        "Address": port.address.map(|address| address.to_string()).unwrap_or_default(),
        "AddressIPv6": port.address6.map(|address| address.to_string()).unwrap_or_default(),
        "MacAddress": port.mac.map(|byte| format!("{byte:02x}")).join(":"),
    });
    call(&endpoint.driver, "CreateEndpoint", &arguments)?;
    arguments["SandboxKey"] = json!(sandbox);
    let joined = call(&endpoint.driver, "Join", &arguments)?;
    (endpoint.gateway, endpoint.gateway6) = (parsed(&joined["Gateway"]), parsed(&joined["GatewayIPv6"]));
    let source = joined["InterfaceName"]["SrcName"].as_str().unwrap_or_default();
    let configure = || {
        let inside = Namespace::open(sandbox)?;
        let index = host.links().index(source)?;
        host.links().move_and_rename(index, inside.fd().as_fd(), port.name)?;
        let index = inside.links().index(port.name)?;
        inside.links().set_mac(index, port.mac)?;
        driver::configure(&inside, port)?;
        joined["StaticRoutes"].as_array().into_iter().flatten().try_for_each(|route| {
            let destination = parsed(&route["Destination"])
                .ok_or_else(|| io::Error::other(format!("{route} is not an IPv4 route")))?;
            inside.links().add_route(&Route {
                destination,
                gateway: parsed(&route["NextHop"]),
                link: Some(index),
                table: None,
            })
        })
    };
    configure().context(|| format!("configure interface {source:?} of network plugin {}", endpoint.driver))
}

/// Does nothing for the endpoint of a built-in driver.
pub(crate) fn disconnect(endpoint: &EndpointInfo) {
    for method in ["Leave", "DeleteEndpoint"] {
        release(&endpoint.driver, method, &ids(endpoint));
    }
}

fn parsed<T: std::str::FromStr>(value: &Value) -> Option<T> {
    value.as_str()?.parse().ok()
}
