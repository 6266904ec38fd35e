//! Bodies of the requests that create and update a container.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use skep_model::containers::container::{ContainerConfig, ContainerRestartPolicy, HostConfig, MountPoint, PortBinding};

use crate::dns::name_servers;
use crate::network::EndpointsConfig;
use crate::{ApiVersion, ConvertError, go_json};

/// Members of Docker's `HostConfig` that ours lacks, because the engine does not support them.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct UnservedHostConfig {
    cpu_realtime_period: i64,
    cpu_realtime_runtime: i64,
    cpu_count: i64,
    cpu_percent: i64,
    #[serde(rename = "IOMaximumIOps")]
    io_maximum_iops: u64,
    #[serde(rename = "IOMaximumBandwidth")]
    io_maximum_bandwidth: u64,
}

impl UnservedHostConfig {
    /// Returns warnings about the members that Docker ignores on Linux, and refuses the others.
    fn check(&self) -> Result<Vec<String>, ConvertError> {
        if self.io_maximum_iops != 0 || self.io_maximum_bandwidth != 0 {
            return ConvertError::invalid(
                "Invalid QoS settings: linux does not support Maximum IO Bandwidth or Maximum IO IOps",
            );
        }
        if self.cpu_realtime_period != 0 {
            return ConvertError::unserved("HostConfig.CpuRealtimePeriod (--cpu-rt-period)");
        }
        if self.cpu_realtime_runtime != 0 {
            return ConvertError::unserved("HostConfig.CpuRealtimeRuntime (--cpu-rt-runtime)");
        }
        let of_windows = [("CpuCount", self.cpu_count), ("CpuPercent", self.cpu_percent)];
        let asked = of_windows.into_iter().filter(|(_, value)| *value != 0);
        Ok(asked.map(|(name, _)| format!("{name} has no effect on Linux: limit processors with --cpus")).collect())
    }
}

/// Body of `POST /containers/create`: a `ContainerConfig` with two more members.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CreateBody {
    pub config: ContainerConfig,
    pub host_config: HostConfig,
    pub endpoints: EndpointsConfig,
    pub warnings: Vec<String>,
}

impl CreateBody {
    pub fn decode(body: &[u8]) -> Result<Self, ConvertError> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Rest {
            host_config: HostConfig,
            networking_config: Networking,
        }
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Networking {
            endpoints_config: EndpointsConfig,
        }
        if body.iter().all(u8::is_ascii_whitespace) {
            return ConvertError::invalid("invalid JSON: got EOF while reading request body");
        }
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Unserved {
            host_config: UnservedHostConfig,
        }
        let config = go_json::decode(body)?;
        let Rest { mut host_config, networking_config } = go_json::decode(body)?;
        let warnings = go_json::decode::<Unserved>(body)?.host_config.check()?;
        host_config.dns = name_servers(host_config.dns)?;
        Ok(Self { config, host_config, endpoints: networking_config.endpoints_config, warnings })
    }

    /// Brings the ports into the form that the engine reads, and adds the warnings of this API version.
    pub fn completed(mut self, version: ApiVersion) -> Result<Self, ConvertError> {
        let host = &mut self.host_config;
        let exposed = std::mem::take(&mut self.config.exposed_ports);
        self.config.exposed_ports =
            exposed.into_iter().map(|(port, empty)| (port.to_ascii_lowercase(), empty)).collect();
        let mut published = BTreeMap::<_, Option<Vec<_>>>::new();
        let mut without_bindings = Vec::new();
        for (port, bindings) in std::mem::take(&mut host.port_bindings) {
            let mut bindings = bindings.unwrap_or_default();
            if let Some(binding) = bindings.iter().find(|binding| !has_valid_address(binding)) {
                return ConvertError::invalid(format!("invalid IP address: {}", binding.host_ip));
            }
            // An empty list asks for any free port of the host.
            if bindings.is_empty() {
                bindings.push(PortBinding::default());
                without_bindings.push(port.clone());
            }
            published.entry(port.to_ascii_lowercase()).or_default().get_or_insert_default().extend(bindings);
        }
        host.port_bindings = published;
        if version >= ApiVersion::new(1, 52) && !without_bindings.is_empty() {
            self.warnings.push(format!(
                "an empty list of bindings publishes a port on any free one, and Docker will drop such a list: {}",
                without_bindings.join(", ")
            ));
        }
        if version >= ApiVersion::new(1, 48) && !host.volume_driver.is_empty() && host.mounts.iter().any(lacks_driver) {
            let text = "--volume-driver has no effect on a volume of --mount: give it the option volume-driver";
            self.warnings.push(text.to_owned());
        }
        Ok(self)
    }
}

fn has_valid_address(binding: &PortBinding) -> bool {
    binding.host_ip.is_empty() || binding.host_ip.parse::<IpAddr>().is_ok()
}

fn lacks_driver(mount: &MountPoint) -> bool {
    let driver = mount.volume_options.as_ref().and_then(|options| options.driver_config.as_ref());
    mount.kind == "volume" && driver.is_none_or(|driver| driver.name.is_empty())
}

/// Body of `POST /containers/{id}/update`: resources and a restart policy in one object. Decoded twice, like the body
/// of create.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UpdateBody {
    pub resources: HostConfig,
    pub restart_policy: Option<ContainerRestartPolicy>,
    pub warnings: Vec<String>,
}

