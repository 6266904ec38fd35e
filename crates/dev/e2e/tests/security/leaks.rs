//! Tests that secrets do not leak. The test stores secrets in every possible way, and makes the services that use the
//! secrets fail. Then it searches everything that a role other than admin can read. Ordinary variables have the same
//! mark, and a log has one of its own, which only `read-only` may find.
//!
//! The search covers the API routes in `routes.txt`, and the routes that Kubernetes API discovery lists. A unit test
//! keeps `routes.txt` complete.

use std::collections::BTreeSet;

use crate::deploy::project::Project;
use crate::kubernetes::cluster::Cluster;
use crate::operations::setup::{ACCOUNT, CREATE, Inbox};

/// Every value has the mark, which is `$M` in scripts. The other patterns are its three forms in base64.
const SEARCH: &str = "grep -raoE '(PlantedSecret|UGxhbnRlZFNlY3Jl|YW50ZWRTZWNy|bGFudGVkU2VjcmV0).{0,60}'";

const BANK: &str = r#"
x-box: &box {image: busybox, secrets: [file, variable], stop_signal: KILL}
services:
  db:
    <<: *box
    command: [sh, -c, 'exec sh -c "sleep 1d; true" --password=$$(cat /run/secrets/file)']
    volumes: ['./conf:/c:ro', 'data:/d']
  built: {build: {context: ., secrets: [file], args: [COLOUR]}, command: sleep 1d}
  plain:
    <<: *box
    command: [sh, -c, 'echo error Planted$${LOG}; sleep 1d', $COLOUR]
    environment: [COLOUR, LOG=Log]
    healthcheck: {test: 'test $COLOUR', interval: 1s}
    configs: [colour]
  crash: {<<: *box, command: [sh, -c, 'echo error Planted$${LOG}; false'], environment: [LOG=Log], restart: always}
  sick:
    <<: *box
    command: sleep 1d
    healthcheck: {test: 'cat /run/secrets/*; test ! -e /broken', interval: 1s, retries: 1}
  hooked: {<<: *box, command: sleep 1d, post_start: [{command: [sh, -c, 'cat /run/secrets/file; false']}]}
  dumped:
    <<: *box
    command: sleep 1d
    volumes: ['rows:/d']
    labels: {skep.backup.hook: 'cat /run/secrets/file >&2; false'}
  typo: {<<: *box, command: /run/secrets/file, restart: always}
volumes: {data: , rows: }
configs: {colour: {content: $COLOUR}}
secrets: {file: {file: key}, variable: {environment: KEY}}"#;

/// Settings of a pod's container that has the Secret `key` as the variable `KEY`.
const PODS: [(&str, &str); 7] = [
    ("word", "command: ['serve --password=$(KEY)']"),
    ("path", "command: ['/$(KEY)']"),
    ("argument", "command: [sh, -c, 'sleep 1d; true', '$(KEY)']"),
    ("part", "command: [sleep, 1d], volumeMounts: [{name: work, mountPath: /w, subPathExpr: '$(UP)'}]"),
    ("probe", "command: [sleep, 1d], readinessProbe: {periodSeconds: 1, exec: {command: ['$(KEY)']}}"),
    ("loud", "command: [sleep, 1d], readinessProbe: {periodSeconds: 1, exec: {command: [sh, -c, 'echo $KEY; false']}}"),
    ("shared", "command: ['serve $(KEY)']"),
];

