//! Tests of importing Traefik's flags, configuration files and certificates into skep's proxy.

use super::*;

fn labels(text: &str) -> Labels {
    let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn traefik(flags: &str) -> Installation {
    let port = |target, published| Port { target, published, is_tcp: true, address: None };
    Installation {
        name: "edge".into(),
        command: flags.split_whitespace().map(str::to_owned).collect(),
        ports: vec![port(8000, 80), port(443, 443)],
        ..Installation::default()
    }
}

fn decide(mut traefik: Installation, files: &[(&str, &[u8])]) -> Result<Plan, Stop> {
    loop {
        let path = match plan(&traefik, &Labels::new()) {
            Err(Stop::Needs(path)) => path,
            decided => return decided,
        };
        let below = files.iter().filter(|(name, _)| *name == path || name.starts_with(&format!("{path}/")));
        let found = below.map(|(name, bytes)| ((*name).to_owned(), bytes.to_vec())).collect();
        traefik.files.insert(path, found);
    }
}

fn named(remarks: &BTreeSet<Remark>) -> Vec<&str> {
    remarks.iter().map(|remark| remark.what.as_str()).collect()
}

fn problems(plan: &Plan) -> Vec<String> {
    skep_routes::compile(&plan.settings, [], &plan.files()).problems.into_iter().map(|problem| problem.text).collect()
}

#[test]
fn a_refused_flag_is_named_and_the_others_are_taken() {
    let flags = "traefik --entryPoints.web --entryPoints.web.address :8000 --entrypoints.web.transport.keepAliveMaxRequests=5 \
        --entrypoints.web.forwardedHeaders.trustedIPs=10.0.0.1 --entrypoints.web.forwardedHeaders.trustedIPs=10.0.0.2 \
        --entrypoints.admin.address=:9000 --api --accesslog.filters.statusCodes=400-599 --experimental.plugins.a.version=1";
    let plan = decide(traefik(flags), &[]).unwrap();
    let expected = "accesslog.filters.statuscodes=400-599 entrypoints.web=true entrypoints.web.address=:80 \
        entrypoints.web.forwardedheaders.trustedips=10.0.0.1,10.0.0.2 takeover.from=edge takeover.stage=prepared";
    assert_eq!(plan.settings, labels(expected));
    assert_eq!(named(&plan.report.not_needed), ["api", "port 443/tcp"]);
    let left =
        ["entrypoints.admin", "entrypoints.web.transport.keepalivemaxrequests", "experimental.plugins.a.version"];
    assert_eq!(named(&plan.report.left_behind), left);
    assert_eq!(problems(&plan), [""; 0]);
}

#[test]
fn yaml_and_toml_give_the_same_settings_however_they_are_saved() {
    let yaml = "entryPoints:\n  secure:\n    address: ':443'\n    http:\n      tls: {}\n    proxyProtocol:\n      trustedIPs: [10.0.0.1, 10.0.0.2]\n";
    let toml = "[entryPoints.secure]\naddress = ':443'\nproxyProtocol.trustedIPs = ['10.0.0.1', '10.0.0.2']\n[entryPoints.secure.http.tls]\n";
    let expected = "entrypoints.secure.address=:443 entrypoints.secure.http.tls=true takeover.from=edge \
        entrypoints.secure.proxyprotocol.trustedips=10.0.0.1,10.0.0.2 takeover.stage=prepared";
    for (path, text) in [("/etc/traefik/traefik.yml", yaml), ("/traefik.toml", toml)] {
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), windows.as_bytes(), &utf16] {
            let plan = decide(traefik("--accesslog"), &[(path, bytes)]).unwrap();
            assert_eq!(plan.settings, labels(expected), "{path}");
            assert!(named(&plan.report.not_needed).contains(&"accesslog"));
        }
    }
}

