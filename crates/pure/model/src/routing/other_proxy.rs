//! Recognizes containers that run another reverse proxy which reads its routes from labels or environment variables,
//! such as Traefik.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherProxy {
    Traefik,
    NginxProxy,
    DockercloudHaproxy,
}

impl OtherProxy {
    /// Returns the proxy that a container with this image runs. `words` are its entrypoint and its arguments.
    pub fn of<'a>(image: &str, words: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let name = image.rsplit('/').next().and_then(|name| name.split([':', '@']).next());
        let mut words = words.into_iter().peekable();
        let program = words.peek().and_then(|path| path.rsplit('/').next());
        if name == Some("traefik") || program == Some("traefik") || words.any(|word| word.starts_with("--providers.")) {
            Some(Self::Traefik)
        } else if name == Some("nginx-proxy") {
            Some(Self::NginxProxy)
        } else {
            image.contains("dockercloud/haproxy").then_some(Self::DockercloudHaproxy)
        }
    }
}

/// Whether Traefik, caddy-docker-proxy or Docker Flow Proxy reads the label. Even `traefik.enable` alone gives a
/// service a route.
pub fn is_label_of_a_proxy(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let first_word = key.split(['.', '_']).next();
    key.starts_with("traefik.") || key.starts_with("com.df.") || first_word == Some("caddy")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_is_known_by_its_image_its_program_or_its_flags() {
        let cases = [
            ("traefik:v3@sha256:1", "", Some(OtherProxy::Traefik)),
            ("example.test/edge", "/usr/bin/traefik --configFile=/etc/edge.yml", Some(OtherProxy::Traefik)),
            ("example.test/edge", "/start --providers.swarm", Some(OtherProxy::Traefik)),
            ("nginxproxy/nginx-proxy", "", Some(OtherProxy::NginxProxy)),
            ("dockercloud/haproxy:1.6", "", Some(OtherProxy::DockercloudHaproxy)),
            ("traefik/whoami", "", None),
            ("busybox", "ls /etc/traefik", None),
        ];
        for (image, command, expected) in cases {
            assert_eq!(OtherProxy::of(image, command.split(' ')), expected, "{image} {command}");
        }
    }
}