/// Each line is run by itself. Those with `!` are refused.
const PLANTING: &str = r#"
skep proxy set $ACME.caserver=http://$DEAD $ACME.eab.kid=a $ACME.eab.hmacencoded=$M $ACME.dnschallenge.hook=http://$DEAD/$M
cd bank; echo $M-file >key; echo $M-conf >conf; printf "KEY=$M-variable\nCOLOUR=$M-plain\n" >.env; skep deploy -d
cd bank; echo $M-other >key; skep deploy -d
skep env set -p later --secret KEY=$M-kept; skep preview enable -p bank --domain try.test
cd bank; skep env set --preview all COLOUR=$M-red
cd bank; skep env set --preview all --secret KEY=$M-preview; skep deploy -d --preview a db
echo $M-plain | docker secret create plain -
echo "{{ $M }}" | docker secret create --template-driver golang template -
echo '{{ secret "plain" | secret }}' | docker config create --template-driver golang template -
$CREATE --name template --secret template busybox true
$CREATE --name config --secret plain --config template busybox true
echo $M-users | docker secret create -l skep.proxy=file users -
echo $M-first | docker secret create rotated -; echo $M-next | skep secret set rotated -
! echo $M-pem | docker secret create -l skep.proxy=certificate pem -
$CREATE -l skep.http=shop.example.com -l skep.http.middlewares=door -l traefik.http.middlewares.door.basicauth.usersfile=users skep/whoami
mkdir login; echo "{\"auths\": {\"$DEAD\": {\"auth\": \"$(printf u:$M | base64)\"}}}" >login/config.json
DOCKER_CONFIG=login $CREATE --name pulled --with-registry-auth $DEAD/private
echo $M-password | skep account create bob --role read-only --password-stdin
skep settings set oidc.issuer=https://$DEAD oidc.client-secret=$M-oidc alerts.heartbeat=http://$DEAD/$M-beat
skep settings set alerts.slack=http://$DEAD/$M-slack alerts.smtp=smtp://u:$M@$DEAD alerts.mail-to=a@a.test
echo $M-git >git; ! timeout 3 $SKEP deploy -p git --git http://$DEAD/a --git-credentials-file git
! AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=$M timeout 3 $SKEP backup target set s3:http://$DEAD/bucket
kubectl create secret generic key --from-literal=KEY=$M-pod --from-literal=UP=../$M --from-literal=auth=$M --save-config
kubectl create secret generic tls --type kubernetes.io/tls --from-literal=tls.crt=$M --from-literal=tls.key=$M
kubectl create secret docker-registry pull --docker-server $DEAD --docker-username u --docker-password $M
kubectl create configmap colours --from-literal=COLOUR=$M-map --save-config
kubectl run plain --image busybox --image-pull-policy Never --save-config --env COLOUR=$M --env LOG=Log -- sh -c 'echo Planted$LOG; sleep 1d' $M
kubectl run pull --image $DEAD/private --overrides '{"spec": {"imagePullSecrets": [{"name": "pull"}]}}'
kubectl create ingress door --rule 'pod.test/*=web:80,tls=tls' $NGINX/auth-type=basic $NGINX/auth-secret=key
"#;

fn plant(cluster: &Cluster, inbox: &Inbox) {
    const VARIABLES: &str = "M=PlantedSecret DEAD=$NODE1:9 ACME=certificatesresolvers.default.acme
        NGINX=--annotation=nginx.ingress.kubernetes.io";
    let url = format!("http://$MACHINE:{}", inbox.port);
    cluster.sh(&format!("{ACCOUNT}; skep settings set alerts.delay=1s alerts.webhook={url} alerts.discord={url}")).ok();
    Project::new(cluster, "bank", BANK).write(
        "Dockerfile",
        "FROM busybox\nARG COLOUR\nENV COLOUR=$COLOUR\nRUN --mount=type=secret,id=file wc /run/secrets/file",
    );
    for line in PLANTING.lines() {
        cluster.sh(&format!("{VARIABLES} CREATE='{CREATE}'; {line}")).ok();
    }
    for (name, settings) in PODS {
        let pod = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{shareProcessNamespace: {},
              volumes: [{{name: work, emptyDir: {{}}}}], containers: [{{name: c, image: busybox, imagePullPolicy: Never,
              envFrom: [{{secretRef: {{name: key}}}}], {settings}}}]}}}}",
            name == "shared"
        );
        cluster.kubectl_with_input(&["apply", "-f", "-"], &format!("---\n{pod}")).ok();
    }
}

/// Returns every route of the Docker API with every object that it can name.
fn docker_paths(cluster: &Cluster) -> BTreeSet<String> {
    const QUERIES: [&str; 2] =
        ["stream=0&one-shot=1", "stream=0&one-shot=1&stdout=1&stderr=1&all=1&since=1&q=a&from=1&to=2"];
    let objects = [
        ("containers/{", "docker ps -aq"),
        ("services/{", "docker service ls -q"),
        ("tasks/{", "docker node ps -q"),
        ("secrets/{", "docker secret ls -q"),
        ("configs/{", "docker config ls -q"),
        ("images/{", "docker images -aq"),
        ("volumes/{", "docker volume ls -q"),
        ("stacks/{", "echo bank default"),
        ("", "echo node1"),
    ]
    .map(|(part, script)| (part, cluster.sh(script).ok()));
    let lines = include_str!("../operations/routes.txt").lines().filter(|line| line.starts_with('/'));
    // That route would ask a registry.
    let routes = lines.filter_map(|line| line.split(' ').next()).filter(|route| !route.starts_with("/distribution"));
    let mut paths = BTreeSet::new();
    for route in routes {
        let (_, names) = objects.iter().find(|(part, _)| route.contains(part)).expect("the last fits all");
        for name in names.split_whitespace() {
            let path =
                Vec::from_iter(route.split('/').map(|part| if part.starts_with('{') { name } else { part })).join("/");
            paths.extend(QUERIES.map(|query| format!("{path}?{query}")));
        }
    }
    paths
}