impl UpdateBody {
    pub fn decode(body: &[u8]) -> Result<Self, ConvertError> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Rest {
            restart_policy: Option<ContainerRestartPolicy>,
        }
        let warnings = go_json::decode::<UnservedHostConfig>(body)?.check()?;
        let Rest { restart_policy } = go_json::decode(body)?;
        Ok(Self { resources: go_json::decode(body)?, restart_policy, warnings })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use skep_model::containers::container::StringOrList;

    use super::*;

    #[test]
    fn the_request_of_docker_run_is_decoded() {
        let body = br#"{"Hostname":"","Domainname":"","User":"","AttachStdin":false,"AttachStdout":true,"AttachStderr":true,"Tty":false,
            "OpenStdin":false,"StdinOnce":false,"Env":null,"Cmd":["echo","hi"],"Image":"busybox","Volumes":{},"WorkingDir":"","Entrypoint":null,
            "Labels":{"A":"b"},"HostConfig":{"Binds":["/tmp:/x:ro"],"ContainerIDFile":"","LogConfig":{"Type":"","Config":{}},
            "NetworkMode":"default","PortBindings":{"80/tcp":[{"HostIp":"","HostPort":"8080"}]},"RestartPolicy":{"Name":"no","MaximumRetryCount":0},
            "AutoRemove":true,"ConsoleSize":[24,80],"CapAdd":null,"Dns":null,"Memory":0,"MemorySwappiness":-1,"OomKillDisable":null,
            "PidsLimit":0,"Ulimits":[],"MaskedPaths":null,"ReadonlyPaths":null},
            "NetworkingConfig":{"EndpointsConfig":{"default":{"IPAMConfig":{},"Links":null,"Aliases":["w"],"MacAddress":""}}}}"#;
        let got = CreateBody::decode(body).unwrap();
        assert_eq!(got.config.cmd, Some(StringOrList(vec!["echo".into(), "hi".into()])));
        assert_eq!(got.config.entrypoint, None);
        assert!(got.host_config.auto_remove);
        assert_eq!(got.host_config.console_size, [24, 80]);
        let endpoint = got.endpoints["default"].clone().unwrap();
        assert_eq!(endpoint.into_request("bridge".into()).unwrap().aliases, ["w"]);
    }

    #[test]
    fn unsupported_options_are_refused_not_dropped() {
        let realtime = br#"{"Image":"a","HostConfig":{"CpuRealtimeRuntime":1}}"#;
        assert!(matches!(CreateBody::decode(realtime), Err(ConvertError::Unserved(_))));
        let cli = br#"{"Image":"a","HostConfig":{"DeviceRequests":null,"BlkioDeviceReadBps":[],"CpuCount":0,"IOMaximumIOps":0}}"#;
        CreateBody::decode(cli).unwrap();
        assert!(UpdateBody::decode(br#"{"CpuRealtimePeriod":1000}"#).is_err());
    }

    #[test]
    fn a_command_may_be_one_string() {
        let got =
            CreateBody::decode(br#"{"image":"busybox","cmd":"date","hostconfig":{"binds":null,"privileged":true}}"#)
                .unwrap();
        assert_eq!(got.config.cmd, Some(StringOrList(vec!["date".into()])));
        assert_eq!(got.config.image, "busybox");
        assert!(got.host_config.privileged);
    }

    fn completed(minor: u16, host_config: Value) -> Result<CreateBody, ConvertError> {
        let body = json!({ "Image": "a", "HostConfig": host_config }).to_string();
        CreateBody::decode(body.as_bytes())?.completed(ApiVersion::new(1, minor))
    }

    #[test]
    fn settings_that_docker_ignores_get_a_warning() {
        let count = |minor, host_config| completed(minor, host_config).unwrap().warnings.len();
        assert_eq!(count(41, json!({ "CpuCount": 2, "CpuPercent": 50 })), 2);
        assert_eq!(UpdateBody::decode(br#"{"CpuCount":2}"#).unwrap().warnings.len(), 1);
        let driven = json!({ "VolumeDriver": "nfs", "Mounts": [{ "Type": "volume", "Target": "/a" }] });
        assert_eq!([47, 48].map(|minor| count(minor, driven.clone())), [0, 1]);
    }

    #[test]
    fn a_port_without_bindings_is_published_and_its_protocol_has_any_case() {
        let ports = json!({ "PortBindings": { "53/UDP": [], "53/udp": [{ "HostPort": "5353" }], "80/tcp": null } });
        let [old, new] = [51, 52].map(|minor| completed(minor, ports.clone()).unwrap());
        let any = json!({ "HostIp": "", "HostPort": "" });
        let expected = json!({ "53/udp": [any, { "HostIp": "", "HostPort": "5353" }], "80/tcp": [any] });
        assert_eq!(json!(old.host_config.port_bindings), expected);
        assert!(old.warnings.is_empty() && new.warnings[0].ends_with("53/UDP, 80/tcp"));
    }

    #[test]
    fn a_name_server_or_a_hosts_address_that_is_none_is_refused() {
        assert!(completed(55, json!({ "Dns": ["127.0.0.1:53"] })).is_err());
        assert!(completed(55, json!({ "PortBindings": { "80/tcp": [{ "HostIp": "localhost" }] } })).is_err());
    }
}
