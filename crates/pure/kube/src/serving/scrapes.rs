//! Builds the Prometheus `/metrics` pages of a Kubernetes API server, a kubelet and cAdvisor. The numbers come from the
//! metrics page that each skep host already has.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write};

use skep_kubeapi::discovery::GIT_VERSION;

/// No family is in both lists, so that a sum over all targets counts nothing twice.
const OF_API: [&str; 2] = ["skep_", "swarm_manager_"];
const OF_KUBELET: [&str; 4] = ["engine_", "process_", "swarm_node_", "traefik_"];
const CPU: &str = "container_cpu_usage_seconds_total";
const MEMORY: &str = "container_memory_working_set_bytes";
const START: &str = "container_start_time_seconds";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scrape {
    Kubelet,
    Cadvisor,
    Resource,
}

#[derive(Default)]
pub struct NodeFacts {
    pub(super) name: String,
    /// By the container's id.
    pub(super) containers: BTreeMap<String, ContainerName>,
}

pub(super) struct ContainerName {
    pub(super) namespace: String,
    pub(super) pod: String,
    pub(super) container: String,
}

/// The values keep their escapes.
type Labels<'a> = BTreeMap<&'a str, &'a str>;

struct Sample<'a> {
    name: &'a str,
    labels: Labels<'a>,
    value: f64,
}

impl<'a> Sample<'a> {
    /// Returns `None` for a comment, and for a line that cannot be read.
    fn parse(line: &'a str) -> Option<Self> {
        let (series, value) = line.rsplit_once(' ')?;
        let (name, mut rest) = series.split_once('{').unwrap_or((series, ""));
        let mut labels = Labels::new();
        while let Some((key, quoted)) = rest.split_once("=\"") {
            let end = closing_quote(quoted)?;
            labels.insert(key.trim_start_matches(','), &quoted[..end]);
            rest = &quoted[end + 1..];
        }
        Some(Self { name, labels, value: value.parse().ok()? })
    }

    fn container<'f>(&self, facts: &'f NodeFacts) -> Option<&'f ContainerName> {
        facts.containers.get(self.labels.get("id")?.strip_prefix("/docker/")?)
    }
}

fn closing_quote(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate();
    loop {
        match bytes.next()? {
            (index, b'"') => return Some(index),
            (_, b'\\') => _ = bytes.next(),
            _ => {}
        }
    }
}

/// The lines of each family, which must stand together.
#[derive(Default)]
struct Families(BTreeMap<String, String>);

impl Families {
    fn add<'a>(&mut self, name: &str, labels: impl Into<Labels<'a>>, value: impl Display) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let lines = self.0.entry(name.to_owned()).or_insert_with(|| format!("# TYPE {name} {kind}\n"));
        let labels = Vec::from_iter(labels.into().iter().map(|(key, value)| format!("{key}=\"{value}\"")));
        let _ = match labels.is_empty() {
            true => writeln!(lines, "{name} {value}"),
            false => writeln!(lines, "{name}{{{}}} {value}", labels.join(",")),
        };
    }

    fn add_build_info(&mut self) {
        self.add("kubernetes_build_info", [("git_version", GIT_VERSION)], 1);
    }

    fn into_text(self) -> String {
        self.0.into_values().collect()
    }
}

/// Returns the lines of the families whose names begin so.
fn copied(page: &str, prefixes: &[&str]) -> String {
    let is_wanted = |line: &&str| prefixes.iter().any(|prefix| line.trim_start_matches("# TYPE ").starts_with(prefix));
    page.split_inclusive('\n').filter(is_wanted).collect()
}

/// Makes the API's `/metrics` from the page of its manager.
pub fn of_api(page: &str) -> String {
    let mut families = Families::default();
    families.add_build_info();
    families.into_text() + &copied(page, &OF_API)
}

pub fn of_node(scrape: Scrape, page: &str, facts: &NodeFacts) -> String {
    match scrape {
        Scrape::Kubelet => kubelet(page, facts).into_text() + &copied(page, &OF_KUBELET),
        Scrape::Cadvisor => cadvisor(page, facts).into_text() + &copied(page, &["machine_"]),
        Scrape::Resource => resource(page, facts).into_text(),
    }
}

fn samples<'a>(page: &'a str, prefix: &'a str) -> impl Iterator<Item = Sample<'a>> {
    page.lines().filter(move |line| line.starts_with(prefix)).filter_map(Sample::parse)
}

fn kubelet(page: &str, facts: &NodeFacts) -> Families {
    let running = Vec::from_iter(samples(page, START).filter_map(|sample| sample.container(facts)));
    let pods = BTreeSet::from_iter(running.iter().map(|name| (&name.namespace, &name.pod)));
    let mut families = Families::default();
    families.add_build_info();
    families.add("kubelet_node_name", [("node", facts.name.replace(['"', '\\', '\n'], "").as_str())], 1);
    families.add("kubelet_running_containers", [("container_state", "running")], running.len());
    families.add("kubelet_running_pods", [], pods.len());
    families
}

