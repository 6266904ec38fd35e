//! Differential test against Traefik v3, which reads the same swarm. The requests of `cases.txt` go to the services of
//! `stack.yml`, and both proxies must give the same status and headers, and pass the same request to the application.

use std::collections::BTreeSet;

use crate::proxy::swarm::Swarm;

const SETTINGS: &str = "--providers.swarm.exposedByDefault=false --entrypoints.web.address=:80 \
    --entrypoints.websecure.address=:443 --entrypoints.trusting.address=:81 \
    --entrypoints.trusting.forwardedHeaders.insecure --entrypoints.old.address=:82 \
    --entrypoints.old.http.redirections.entrypoint.to=websecure --entrypoints.secured.address=:444 \
    --entrypoints.secured.http.tls --entrypoints.secured.http.middlewares=add@swarm";

/// Beginnings of lines that differ between two runs, or by the differences in `docs/reference/proxy.md`.
const VARYING: [&str; 11] = [
    "http/1.1 413",
    "retry-after:",
    "x-retry-in:",
    "> x-traefik-router:",
    "date:",
    "content-length:",
    "transfer-encoding:",
    "> x-forwarded-server:",
    "> accept-encoding: gzip",
    "www-authenticate: digest",
    "> authorization: digest",
];

fn comparable(answer: &str) -> BTreeSet<&str> {
    answer.lines().filter(|line| !VARYING.iter().any(|start| line.to_lowercase().starts_with(start))).collect()
}

#[test]
fn requests_are_answered_as_traefik_answers_them() {
    let Some(swarm) = Swarm::start(2, 0) else { return };
    swarm.write("stack.yml", include_str!("stack.yml"));
    swarm.sh(&format!("skep proxy set {SETTINGS}; docker stack deploy --resolve-image never -c stack.yml app")).ok();
    swarm.soon("docker service ls | grep -c 1/1", "4");
    swarm.sh("command -v traefik").ok();
    let mounts = "-v $(command -v traefik):/traefik -v /run/skep/readonly.sock:/var/run/docker.sock";
    let run =
        format!("docker -H unix://{} run -d --network net -p 80-82:80-82 -p 443-444:443-444", swarm.lab.socket(2));
    let libraries = "-v /lib:/lib:ro -v /lib64:/lib64:ro";
    swarm.sh(&format!("{run} {mounts} {libraries} echo /traefik --global.checkNewVersion=false {SETTINGS}")).ok();
    swarm.soon("TO=$NODE2 get -kv https://tls", "TRAEFIK DEFAULT CERT");
    swarm.soon("TO=$NODE2 get a", "name=a");
    swarm.soon("get a app-b app-c auth | grep -c -e ^name=", "4");

    let mut faults = Vec::new();
    for case in include_str!("cases.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let [request, status, lines @ ..] = &case.split(" | ").map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("{case}")
        };
        let ask = |node| {
            swarm.sh(&format!("TO=$NODE{node} get -gik --path-as-is -w '\nstatus %{{http_code}}' {request}")).stdout
        };
        let ours = ask(1);
        let has = |start: &str| ours.lines().any(|line| line.to_lowercase().starts_with(&start.to_lowercase()));
        if !has(&format!("status {status}"))
            || !lines.iter().all(|line| line.strip_prefix("no ").map_or(has(line), |line| !has(line)))
        {
            faults.push(format!("{case}\n    unexpected: {ours:.600?}"));
        }
        let theirs = ask(2);
        let (ours, theirs) = (comparable(&ours), comparable(&theirs));
        if ours != theirs {
            faults.push(format!(
                "{case}\n    only skep: {:?}\n    only Traefik: {:?}",
                &ours - &theirs,
                &theirs - &ours
            ));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
