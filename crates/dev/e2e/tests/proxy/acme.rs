//! Tests of ordering certificates from pebble, the test server of Let's Encrypt. pebble uses a name server that
//! resolves every name to the test cluster's third host.

use skep_e2e::{Following, LATER, eventually};

use crate::proxy::swarm::Swarm;
use crate::proxy::tls::AUTHORITY;

const HOOK: &str = r#"#!/bin/sh
echo "$1 $2" >>"$0.log"
[ "$1" = cleanup ] || curl -sS --noproxy '*' -d "{\"host\": \"$2\", \"value\": \"$3\"}" MACHINE:8055/set-txt"#;

/// Turns a request into a call of [`HOOK`].
const WEBHOOK: &str = r#"#!/bin/sh
../hook "${PATH_INFO#/}" $(head -c "$CONTENT_LENGTH" | cut -d'"' -f4,8 | tr '"' ' ')
printf 'Content-Type: text/plain\r\n\r\n'"#;

/// Starts pebble and its name server, and adds the resolvers `default`, `http` and `dns`.
fn start(swarm: &Swarm, lifetime_seconds: u32) -> [Following; 2] {
    start_with(swarm, lifetime_seconds, 443, "tlschallenge")
}

/// `tls_port` is where pebble looks for the challenge by TLS, and `default` has settings of that resolver.
fn start_with(swarm: &Swarm, lifetime_seconds: u32, tls_port: u16, default: &str) -> [Following; 2] {
    let machine = swarm.lab.machine_address();
    let config = serde_json::json!({ "pebble": {
        "listenAddress": format!("{machine}:14000"), "managementListenAddress": format!("{machine}:15000"),
        "certificate": "server", "privateKey": "server", "httpPort": 80, "tlsPort": tls_port,
        "certificateValidityPeriod": lifetime_seconds,
        "externalAccountBindingRequired": true, "externalAccountMACKeys": { "id": "A".repeat(64) },
    }});
    swarm.write("pebble.json", &config.to_string());
    swarm.write("hook", &HOOK.replace("MACHINE", &machine));
    swarm.sh(&format!("{AUTHORITY}; bundle server IP:$MACHINE; chmod +x hook")).ok();
    let servers = [
        "exec env PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0 \
            pebble -config pebble.json -dnsserver $MACHINE:8053",
        "exec pebble-challtestsrv -defaultIPv4 $NODE3 -defaultIPv6= -http01= -https01= -tlsalpn01= \
            -dns01 $MACHINE:8053 -management $MACHINE:8055",
    ];
    let servers = servers.map(|script| Following::start(swarm.script(script)));
    swarm.soon("TO=$MACHINE; get names:8055; get -k https://pebble:15000/roots/0 | tee root.pem", "BEGIN");
    swarm.soon("skep proxy set enabled; TO=$NODE3 get a", "404");
    let common = format!(
        "caserver=https://$MACHINE:14000/dir cacertificates=ca.pem email=a@b.test eab.kid=id eab.hmacencoded={}",
        "A".repeat(64)
    );
    for (name, own) in [
        ("default", default),
        ("http", "httpchallenge.entrypoint=web keytype=RSA2048"),
        ("dns", "dnschallenge.hook=$PWD/hook dnschallenge.delaybeforecheck=0 dnschallenge.resolvers=$MACHINE:8053"),
    ] {
        let settings: String = common
            .split(' ')
            .chain(own.split(' '))
            .map(|it| format!(" --certificatesresolvers.{name}.acme.{it}"))
            .collect();
        swarm.sh(&format!("skep proxy set{settings}")).ok();
    }
    servers
}

fn router(name: &str, host: &str, resolver: &str) -> String {
    format!(
        "-l 'traefik.http.routers.{name}.rule=Host(`{host}`)' -l traefik.http.routers.{name}.tls.certresolver={resolver} \
        -l traefik.http.services.{name}.loadbalancer.server.port=80"
    )
}