#[test]
fn definitions_keep_their_names_and_a_broken_guard_keeps_its_router_closed() {
    let dynamic = "http:
  middlewares:
    login: {basicAuth: {usersFile: /auth/.htpasswd}}
    wall: {plugin: {wall: {on: true}}}
  routers:
    old.site: {rule: 'Host(`{{ env \"SITE\" }}`)', service: old, middlewares: [login]}
    walled: {rule: 'Host(`b`)', service: old, middlewares: [wall]}
  services:
    old: {loadBalancer: {servers: [{url: 'http://10.0.0.9'}]}}
";
    let mut traefik = traefik("--entrypoints.web.address=:8000 --providers.file.directory=/dynamic/");
    traefik.variables = labels("SITE=a");
    traefik.labels = labels(
        "traefik.http.routers.api.rule=Host(`c`) traefik.http.routers.api.service=api@internal \
        traefik.http.routers.all.rule=PathPrefix(`/`) traefik.http.routers.all.middlewares=login \
        traefik.http.middlewares.login.redirectscheme.scheme=https traefik.http.services.dummy.loadbalancer.server.port=1",
    );
    let users = b"ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=\r\n";
    let plan = decide(traefik, &[("/dynamic/a.yml", dynamic.as_bytes()), ("/auth/.htpasswd", users)]).unwrap();
    let config = skep_routes::compile(&plan.settings, [], &plan.files());
    let mut routers = Vec::from_iter(
        config.routers.iter().map(|router| (&*router.name, &*router.rule_text, router.service.is_some())),
    );
    routers.sort_unstable();
    let expected = [
        ("all@file", "PathPrefix(`/`)", true),
        ("old-site@file", "Host(`a`)", true),
        ("walled@file", "Host(`b`)", false),
    ];
    assert_eq!(routers, expected, "{:?}", problems(&plan));
    assert_eq!(plan.settings["http.routers.all.middlewares"], "login@swarm");
    assert_eq!(plan.settings["http.middlewares.login@swarm.redirectscheme.scheme"], "https");
    assert!(named(&plan.report.not_needed).contains(&"http.routers.api"));
}

#[test]
fn every_name_in_acme_json_keeps_its_certificate_and_a_damaged_file_stops_the_plan() {
    let mut traefik = traefik(
        "--entrypoints.web.address=:8000 --certificatesresolvers.LE.acme.storage=/acme.json \
        --certificatesresolvers.LE.acme.dnschallenge.provider=cloudflare --certificatesresolvers.aws.acme.dnschallenge.provider=route53",
    );
    traefik.variables = labels("CF_DNS_API_TOKEN_FILE=/run/secrets/token");
    let stored = br#"{"LE": {"Certificates": [{"domain": {"main": "a.com", "sans": ["*.a.com"]}, "certificate": "Yw==", "key": "aw=="}]}}"#;
    let plan = decide(traefik.clone(), &[("/acme.json", stored), ("/run/secrets/token", b"hidden\n")]).unwrap();
    let certificates = Vec::from_iter(plan.certificates.iter().map(|held| (&*held.name, &*held.bundle)));
    assert_eq!(certificates, [("*.a.com", "k\nc"), ("a.com", "k\nc")]);
    assert_eq!(plan.settings["certificatesresolvers.le.acme.dnschallenge.cloudflare.token"], "hidden");
    assert_eq!(named(&plan.report.left_behind), ["certificatesresolvers.aws.acme.dnschallenge"]);
    assert!(!format!("{:?}", plan.report).contains("hidden"));
    assert!(matches!(decide(traefik, &[("/acme.json", &stored[..40])]), Err(Stop::Cannot(_))));
}

#[test]
fn only_a_worse_answer_takes_the_switch_back() {
    let answer = |status, certificate: &str| take_over::ProbeAnswer { status, certificate: certificate.into() };
    let is_worse = |before, after| verify::regression(&take_over::Probe::default(), &before, &after).is_some();
    assert!(is_worse(answer(200, ""), answer(404, "")) && is_worse(answer(401, ""), answer(200, "")));
    assert!(is_worse(answer(200, "a"), answer(200, "")));
    assert!(!is_worse(answer(502, ""), answer(503, "")) && !is_worse(answer(403, ""), answer(200, "a")));
}
