//! Tests of when skep's built-in reverse proxy opens and closes its ports. Also tests that skep reports two problems:
//! invalid routing labels, and a firewall in front of the proxy's ports.

use skep_e2e::Following;

use crate::proxy::swarm::Swarm;

const REFUSED: &str = "curl: (7)";

#[test]
fn the_proxy_listens_from_the_first_route_and_gives_way() {
    let Some(swarm) = Swarm::start(1, 0) else { return };
    swarm.says("get a", REFUSED);
    let _process = Following::start(
        swarm.script(&format!("exec $SKEP lab exec --name {} node1 -- busybox httpd -f -p 80", swarm.lab.name())),
    );
    swarm.soon("get a", "<TITLE>404");
    swarm.sh("docker service create -d --name a -e NAME=a echo $SERVER").ok();
    swarm.lab.await_running("a", 1);
    swarm.sh("docker service update -d --label-add skep.http=a a").ok();
    swarm.soon("get -k https://a", "name=a");
    swarm.says("docker info", "WARNING: the proxy leaves port 80 to the process busybox");
    swarm.says("skep network doctor", "On node1 the proxy leaves port 80 to the process busybox");
    swarm.lab.on(1, &["pkill", "-x", "busybox"]).ok();
    swarm.soon("get a", "name=a");

    for publish in ["80:80", "mode=host,published=80,target=80"] {
        swarm.create("own", 1, &format!("--restart-condition none -p {publish}"));
        swarm.soon("get a", "name=own");
        swarm.says("skep explain a", "does not have port 80, because the service own publishes it");
        swarm.says("get -k https://a; docker service rm own", "name=a");
        swarm.soon("get a", "name=a");
    }
    swarm.sh("docker run -d --name own -e NAME=container -p 80:80 echo $SERVER").ok();
    swarm.soon("get a", "name=container");
    swarm.soon("docker info", "leaves port 80 to a container");

    swarm.sh("docker rm -f own; docker service create -d --no-resolve-image --name edge --replicas 0 traefik:v3").ok();
    swarm.soon("get -k https://a", REFUSED);
    swarm.says("skep explain a", "The proxy is off, because the service edge goes first.");
    swarm.sh("skep proxy set enabled").ok();
    swarm.soon("get a", "name=a");
    swarm.sh("skep proxy unset enabled; docker service rm edge a").ok();
    swarm.soon("get a", REFUSED);
    swarm.soon("skep proxy set enabled; get a", "404");
    swarm.says("docker swarm leave --force; get a", REFUSED);
}

#[test]
fn what_is_not_understood_is_named_and_opens_nothing() {
    let Some(swarm) = Swarm::start(1, 0) else { return };
    swarm.create("a", 1, "-e VIRTUAL_HOST=a -l skep.network.allow-from=none");
    swarm.create("admin", 1, "-l skep.http=a/admin -l skep.http.middlewares=login");
    swarm.soon("get a", "name=a");
    swarm.soon("get a/admin", "404");
    swarm.says("skep explain admin", "there is no middleware login");
    swarm.says("skep proxy ls", "WARNING: admin: there is no middleware login");
    let login = "skep proxy set http.middlewares.login.basicauth.usersfile=/run/secrets/users";
    swarm.sh(login).fails("there is no secret users with the label skep.proxy=file");
    swarm.says("skep proxy set --api.insecure --docker.swarmMode ''", "api.insecure is not needed");
    swarm.sh("skep proxy set --providers.redis.db=1").fails("providers.redis.db: unknown or unsupported option");
    swarm.sh("skep proxy unset tls").fails("there is no setting tls");
    swarm.sh(r"printf '\357\273\277ann:%s\r\n' $(openssl passwd -apr1 'a rather long päss:word') | docker secret create -l skep.proxy=file users -").ok();
    swarm.sh(&format!("{login}; docker swarm update --task-history-limit 3")).ok();
    swarm.soon("get -u 'ann:a rather long päss:word' a/admin", "name=admin");
    // The leader renews its verdict on the site a moment after the proxy has the route.
    swarm.soon("skep explain admin", "Nothing is wrong");
    for (label, error) in [
        ("http=a:80", "the task's port goes into skep.http.port"),
        ("east-west.allow=x", "skep.east-west: a value is required"),
    ] {
        swarm.sh(&format!("docker service update -d --label-add skep.{label} a")).fails(error);
    }
    swarm.create("misplaced", 0, "--container-label skep.http=b");
    swarm.says("skep explain misplaced", "move them to deploy.labels");
    swarm.sh("docker service rm a admin misplaced").ok();
    swarm.soon("docker network rm net && echo removed", "removed");
}

#[test]
fn the_doctor_finds_a_firewall_before_the_proxy() {
    let Some(swarm) = Swarm::start(1, 1) else { return };
    swarm.soon("skep proxy set enabled; TO=$NODE2 get a", "404");
    swarm
        .lab
        .on(2, &["nft", "table ip own { chain in { type filter hook input priority 0; tcp dport 80 drop; }; }"])
        .ok();
    swarm.says("skep network doctor", "The proxy's port 80/tcp of node2 cannot be reached from node1");
}
