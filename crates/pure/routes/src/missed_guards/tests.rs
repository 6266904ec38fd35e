//! Tests of the check for sites that are open by mistake, because some requests bypass their password or allow-list.

use super::*;

const LOGIN: &str = "m.login.basicauth.users=staff:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

/// Reads lines of `KEY=VALUE`. `r.` and `m.` stand for Traefik's routers and middlewares.
fn labels(lines: &[&str]) -> Labels {
    let pairs = lines.iter().map(|line| line.split_once('=').unwrap());
    let full_key = |key: &str| match key.split_once('.') {
        Some(("r", rest)) => format!("traefik.http.routers.{rest}"),
        Some(("m", rest)) => format!("{DEFINITIONS}.{rest}"),
        _ => key.to_owned(),
    };
    pairs.map(|(key, value)| (full_key(key), value.to_owned())).collect()
}

fn tool(lines: &[&str]) -> ServiceSpec {
    ServiceSpec { name: "shop_tool".into(), labels: labels(lines), ..ServiceSpec::default() }
}

fn missed(spec: &ServiceSpec, settings: &[&str], others: &[ServiceSpec]) -> Option<MissedGuard> {
    Middlewares::new(&labels(settings), others.iter().chain([spec])).missed_guard(spec)
}

/// Whether the real routes refuse or redirect a request for the page, on port 80 or 443.
fn keeps_strangers_out(spec: &ServiceSpec, traffic: Traffic, path: &str) -> bool {
    let service = RoutedService {
        name: spec.name.clone(),
        labels: selection::public_labels(spec, &Settings::parse(&Labels::new(), &Files::new())),
        network: Some(NetworkId::from_bits(1)),
        port: Some(80),
        ..RoutedService::default()
    };
    let config = crate::compile(&Labels::new(), [&service], &Files::new());
    let port = if traffic == Traffic::Https { 443 } else { 80 };
    let entry = config.entry_points.values().find(|entry| entry.listen.address.port() == port).unwrap();
    let router = config.route(entry, traffic, &Subject::of_page("tool.test", path)).map(|at| &config.routers[at]);
    router.is_none_or(|router| guards_of(router).next().is_some() || router.redirects("tool.test", path))
}

#[test]
fn a_guard_that_misses_a_domain_is_named_with_a_line_that_closes_it() {
    let cases: [(&[&str], &str, &str); 8] = [
        (&["skep.http=tool.test", LOGIN, "r.tool.middlewares=login"], "/", "the router tool, which has no rule"),
        (&["skep.http=https://tool.test", LOGIN], "/", "no route uses the middleware login"),
        (&["r.web.rule=Host(`tool.test`)", LOGIN, "r.wbe.middlewares=login"], "/", "the router wbe, which has no rule"),
        (&["r.web.rule=Host(`tool.test`)", "m.lan.ipallowlist.sourcerange=10.0.0.0/8"], "/", "no route uses"),
        (
            &["skep.http=tool.test", LOGIN, "r.tool.rule=Host(`tool.test`)", "r.tool.middlewares=login"],
            "/",
            "https://tool.test is open to everybody: it does not pass the router tool",
        ),
        (
            &[
                "skep.http=tool.test",
                LOGIN,
                "r.a.rule=Host(`tool.test`) && PathPrefix(`/admin`)",
                "r.a.middlewares=login",
            ],
            "/admin",
            "https://tool.test/admin is open",
        ),
        (
            &[
                LOGIN,
                "r.plain.rule=Host(`tool.test`)",
                "r.safe.rule=Host(`tool.test`)",
                "r.safe.tls=true",
                "r.safe.middlewares=login",
            ],
            "/",
            "http://tool.test is open",
        ),
        (&["skep.http=tool.test", "traefik.enable=false", LOGIN, "r.tool.middlewares=login"], "/", "has no rule"),
    ];
    for (lines, path, cause) in cases {
        let mut spec = tool(lines);
        let is_closed =
            |spec: &ServiceSpec| [Traffic::Http, Traffic::Https].map(|it| keeps_strangers_out(spec, it, path));
        assert_ne!(is_closed(&spec), [true; 2], "{lines:?}");
        let MissedGuard { says, advice, .. } = missed(&spec, &[], &[]).unwrap_or_else(|| panic!("{lines:?}"));
        assert!(says.contains(cause), "{says}");

        let quoted = advice.split('`').skip(1).step_by(2).filter_map(|line| line.split_once(": "));
        spec.labels.extend(quoted.map(|(key, value)| (key.to_owned(), value.trim_matches('"').to_owned())));
        assert_eq!(is_closed(&spec), [true; 2], "{advice}");
        assert_eq!(missed(&spec, &[], &[]), None, "{advice}");
    }
}

