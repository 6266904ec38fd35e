//! Tests of what a Kubernetes pod needs from its host: pulling an image with a pull secret, mounting a `hostPath`, and
//! starting again after a reboot.

use skep_e2e::{Lab, Registry, busybox_tar};

use crate::kubernetes::cluster::Cluster;

#[test]
fn a_pod_waits_for_its_pull_secret_and_host_path_and_gets_the_newest_image() {
    let cluster =
        Cluster::of(Lab::up(&["--managers", "1", "--workers", "0", "--", "--insecure-registry", "node1:5000"]));
    let _registry = Registry::start_private(&cluster.lab);
    std::fs::write(cluster.folder.path().join("app.tar"), busybox_tar()).unwrap();
    cluster.write("pod.yaml", &include_str!("pods/host.yaml").replace("FOLDER", &cluster.sh("pwd").ok()));
    // The host keeps another image under the name of the pushed one.
    let push = "echo pushed >version; tar -rf app.tar version; docker import app.tar node1:5000/app
        docker login -u bee -p honey node1:5000; docker push node1:5000/app; docker tag busybox node1:5000/app";
    cluster.sh(push).ok();
    cluster.sh("kubectl apply -f pod.yaml").ok();
    cluster.soon("kubectl get pod agent", "ImagePull");
    let login = "--docker-server node1:5000 --docker-username bee --docker-password honey";
    cluster.sh(&format!("kubectl create secret docker-registry login {login}")).ok();
    cluster.soon("kubectl get pod agent -o json", "hostPath type check failed");
    cluster.write("awaited", "found\n");
    cluster.soon("kubectl get pod agent", "Completed");
    assert_eq!(cluster.sh("cat made/part/seen").ok(), format!("found pushed node1 {}", cluster.lab.address(1)));
}

/// Two of the pods are on the host's network. One listens only at the node's address, and one only at 127.0.0.1.
#[test]
fn pods_start_again_in_place_after_a_reboot_of_their_host() {
    let cluster = Cluster::new(1, 1);
    cluster.apply(include_str!("pods/reboot.yaml"));
    let readiness = "{.items[*].status.containerStatuses[0].ready}";
    cluster.await_value("pods", readiness, "true true true true");
    cluster.sh("kubectl delete statefulset db --cascade=orphan").ok();
    let uids = || cluster.get("pods", "{.items[*].metadata.uid}");
    let before = uids();

    cluster.lab.lab(&["kill", "node2"]).ok();
    cluster.soon("kubectl get node node2", "NotReady");
    cluster.lab.lab(&["start", "node2"]).ok();
    cluster.await_value("pods", "{.items[*].status.containerStatuses[0].restartCount}", "1 1 0 1");
    cluster.await_value("pods", readiness, "true true false true");
    cluster.await_value("pod once", "{.status.phase}", "Failed");
    assert_eq!(uids(), before);
    for pod in ["daemonset/agent", "db-0", "own"] {
        assert_eq!(cluster.exec(pod, "echo $(cat /www/disk /memory/story)").ok(), "disk disk memory", "{pod}");
    }
    let address = cluster.get("pod own", "{.status.podIP}");
    cluster.soon(&format!("kubectl exec db-0 -- wget -qO- http://{address}:8080/disk"), "disk");
}
