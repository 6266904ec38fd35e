//! A pod's images, and what it takes from its host.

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