#[test]
fn each_challenge_gives_all_hosts_a_certificate_by_one_order() {
    let Some(swarm) = Swarm::start(3, 0) else { return };
    let [pebble, _names] = start(&swarm, 86_400);
    let elections = swarm.lab.elections();
    swarm.sh("skep proxy set entrypoints.web.http.redirections.entrypoint.to=websecure; mv hook later").ok();
    swarm.create("a", 2, "-l skep.http=alpn.test");
    swarm.create("b", 2, &router("b", "http.test", "http"));
    swarm.create(
        "c",
        2,
        &(router("c", "c.dns.test", "dns") + " -l 'traefik.http.routers.c.tls.domains[0].main=*.dns.test'"),
    );
    swarm.soon("skep explain c", "Ordering a certificate for *.dns.test failed: cannot run");
    swarm.says("mv later hook; skep proxy retry", "is repeated now");
    let all = |node| {
        format!(
            "TO=$NODE{node} get --cacert root.pem https://alpn.test https://http.test https://c.dns.test | grep -c ^name | sed s/3/all/"
        )
    };
    (1..=3).for_each(|node| swarm.soon(&all(node), "all\n"));
    assert_eq!(swarm.sh("cat hook.log").ok(), "present _acme-challenge.dns.test.\ncleanup _acme-challenge.dns.test.");

    swarm.write("webhook", WEBHOOK);
    let _server =
        Following::start(swarm.script("install -D webhook cgi-bin/dns; exec busybox httpd -f -p $MACHINE:8056"));
    swarm.soon("TO=$MACHINE get hook:8056", "404");
    swarm
        .sh("skep proxy set certificatesresolvers.default.acme.dnschallenge.hook=http://$MACHINE:8056/cgi-bin/dns \
        certificatesresolvers.default.acme.dnschallenge.resolvers=$MACHINE:8053 \
        certificatesresolvers.default.acme.dnschallenge.delaybeforecheck=0")
        .ok();
    swarm.lab.lab(&["kill", "node1"]).ok();
    swarm.says(&all(2), "all\n");
    swarm.lab.change(2, "service update -d --label-add skep.http=alpn.test,later.test a");
    swarm.soon("TO=$NODE2 get --cacert root.pem https://later.test", "name=a");
    swarm.says("cat hook.log", "cleanup _acme-challenge.later.test.");
    // A leader that loses an election cannot store what it has just got, so the next one asks again.
    let unplanned = swarm.lab.elections().checked_sub(elections + 1).expect("an election follows the kill");
    let count = |text| pebble.seen().matches(text).count();
    assert!((4..=4 + 3 * unplanned).contains(&count("Issued certificate")), "{unplanned}: {}", pebble.seen());
    assert!((1..=1 + unplanned).contains(&count("accounts in memory")), "{unplanned}: {}", pebble.seen());
}

#[test]
fn renewals_cut_nothing_and_refusals_are_explained() {
    let Some(swarm) = Swarm::start(1, 2) else { return };
    let [pebble, _names] = start(&swarm, 9);
    swarm.sh(r#"TO=$MACHINE get -d '{"host": "elsewhere.test"}' names:8055/set-servfail"#).ok();
    swarm.create("a", 1, "-l skep.http=a.test,elsewhere.test");
    swarm.soon("get --cacert root.pem https://a.test", "name=a");
    let kept = Following::start(swarm.script(
        "exec curl -Nsk --noproxy '*' --connect-to ::$NODE1: -w 'got %{http_code} by %{num_connects}\n' 'https://a.test/[1-9999]?wait=20'",
    ));
    let mut dates = std::collections::BTreeSet::new();
    eventually(LATER, "two renewals", || {
        dates.insert(swarm.sh("get -fkv https://a.test >/dev/null 2>log; grep 'expire date' log").ok());
        dates.len() > 2
    });
    let seen = kept.seen();
    assert_eq!(
        (seen.matches("by 1").count(), seen.contains("got 200 by 0"), seen.contains("got 000")),
        (1, true, false)
    );
    swarm.says("skep proxy certificates | grep elsewhere", "urn:ietf:params:acme:error");
    swarm.sh("skep settings set alerts.delay=1ms").ok();
    swarm.soon("skep alert ls", "elsewhere.test has no certificate: API error");
    assert_eq!(pebble.seen().lines().filter(|line| line.contains("order") && line.contains("set INVALID")).count(), 1);
}

/// A CDN ends TLS itself, so the authority reaches only port 80 of the swarm.
#[test]
fn behind_a_cdn_a_name_gets_its_certificate_and_its_renewal_with_the_default_challenge() {
    let Some(swarm) = Swarm::start(1, 2) else { return };
    let [pebble, _names] = start_with(&swarm, 9, 444, "keytype=EC256");
    swarm.sh("skep proxy set entrypoints.web.http.redirections.entrypoint.to=websecure").ok();
    swarm.create("a", 1, "-l skep.http=https://a.test");
    swarm.soon("get --cacert root.pem https://a.test", "name=a");
    eventually(LATER, "a renewal", || pebble.seen().matches("Issued certificate").count() > 1);
}
