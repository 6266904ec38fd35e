//! Tests of the labels that define pods: the order of containers, probes, and the refusal of wrong values.

use super::labels::PodLabels;
use super::*;
use crate::Labels;
use crate::services::lifecycle::{Hook, ProbeProtocol, ProbeTest};

fn labels(pairs: &[(&str, &str)]) -> Labels {
    pairs.iter().map(|(key, value)| (format!("skep.{key}"), (*value).to_owned())).collect()
}

fn named(name: &str) -> ServiceSpec {
    ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() }
}

fn compiled(mut spec: ServiceSpec, pairs: &[(&str, &str)]) -> TaskSpec {
    let find = |name: &str| (name != "lost").then(|| PodMember::of(&named(name), ContainerRole::Sidecar));
    PodLabels::read(&labels(pairs)).unwrap().add_to(&mut spec, &find);
    spec.task
}

#[test]
fn sidecars_start_first_unless_the_init_list_places_them() {
    let task = compiled(named("web"), &[("sidecars", "proxy, vpn:required"), ("init", "render,proxy,migrate")]);
    let order =
        Vec::from_iter(task.lifecycles().map(|own| format!("{} {} {}", own.after.len(), own.role.as_str(), own.name)));
    assert_eq!(order, ["4 main web", "0 sidecar vpn", "1 init render", "2 sidecar proxy", "3 init migrate"]);
    check(&task).unwrap();
}

#[test]
fn removing_the_labels_leaves_exactly_what_a_file_has_set() {
    let all = [
        ("sidecars", "vpn,lost"),
        ("init", "migrate"),
        ("pid", "shared"),
        ("share", "/cache"),
        ("devices", "/dev/net/tun"),
        ("probe.liveness", "tcp://:80"),
        ("hook.pre-stop", "sleep 1"),
    ];
    let mut of_file = named("web");
    of_file.pod_mut().main.pre_stop.push(Hook { command: vec!["flush".to_owned()], ..Hook::default() });
    of_file.pod_mut().members.push(PodMember::of(&named("app"), ContainerRole::Guest));
    for spec in [named("web"), of_file] {
        assert_eq!(compiled(spec.clone(), &[]), spec.task);
        let mut task = compiled(spec.clone(), &all);
        assert_eq!(task.pod.as_ref().unwrap().missing, ["lost"]);
        PodLabels::read(&labels(&all)).unwrap().remove_from(&mut task);
        assert_eq!(task, spec.task);
    }
}

#[test]
fn a_probe_is_a_url_or_a_command() {
    let test = |text| compiled(named("web"), &[("probe.startup", text)]).pod.unwrap().main.startup.unwrap().test;
    let command = |words: &[&str]| ProbeTest::Command(words.iter().map(|word| (*word).to_owned()).collect());
    let protocol = ProbeProtocol::Http { path: "/a?b=c".to_owned(), has_tls: true, headers: Vec::new() };
    assert_eq!(test("https://localhost:8443/a?b=c"), ProbeTest::Network { port: 8443, on_loopback: true, protocol });
    assert_eq!(test(r#"cmd:["a", "b c"]"#), command(&["a", "b c"]));
    assert_eq!(test("cmd:[ -e /ready ]"), command(&["/bin/sh", "-c", "[ -e /ready ]"]));
}

#[test]
fn a_wrong_value_is_refused_with_its_label() {
    let probes =
        ["http://example.test:80/", "http://:0/", "http://:80/a b", "tcp://:80/a", "udp://:53", "cmd:", r#"cmd:["a""#];
    let timings = ["interval=1ms", "failures=0", "successes=2", "period=1s", ""];
    let others = [
        ("sidecars", "a,a"),
        ("sidecars", "a:wanted"),
        ("init", ""),
        ("share", "/a/../b"),
        ("devices", "tun"),
        ("pid", "shared"),
        ("probe.startup.timing", "delay=1s"),
    ];
    let wrong = probes
        .map(|text| ("probe.readiness", text))
        .into_iter()
        .chain(timings.map(|text| ("probe.liveness.timing", text)));
    for (key, value) in wrong.chain(others) {
        let refusal = PodLabels::read(&labels(&[("probe.liveness", "tcp://:80"), (key, value)])).expect_err(value);
        assert!(refusal.0.starts_with(&format!("label skep.{key}")), "{refusal:?}");
    }
}

#[test]
fn containers_that_wait_for_each_other_are_refused() {
    let mut task = compiled(named("web"), &[("sidecars", "vpn")]);
    task.pod.as_mut().unwrap().members[0].lifecycle.pid_of = Some("web".to_owned());
    assert!(check(&task).unwrap_err().0.contains("can never start"));
}
