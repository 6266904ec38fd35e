//! `skep adopt`, with a data root that dockerd wrote (`data/make-dockerd-root`).

use skep_e2e::{Lab, skep_binary};

#[test]
fn adopt_copies_images_volumes_networks_and_containers_once() {
    let lab = Lab::hosts(1);
    if lab.is_dockerd() {
        return;
    }
    let folder = tempfile::tempdir_in("/var/tmp").expect("a folder");
    let (root, skep) = (folder.path().to_str().expect("a path"), skep_binary());
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/dockerd-root.tar.gz");
    lab.on(1, &["tar", "--xattrs", "--xattrs-include=trusted.*", "-xf", archive, "-C", root]).ok();
    let adopt =
        |flags: &[&str]| lab.on(1, &[&[skep.to_str().expect("a path"), "adopt", "--from", root], flags].concat());

    let held = std::fs::File::open(folder.path().join("volumes/metadata.db")).expect("a database");
    held.lock().expect("the lock that dockerd holds");
    adopt(&[]).fails("stop it first");
    assert!(adopt(&["--dry-run"]).ok().contains("container db: would be copied"));
    assert_eq!(lab.docker(1, "volume ls -q").ok(), "");
    drop(held);

    // A damaged layer fails its image and containers. The next run completes the rest.
    let write_layer =
        |text: &str| lab.on(1, &["sh", "-c", &format!("echo {text} | tee {root}/overlay2/*/diff/layer")]).ok();
    write_layer("broken");
    adopt(&[]).fails("image app:1");
    write_layer("second");
    assert!(adopt(&[]).ok().contains("volume data: skipped"));
    assert!(!adopt(&[]).ok().contains("copied"));

    assert_containers_work(&lab);
}

#[test]
fn adopt_reads_containerds_image_store() {
    let lab = Lab::hosts(1);
    if lab.is_dockerd() {
        return;
    }
    let folder = tempfile::tempdir_in("/var/tmp").expect("a folder");
    let (root, skep) = (folder.path().to_str().expect("a path"), skep_binary());
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/dockerd-root-containerd.tar.gz");
    lab.on(1, &["tar", "--xattrs", "--xattrs-include=trusted.*", "-xf", archive, "-C", root]).ok();
    let adopt = || lab.on(1, &[skep.to_str().expect("a path"), "adopt", "--from", root]).ok();
    assert!(adopt().contains("image app:1: copied"));
    assert!(!adopt().contains("copied"));
    assert_eq!(lab.docker(1, "inspect -f {{.Config.Image}} db").ok(), "app:1");
    assert_containers_work(&lab);
}

fn assert_containers_work(lab: &Lab) {
    lab.docker(1, "start db").ok();
    let script =
        "echo $A $(cat /kept /gone /deleted /layer /replaced/* /ran /data/row; stat -c %u /data/row; hostname -i)";
    assert_eq!(
        lab.docker_words(1, &["exec", "db", "/sh", "-c", script]).ok(),
        "b image second written written 7 192.0.2.7"
    );
    assert_eq!(lab.docker(1, "start -a side").ok(), "written");
    assert_eq!(lab.docker(1, "inspect -f {{.Labels.team}} data own").ok(), "bees\nbees");
}
