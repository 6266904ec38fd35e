//! Tests of `skep adopt`, which copies images, volumes, networks and containers from dockerd's data root into skep. The
//! script `data/make-dockerd-root` made the data roots for these tests.

use skep_e2e::shell::Shell;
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
fn adopt_takes_no_copy_that_may_be_outdated_and_skips_only_what_is_equal() {
    let lab = Lab::hosts(1);
    if lab.is_dockerd() {
        return;
    }
    let folder = tempfile::tempdir_in("/var/tmp").expect("a folder");
    let (root, skep) = (folder.path().to_str().expect("a path"), skep_binary());
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/dockerd-root.tar.gz");
    lab.on(1, &["tar", "--xattrs", "--xattrs-include=trusted.*", "-xf", archive, "-C", root]).ok();
    let in_root = |script: &str| lab.on(1, &["sh", "-ec", &format!("cd {root}; {script}")]);
    let adopt = |flags: &str| in_root(&format!("{} adopt --from . {flags}", skep.display()));
    let row = |volume: &str| std::fs::read_to_string(lab.volume_data(1, volume).join("row")).ok();

    in_root("mkdir swarm; touch swarm/docker-state.json").ok();
    adopt("--current date").fails("dockerd has no volume");
    adopt("--skip data").fails("takes KIND/NAME");
    adopt("").fails("volume data: it may be outdated");
    adopt("--skip volume/data").fails("container db: its volume data is not adopted");
    assert_eq!(row("data"), None);
    lab.docker(1, "volume create data").ok();
    assert!(adopt("--current data").ok().contains("volume data: copied"));
    assert!(!adopt("").ok().contains("copied"));

    // dockerd has run again. The row keeps its size and its time.
    in_root("row=volumes/data/_data/row; touch -r $row then; echo changed >$row; touch -r then $row").ok();
    adopt("--current data").fails(r#"volume data: skep has other data under this name ("./row" has other content)"#);
    adopt("--skip volume/data").ok();
    assert!(adopt("--current data --replace data --dry-run").ok().contains("volume data: would be replaced"));
    lab.docker(1, "start db").ok();
    adopt("--current data --replace data").fails("the container db uses skep's volume");
    assert_eq!(row("data").as_deref(), Some("written\n"));
    lab.docker(1, "stop -t 0 db").ok();
    assert!(adopt("--current data --replace data --skip container/db").ok().contains("in the volume data-replaced"));
    assert_eq!(row("data-replaced").as_deref(), Some("written\n"));
    lab.docker(1, "start db").ok();
    assert_eq!(lab.docker_words(1, &["exec", "db", "/sh", "-c", "cat /data/row; echo again >/ran"]).ok(), "changed");

    adopt("").fails("container db: skep has another container with this name");
    in_root("sed -i s/A=b/A=c/ containers/*/config.v2.json").ok();
    lab.docker(1, "tag base app:1").ok();
    assert!(adopt("").fails("(Env differs)").contains("skep has another image as app:1"));
}

#[test]
fn adopt_names_the_import_for_a_volume_whose_home_is_another_node() {
    let Some(shell) = Shell::of(Lab::swarm(1, 1)) else { return };
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/dockerd-root.tar.gz");
    shell.sh(&format!("mkdir root newer; tar --xattrs --xattrs-include='trusted.*' -xf {archive} -C root")).ok();
    shell.lab.give_busybox();
    shell.sh("touch newer/orders; skep volume import data newer --node node2").ok();
    shell.soon("docker run --rm -v data:/data busybox true 2>&1", "node2");
    let refusal = shell.sh("skep lab exec --name $LAB node1 -- $SKEP adopt --from $PWD/root").fails("another node");
    let mut quoted = refusal.split('`');
    let advice = quoted.find(|text| text.starts_with("skep volume import")).expect("a command");
    shell.sh(advice).ok();
    shell.says("skep volume export data - | tar -xO", "written");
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
