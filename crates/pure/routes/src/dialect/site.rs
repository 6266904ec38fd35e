//! `Site`, one routing rule that is served by HTTP, HTTPS or both.
//!
//! Routes in other formats than Traefik v3's, such as nginx-proxy's variables, are first parsed into sites. Each site
//! is then written out as Traefik v3 labels.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::options::Options;

#[derive(Clone, Default)]
pub(super) struct Site {
    pub(super) conditions: Vec<String>,
    pub(super) priority: Option<String>,
    pub(super) serves_http: bool,
    pub(super) serves_https: bool,
    /// True if HTTP requests are redirected to HTTPS.
    pub(super) redirects: bool,
    pub(super) resolver: Option<String>,
    /// Sites with the same pool share their tasks, also between swarm services.
    pub(super) pool: Option<String>,
    /// Options below `loadbalancer`.
    pub(super) balancer: Vec<(&'static str, String)>,
    /// Options such as `stripprefix.prefixes`, in the order in which their middlewares apply.
    pub(super) middlewares: Vec<(String, String)>,
    /// Names of middlewares that are defined elsewhere.
    pub(super) shared_middlewares: Vec<String>,
}

pub(super) fn any_of<'a>(function: &str, values: impl IntoIterator<Item = &'a str>) -> String {
    format!("{function}(`{}`)", values.into_iter().map(str::trim).collect::<Vec<_>>().join("`, `"))
}

impl Site {
    pub(super) fn new(port: Option<u16>) -> Self {
        let balancer = vec![("server.port", port.unwrap_or(80).to_string())];
        Self { serves_http: true, serves_https: true, balancer, ..Self::default() }
    }

    pub(super) fn add(&mut self, option: &str, value: &str) {
        self.middlewares.push((option.to_owned(), value.to_owned()));
    }

    pub(super) fn write(self, name: &str, labels: &mut Options) {
        let service = self.pool.map_or(name.to_owned(), |pool| {
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&pool);
            format!("{}~{hash:x}", pool.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-"))
        });
        for (key, value) in self.balancer {
            labels.set(&format!("http.services.{service}.loadbalancer.{key}"), value);
        }
        let mut chain = self.shared_middlewares;
        for (key, value) in self.middlewares {
            let middleware = format!("{name}-{}", key.split('.').next().unwrap_or_default());
            labels.set(&format!("http.middlewares.{middleware}.{key}"), value);
            chain.push(middleware);
        }
        chain.dedup();
        let chain = chain.join(",");
        let mut router = |router: &str, own: &[(&str, &str)]| {
            let rule = self.conditions.join(" && ");
            let priority = self.priority.as_deref().unwrap_or_default();
            let common = [("rule", &*rule), ("service", &service), ("priority", priority)];
            for (key, value) in common.iter().chain(own) {
                labels.set(&format!("http.routers.{router}.{key}"), value);
            }
        };
        if self.serves_https {
            let resolver = self.resolver.unwrap_or_default();
            router(
                &format!("{name}-tls"),
                &[("entrypoints", "https"), ("middlewares", &chain), ("tls.certresolver", &resolver)],
            );
        }
        if self.serves_http {
            router(name, &[("entrypoints", "http"), ("middlewares", if self.redirects { name } else { &chain })]);
        }
        if self.redirects {
            labels.set(&format!("http.middlewares.{name}.redirectscheme.scheme"), "https");
            labels.set(&format!("http.middlewares.{name}.redirectscheme.permanent"), true);
        }
    }
}