#[test]
fn one_guard_does_not_stand_for_another() {
    let with = |own: &str, more: &[&str]| {
        let site = ["skep.http=https://tool.test", LOGIN, "m.office.ipallowlist.sourcerange=10.0.0.0/8"];
        let own = format!("skep.http.middlewares={own}");
        missed(&tool(&[&site, &[own.as_str()][..], more].concat()), &[], &[])
    };
    let (admin, login) = ("r.a.rule=Host(`tool.test`) && PathPrefix(`/admin`)", "r.a.middlewares=login");
    for more in [&[][..], &[login], &[login, "r.a.rule=Host(`tool.test`)"]] {
        let MissedGuard { says, advice, .. } = with("office", more).unwrap();
        assert!(says.contains("lacks a guard") && advice.contains("`skep.http.middlewares: login,office`"), "{advice}");
        assert_eq!(with("login,office", more), None);
    }
    assert!(with("office", &[admin, login]).unwrap().says.starts_with("https://tool.test/admin lacks a guard"));
    assert_eq!(with("office", &[admin, login, "r.a.tls=true"]), None);
    assert_eq!(with("both", &["m.both.chain.middlewares=login,office", login]), None);
}

#[test]
fn a_guard_of_a_path_covers_each_domain_and_asks_for_no_password_by_plain_http() {
    let with = |more: &[&str]| {
        let site = ["skep.http=https://tool.test,https://www.tool.test", LOGIN, "r.a.middlewares=login"];
        missed(&tool(&[&site, more].concat()), &[], &[]).map(|found| format!("{}. {}", found.says, found.advice))
    };
    let (one_domain, tls) = ("r.a.rule=Host(`tool.test`) && PathPrefix(`/admin`)", "r.a.tls=true");
    assert!(with(&[one_domain]).unwrap().contains("`traefik.http.routers.a.tls: \"true\"`"));
    let said = with(&[one_domain, tls]).unwrap();
    let domains = "(Host(`tool.test`) || Host(`www.tool.test`))";
    assert!(said.starts_with("www.tool.test/admin is open") && said.contains(domains), "{said}");
    assert_eq!(with(&[&format!("r.a.rule={domains} && PathPrefix(`/admin`)"), tls]), None);
    let on_purpose = "r.b.rule=Host(`www.tool.test`) && PathPrefix(`/admin`)";
    assert_eq!(with(&[one_domain, tls, on_purpose, "r.b.tls=true"]), None);
}

#[test]
fn a_guard_of_another_service_or_of_none_yet_counts() {
    let spec = tool(&["skep.http=tool.test", "r.tool.middlewares=sso@swarm"]);
    let server = tool(&["m.sso.chain.middlewares=ask", "m.ask.forwardauth.address=http://auth:9091"]);
    assert!(missed(&spec, &[], &[server]).unwrap().advice.contains("`skep.http.middlewares: sso@swarm`"));
    assert!(missed(&spec, &[], &[]).is_some());
    assert_eq!(missed(&spec, &["http.middlewares.sso.compress=true"], &[]), None);
}

#[test]
fn a_guard_in_labels_that_are_not_read_is_named() {
    let mut spec = tool(&["skep.http=tool.test"]);
    spec.task.container.labels = labels(&[LOGIN, "r.tool.middlewares=login"]);
    assert_eq!(missed(&spec, &[], &[]).unwrap().advice, "Move it to deploy.labels");
    let old = ["traefik.frontend.rule=Host:tool.test", "traefik.frontend.auth.basic.users=staff:hash"];
    assert_eq!(missed(&tool(&old), &[], &[]), None);
    assert!(missed(&tool(&[old[0], old[1], "skep.http=tool.test"]), &[], &[]).unwrap().says.contains("Traefik 1"));
}

#[test]
fn a_route_that_is_open_on_purpose_stays_possible() {
    let to_https = ["entrypoints.web.http.redirections.entrypoint.to=websecure"];
    let plain_and_safe = [
        LOGIN,
        "r.plain.rule=Host(`tool.test`)",
        "r.safe.rule=Host(`tool.test`)",
        "r.safe.tls=true",
        "r.safe.middlewares=login",
    ];
    let cases: [(&[&str], &[&str]); 8] = [
        (&["skep.http=tool.test", LOGIN, "skep.http.middlewares=login"], &[]),
        (&["skep.http=tool.test", LOGIN, "r.staff.rule=Host(`staff.test`)", "r.staff.middlewares=login"], &[]),
        (
            &[
                LOGIN,
                "r.all.rule=Host(`tool.test`)",
                "r.all.middlewares=login",
                "r.hook.rule=Host(`tool.test`) && PathPrefix(`/hook`)",
            ],
            &[],
        ),
        (&plain_and_safe, &to_https),
        (&[&plain_and_safe[..], &["r.plain.middlewares=up", "m.up.redirectscheme.scheme=https"]].concat(), &[]),
        (&["skep.http=auth.test", "m.sso.forwardauth.address=http://shop_tool:9091/verify"], &[]),
        (&["skep.http=tool.test", "m.zip.compress=true", "r.tool.middlewares=zip"], &[]),
        (&[LOGIN, "r.tool.middlewares=login"], &[]),
    ];
    for (lines, settings) in cases {
        assert_eq!(missed(&tool(lines), settings, &[]), None, "{lines:?}");
    }
    let user = tool(&["skep.http=staff.test", "skep.http.middlewares=login"]);
    assert_eq!(missed(&tool(&["skep.http=tool.test", LOGIN]), &[], &[user]), None);
}
