//! Breaks an application in many ways, and tests that `skep explain`, the lists of services and the alerts all name the
//! cause.

use std::collections::BTreeMap;
use std::time::Instant;

use skep_e2e::eventually;
use skep_e2e::shell::Shell;

use super::site::{ROUNDS, api, swarm, visit};
use crate::deploy::project::Project;

/// A service's name, a script that breaks it, and a part of the cause.
type Breakage = (&'static str, &'static str, &'static str);

const FUNCTIONS: &str = r#"update() { docker service update -d --update-order stop-first --update-failure-action continue "$@" $S; }
inside() { docker exec $S.1 sh -c "$1"; }"#;

#[test]
fn each_of_the_usual_sixteen_is_in_explain_the_lists_and_the_alerts() {
    each_is_named(&[
        ("crash", "update --args 'sh -c \"exit 7\"'", "exit (7)"),
        ("later", "update --args 'sh -c \"httpd -h /www -p 8080; sleep 6; exit 8\"'", "exit (8)"),
        ("memory", "update --limit-memory 8m --args 'tail /dev/zero'", "OOM killed"),
        ("nowhere", "update --constraint-add node.hostname==absent", "constraints not satisfied"),
        (
            "run",
            "update --label-rm skep.http --label-add 'skep.cron=@yearly' --args 'sh -c \"exit 9\"'; skep schedule run $S || true",
            "(9)",
        ),
        ("crlf", "update --args /crlf.sh", "CRLF"),
        ("curl", "update --health-cmd 'curl -f localhost || exit 1'", "curl: not found"),
        ("check", "update --health-cmd 'echo no database; exit 1'", "no database"),
        ("ended", "inside 'touch /tmp/end'", "exit code 0"),
        ("port", "update --env-add PORT=3000", "listens on 3000"),
        ("loopback", "update --env-add PORT=127.0.0.1:8080", "localhost"),
        ("wrapper", "inside 'killall httpd'", "listens on no port"),
        ("label", "update --label-add skep.http.middlewares=absent", "no middleware absent"),
        ("errors", "inside 'echo STATUS=500 >/tmp/before'", "status 500"),
        ("hangs", "inside 'echo sleep 30 >/tmp/before'", "no answer"),
        (
            "taken",
            "docker service create -d --name thief -l skep.http=http://taken.test -l skep.domains.share-with=shop site",
            "thief",
        ),
    ]);
}

#[test]
fn rarer_breakages_are_named_too() {
    each_is_named(&[
        ("frozen", "inside 'killall -STOP httpd'", "no answer"),
        ("emptied", "inside 'rm -r /www/cgi-bin'", "was served before"),
        ("garbage", "update --args 'nc -ll -p 8080 -e echo SSH-2.0'", "no valid HTTP"),
        ("cart", "inside 'echo \"test \\$REQUEST_URI = / || STATUS=500\" >/tmp/before'", "Visitors get errors"),
        ("half", "docker service scale $S=2; inside 'echo STATUS=503 >/tmp/before'", "status 503 from shop_half.1."),
        ("published", "update --label-rm skep.http --publish-add 8099:80", "published port 8099"),
        ("user", "update --user absent", "absent"),
        ("hosts", "inside 'echo STATUS=400 >/tmp/before'", "status 400"),
        ("circle", "inside 'echo STATUS=301 HEADER=Location:http://circle.test/ >/tmp/before'", "redirects to itself"),
        (
            "login",
            "inside 'echo \"STATUS=302 HEADER=Location:/cgi-bin/cart; test \\$REQUEST_URI = / || STATUS=500\" >/tmp/before'",
            "status 500",
        ),
        ("short", "inside 'echo HEADER=Content-Length:999 >/tmp/before'", "shorter than"),
        (
            "paused",
            "for H in $HOST1 $HOST2; do docker -H $H ps -qf name=$S | xargs -r docker -H $H pause; done",
            "no answer",
        ),
        (
            "direct",
            "update --label-rm skep.http --label-add skep.check=/ --publish-add 8098:8080 --env-add STATUS=500",
            "status 500",
        ),
        ("init", "update --init --args /absent.sh", "/absent.sh"),
        ("image", "update --no-resolve-image --image sha256:$(printf %064d 1)", "mage"),
        (
            "gate",
            "update --label-add traefik.http.middlewares.gate.forwardauth.address=http://127.0.0.1:9 --label-add skep.http.middlewares=gate",
            "Visitors get errors",
        ),
    ]);
}

fn each_is_named(breakages: &[Breakage]) {
    let Some(shell) = swarm(1, 1) else { return };
    let service = |name: &str| format!("  {name}: {{image: site, labels: {{skep.http: 'http://{name}.test'}}}}\n");
    let services = String::from_iter(breakages.iter().map(|(name, ..)| *name).chain(["well"]).map(service));
    Project::new(&shell, "shop", &format!("services:\n{services}")).deploy(0);
    shell.sh("skep settings set alerts.delay=2s").ok();
    let _visitors = visit(&shell, "well.test/wp-login.php well.test/.env cart.test/cgi-bin/cart gate.test");
    let mut open = BTreeMap::new();
    for (name, script, cause) in breakages {
        shell.change(&format!("S=shop_{name}; {FUNCTIONS}\n{script}"));
        open.insert(format!("shop_{name}"), (*cause, Instant::now(), String::new()));
    }
    eventually(ROUNDS, "every breakage is named in all three", || {
        let (stack, alerts) = (api(&shell, "/skep/stacks/shop"), shell.sh("skep alert ls").ok());
        for row in stack["Services"].as_array().expect("a list").iter().map(|member| &member["Service"]) {
            let name = row["Name"].as_str().expect("a text");
            let Some((cause, broken_at, last)) = open.get_mut(name) else { continue };
            match lack(&shell, name, cause, &row["Health"], &alerts) {
                Some(lack) if lack == *last => {}
                Some(lack) => {
                    eprintln!("{name} waits for {lack}");
                    *last = lack;
                }
                None => {
                    eprintln!("{name} is named after {:.0?}: {}", broken_at.elapsed(), row["Health"]);
                    open.remove(name);
                }
            }
        }
        open.is_empty()
    });
    shell.sh("skep explain --exit-code shop_well; ! skep timeline --kind alert | grep shop_well").ok();
}

/// Returns the first place that does not name the cause.
fn lack(shell: &Shell, service: &str, cause: &str, health: &serde_json::Value, alerts: &str) -> Option<String> {
    if !["bad", "warning"].contains(&health["Tone"].as_str().expect("a text"))
        || !health["Summary"].as_str().expect("a text").contains(cause)
    {
        return Some(format!("the list: {health}"));
    }
    if !alerts.lines().any(|line| line.contains(&format!("/{service} ")) && line.contains(cause)) {
        return Some("an alert".to_owned());
    }
    let explained = shell.sh(&format!("skep explain --exit-code --format json {service}"));
    (explained.code == 0 || !explained.stdout.contains(cause)).then(|| format!("explain: {}", explained.stdout))
}
