//! Measures the time to update a Kubernetes object while many clients watch objects of that kind. It compares a cluster
//! that has few such objects with one that has many.

use super::cluster::Cluster;
use crate::bench::Figures;

const WATCHES: usize = 100;
const FEW_OBJECTS: usize = 500;
const MANY_OBJECTS: usize = 5000;
const WRITES: usize = 200;

/// `send METHOD PATH TYPE` sends each line of its input as a body, all on one connection.
const FUNCTIONS: &str = r#"
url=http://localhost/api/v1/namespaces/default/configmaps
send() {
    while read -r body; do
        printf 'next\nfail\nunix-socket = api\nrequest = %s\nurl = %s\n' "$1" "$url$2"
        printf 'header = "Content-Type: application/%s"\ndata = %s\n' "$3" "$body"
    done | tail -n +2 | curl --fail-early -sSK - >/dev/null
}
mark() {
    echo '{"data":{"mark":"'"$1"'"}}' | send PATCH /map0 merge-patch+json
    timeout 120 sh -c "while grep -L $1 watch-* | grep -q .; do sleep 0.02; done"
}
"#;

pub(super) fn measure(cluster: &Cluster, out: &mut Figures) -> anyhow::Result<()> {
    cluster.run("setsid kubectl proxy --unix-socket api </dev/null >/dev/null 2>&1 &")?;
    cluster.run("timeout 60 sh -c 'until test -S api; do sleep 0.1; done'")?;
    let few = seconds_of_write(cluster, 0, FEW_OBJECTS)?;
    let many = seconds_of_write(cluster, FEW_OBJECTS, MANY_OBJECTS)?;
    for (name, value) in [
        (format!("{FEW_OBJECTS}_objects_s"), few),
        (format!("{MANY_OBJECTS}_objects_s"), many),
        ("growth".to_owned(), many / few),
    ] {
        out.entry(format!("kubernetes_watched_write_{name}")).or_default().push(value);
    }
    Ok(())
}

/// Adds objects up to `count`. The time runs until every watch has the last write.
fn seconds_of_write(cluster: &Cluster, existing: usize, count: usize) -> anyhow::Result<f64> {
    cluster.run(&format!(
        r#"{FUNCTIONS}
        seq -f '{{"metadata":{{"name":"map%g"}}}}' {existing} $(({count} - 1)) | send POST '' json
        version=$(curl -s --unix-socket api "$url?limit=1" | grep -oP '"resourceVersion": ?"\K\d+' | head -1)
        for number in $(seq {WATCHES}); do
            curl -sN --unix-socket api "$url?watch=1&resourceVersion=$version" </dev/null >watch-$number 2>&1 &
            echo $!
        done >watchers
        mark begin{count}"#
    ))?;
    let seconds = cluster.seconds(&format!(
        r#"{FUNCTIONS}
        seq -f '{{"data":{{"number":"%g"}}}}' 2 {WRITES} | send PATCH /map0 merge-patch+json
        mark end{count}"#
    ))?;
    cluster.run("kill $(cat watchers)")?;
    Ok(seconds / WRITES as f64)
}