/// Saves the answers that `$ROLE` gets. The time limit ends the streams.
const READING: &str = "set +e; socket=${DOCKER_HOST#unix://}
    curl -sNZ --parallel-max 6 -m 4 -K requests --unix-socket ${socket%/*}/skep/readonly.sock \\
        --oauth2-bearer $(skep token create $NAME --role $ROLE)
    skep kubeconfig --role $ROLE >$NAME; export KUBECONFIG=$NAME; exec >seen/$NAME-kubernetes 2>&1
    for kind in $(kubectl api-resources --verbs list -o name); do kubectl get -A -o json $kind; done
    kubectl describe -n default pods; timeout 2 kubectl get -A -o json --watch pods
    for pod in $(kubectl get -n default pods -o name); do kubectl logs -n default $pod; done";

#[test]
fn no_lesser_role_log_or_alert_has_a_planted_secret() {
    let cluster = Cluster::new(1, 0);
    let inbox = Inbox::start(&cluster.lab, Inbox::http);
    plant(&cluster, &inbox);
    for failing in ["bank", "template", "config", "word"] {
        cluster.soon("skep alert ls", failing);
    }
    cluster.soon("docker exec bank_dumped.1 echo runs", "runs");
    cluster.soon("docker service ls --filter name=bank_sick", " 1/1 ");
    cluster.sh("for id in $(docker ps -qf name=bank_sick); do docker exec $id touch /broken; done").ok();
    cluster
        .sh("docker exec bank_db.1 true --password=PlantedSecret; mkdir target; skep backup target set $PWD/target --schedule off")
        .ok();
    cluster.sh("skep backup now bank_rows").fails("***");
    for failing in ["bank_sick", "bank_hooked", "bank_rows"] {
        inbox.gets(&[failing]);
    }
    cluster.soon(&format!("docker top bank_db.1 >of-admin; {SEARCH} of-admin"), "Planted");

    let as_operator = "socket=${DOCKER_HOST#unix://}; token=$(skep token create own --role operator:bank)
        get() { curl -s --unix-socket ${socket%/*}/skep/readonly.sock --oauth2-bearer $token http://d/containers/$1/json; }";
    let names = "$(docker ps -aqf name=bank_sick) $(docker service ps -q bank_sick)";
    let seen = cluster.sh(&format!("{as_operator}; for name in {names}; do get $name; done")).ok();
    assert!(seen.contains("PlantedSecret") && seen.contains("No such container"), "{seen}");
    let own = "socket=${DOCKER_HOST#unix://}; token=$(skep token create reader --role operator:bank)
        get() { curl -s --unix-socket ${socket%/*}/skep/readonly.sock --oauth2-bearer $token http://d/$1; }";
    cluster
        .sh(&format!(
            "{own}; get services/bank_plain | grep -q COLOUR=Planted; get skep/logs | grep -q PlantedLog
        get containers/bank_plain.1/logs?stdout=1 | grep -qa PlantedLog"
        ))
        .ok();

    cluster.sh("mkdir seen").ok();
    let paths = docker_paths(&cluster);
    for (name, role) in [("viewer", "read-only"), ("stranger", "operator:shop")] {
        let requests = paths
            .iter()
            .map(|path| format!("url=\"http://d{path}\"\noutput=\"seen/{name}{}\"\n", path.replace('/', "_")));
        cluster.write("requests", &String::from_iter(requests));
        cluster.sh(&format!("NAME={name} ROLE={role}; {READING}"));
    }
    cluster.write("seen/alerts", &inbox.all());
    cluster
        .sh(&format!(
            "cd seen; skep timeline >timeline; root={}; cp $root/audit.log $root/../*.log .",
            cluster.lab.data_root(1).display()
        ))
        .ok();
    cluster.sh("cd seen; grep -q 'not found in' viewer_tasks*; grep -q 'not found in' viewer-kube*; grep -q Processes stranger_*").ok();
    let found = cluster.sh(&format!("{SEARCH} seen")).stdout;
    assert!(found.is_empty(), "{found}");
    let with_log = cluster.sh("cd seen; grep -la PlantedLog *").ok();
    for source in ["_containers_", "_services_", "_tasks_", "_skep_logs", "_skep_timeline", "-kubernetes"] {
        assert!(with_log.contains(&format!("viewer{source}")), "{source}: {with_log}");
    }
    assert!(!with_log.contains("stranger"), "{with_log}");
}
