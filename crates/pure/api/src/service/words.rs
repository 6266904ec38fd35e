//! Parses the keyword fields of a service's spec, such as a port's protocol. Docker treats an unknown keyword as the
//! default. skep does the same, and adds a warning.

use skep_model::services::service::{Protocol, PublishMode};
use skep_model::services::task::AppArmor;

use super::ServiceSpec;

pub(super) fn protocol(word: &str) -> Option<Protocol> {
    match word.to_ascii_lowercase().as_str() {
        "" | "tcp" => Some(Protocol::Tcp),
        "udp" => Some(Protocol::Udp),
        "sctp" => Some(Protocol::Sctp),
        _ => None,
    }
}

pub(super) fn publish_mode(word: &str) -> Option<PublishMode> {
    match word.to_ascii_lowercase().as_str() {
        "" | "ingress" => Some(PublishMode::Ingress),
        "host" => Some(PublishMode::Host),
        _ => None,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Isolation {
    Default,
    OfWindows,
}

pub(super) fn isolation(word: &str) -> Option<Isolation> {
    match word.to_ascii_lowercase().as_str() {
        "" | "default" => Some(Isolation::Default),
        "process" | "hyperv" => Some(Isolation::OfWindows),
        _ => None,
    }
}

#[derive(Clone, Copy)]
pub(super) enum SeccompMode {
    Default,
    Unconfined,
    Custom,
}

/// Case matters here and for AppArmor: in Docker, `Unconfined` lifts no protection.
pub(super) fn seccomp(word: &str) -> Option<SeccompMode> {
    match word {
        "" | "default" => Some(SeccompMode::Default),
        "unconfined" => Some(SeccompMode::Unconfined),
        "custom" => Some(SeccompMode::Custom),
        _ => None,
    }
}

pub(super) fn apparmor(word: &str) -> Option<AppArmor> {
    match word {
        "" | "default" => Some(AppArmor::Default),
        "disabled" => Some(AppArmor::Disabled),
        _ => None,
    }
}

impl ServiceSpec {
    /// Returns a warning for each unknown word.
    pub fn unknown_words(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut check = |what: &str, word: &str, is_known: bool, default: &str| {
            if !is_known {
                warnings.push(format!("the {what} {word:?} is unknown, so it is {default}"));
            }
        };
        for port in self.endpoint_spec.iter().flat_map(|endpoint| &endpoint.ports) {
            check("protocol", &port.protocol, protocol(&port.protocol).is_some(), "tcp");
            check("publish mode", &port.publish_mode, publish_mode(&port.publish_mode).is_some(), "ingress");
        }
        if let Some(container) = &self.task_template.container_spec {
            check("isolation", &container.isolation, isolation(&container.isolation).is_some(), "default");
            let privileges = container.privileges.as_ref();
            if let Some(options) = privileges.and_then(|privileges| privileges.seccomp.as_ref()) {
                check("seccomp mode", &options.mode, seccomp(&options.mode).is_some(), "default");
            }
            if let Some(options) = privileges.and_then(|privileges| privileges.app_armor.as_ref()) {
                check("AppArmor mode", &options.mode, apparmor(&options.mode).is_some(), "default");
            }
        }
        warnings
    }
}