fn cadvisor(page: &str, facts: &NodeFacts) -> Families {
    let mut families = Families::default();
    for sample in samples(page, "container_") {
        let container = sample.container(facts);
        let Sample { name, mut labels, value } = sample;
        labels.retain(|key, _| !key.starts_with("container_label_"));
        if let Some(ContainerName { namespace, pod, container }) = container {
            // The network belongs to the whole pod.
            let container = if name.starts_with("container_network_") { "" } else { container };
            labels.extend([("container", container), ("namespace", namespace), ("pod", pod)]);
        }
        if name == CPU {
            labels.insert("cpu", "total");
        }
        families.add(name, labels, value);
    }
    families.add(CPU, [("cpu", "total"), ("id", "/")], busy_seconds(page));
    families.add(MEMORY, [("id", "/")], used_memory(page));
    families
}

fn resource(page: &str, facts: &NodeFacts) -> Families {
    let mut families = Families::default();
    let mut of_pods = BTreeMap::<_, f64>::new();
    for sample in [CPU, MEMORY, START].into_iter().flat_map(|name| samples(page, name)) {
        let Some(ContainerName { namespace, pod, container }) = sample.container(facts) else { continue };
        families.add(
            sample.name,
            [("container", container.as_str()), ("namespace", namespace), ("pod", pod)],
            sample.value,
        );
        if sample.name != START {
            *of_pods.entry((sample.name, namespace, pod)).or_default() += sample.value;
        }
    }
    for ((name, namespace, pod), sum) in of_pods {
        families.add(&name.replace("container_", "pod_"), [("namespace", namespace.as_str()), ("pod", pod)], sum);
    }
    families.add("node_cpu_usage_seconds_total", [], busy_seconds(page));
    families.add("node_memory_working_set_bytes", [], used_memory(page));
    families
}

fn busy_seconds(page: &str) -> f64 {
    let is_busy = |sample: &Sample<'_>| !matches!(sample.labels.get("mode").copied(), Some("idle" | "iowait"));
    samples(page, "node_cpu_seconds_total").filter(is_busy).map(|sample| sample.value).sum()
}

fn used_memory(page: &str) -> f64 {
    let bytes = |name| samples(page, name).next().map_or(0.0, |sample| sample.value);
    bytes("node_memory_MemTotal_bytes") - bytes("node_memory_MemAvailable_bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = r#"# TYPE container_cpu_usage_seconds_total counter
container_cpu_usage_seconds_total{id="/docker/a",image="x",container_label_b="\",c=\"d\\"} 1.5
container_cpu_usage_seconds_total{id="/docker/b"} 2
container_cpu_usage_seconds_total{id="/docker/plain"} 4
container_cpu_usage_seconds_total{id="broken 4
container_start_time_seconds{id="/docker/a"} 1
container_start_time_seconds{id="/docker/b"} 1
container_network_receive_bytes_total{id="/docker/a",interface="eth0"} 9
node_cpu_seconds_total{cpu="0",mode="idle"} 100
node_cpu_seconds_total{cpu="0",mode="user"} 8
swarm_manager_leader 1
"#;

    #[test]
    fn the_samples_of_containers_get_the_names_of_their_pods() {
        let named =
            |id: &str| (id.to_owned(), ContainerName { namespace: "n".into(), pod: "p".into(), container: id.into() });
        let facts = NodeFacts { name: "node1".into(), containers: ["a", "b"].map(named).into() };
        for (scrape, line) in [
            (Scrape::Cadvisor, r#"{container="a",cpu="total",id="/docker/a",image="x",namespace="n",pod="p"} 1.5"#),
            (Scrape::Cadvisor, r#"{container="",id="/docker/a",interface="eth0",namespace="n",pod="p"} 9"#),
            (Scrape::Cadvisor, r#"{cpu="total",id="/docker/plain"} 4"#),
            (Scrape::Cadvisor, r#"{cpu="total",id="/"} 8"#),
            (Scrape::Resource, r#"pod_cpu_usage_seconds_total{namespace="n",pod="p"} 3.5"#),
            (Scrape::Kubelet, "kubelet_running_pods 1"),
        ] {
            let page = of_node(scrape, PAGE, &facts);
            assert!(
                page.contains(line) && !page.contains("broken") && !page.contains("swarm_manager"),
                "{line} in {page}"
            );
        }
        assert!(of_api(PAGE).ends_with("} 1\nswarm_manager_leader 1\n"));
    }
}
