//! Tests of restoring single files from a snapshot, and of backing up bind-mounted folders and files of a host.

use skep_e2e::Lab;

use crate::backups::swarm::Swarm;
use crate::deploy::project::Project;

#[test]
fn one_path_is_listed_read_and_put_back_beside_newer_files() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target");
    swarm.create("db", "data", "busybox sleep 1d");
    let inside = |script: &str| swarm.sh(&format!("docker exec -w /data db.1 sh -ec \"{script}\"")).ok();
    inside("mkdir -p a/b c; echo old >'a/b/x y'; echo old >a/z; echo old >c/d; ln -s /etc/passwd link");
    inside("chown 1000:10 a/z; chmod 640 a/z");
    swarm.sh("skep backup now").ok();
    assert_eq!(swarm.sh("skep backup files -q data /a").ok(), "a/b\na/z");
    swarm.sh("skep backup cat data link").fails("no regular file");
    swarm.sh("skep backup cat data a/none").fails("has no a/none");

    inside("rm -r a/b c; echo new >a/z; echo new >a/later; ln -s $PWD c");
    swarm.sh("skep backup restore -f data --path 'a/b/x y'; skep backup restore -f data --path /a/z").ok();
    assert_eq!(inside("cat a/b/* a/z a/later a/.z.before-restore-*"), "old\nold\nnew\nnew");
    assert_eq!(inside("stat -c '%u:%g %a' a/z"), "1000:10 640");
    swarm.sh("skep backup restore -f data --path c/d").fails("cannot put c/d in place");
    assert!(!swarm.folder.path().join("d").exists(), "a task's link has led out of the volume");
}

#[test]
fn a_folder_a_mounted_disk_and_a_file_of_the_host_are_restored_and_that_is_undone() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    swarm.set_target("$PWD/target --schedule @yearly");
    let prepare = "mount -t tmpfs x /srv; cd /srv; mkdir folder disk; mount -t tmpfs x disk; touch file";
    swarm.lab.on(1, &["sh", "-ec", prepare]).ok();
    let volumes = "[/srv/folder:/folder, /srv/disk:/disk, /srv/file:/file]";
    let compose = format!("services: {{db: {{image: busybox, command: sleep 1d, init: true, volumes: {volumes}}}}}");
    let shop = Project::new(&swarm, "shop", &compose);
    shop.deploy(0);
    shop.inside("db", "echo -n old | tee /folder/x /disk/x /file");
    swarm.sh("skep backup now").ok();
    shop.inside("db", "echo -n new | tee /folder/x /folder/y /disk/x /disk/y /file");

    swarm.sh("skep backup restore -f --stack shop").fails("is a mount point");
    swarm.change("docker service scale -d shop_db=0");
    swarm.soon("docker ps -q | wc -l", "0");
    swarm.sh("skep backup restore -f --stack shop; docker service scale -d shop_db=1").ok();
    let read = "echo [$(docker exec shop_db.1 sh -c 'cat /folder/* /disk/* /file')]";
    swarm.soon(read, "[oldoldold]");
    swarm.sh("for name in $(skep volume ls -q); do skep volume undo $name; done").ok();
    swarm.soon(read, "[newnewnewnewnew]");
}

#[test]
fn a_folder_whose_disk_is_gone_is_no_backup_and_a_rehearsal_spares_a_share() {
    let Some(swarm) = Swarm::of(Lab::hosts(2)) else { return };
    swarm.sh("docker swarm init --advertise-addr $NODE1").ok();
    swarm.set_target("$PWD/target");
    let on = |host: usize, script: &str| swarm.lab.on(host, &["sh", "-ec", script]).ok();
    for host in [1, 2] {
        on(host, &format!("mount -t tmpfs x /srv; mkdir /srv/data; echo node{host} >/srv/data/rows"));
    }
    let compose = "services: {db: {image: busybox, command: sleep 1d, init: true, volumes: ['/srv/data:/data']}}";
    Project::new(&swarm, "shop", compose).deploy(0);
    swarm.sh("skep backup now").ok();
    on(1, "rm /srv/data/rows");
    swarm.sh("skep backup now").fails("has lost all its files");

    let recover = "DOCKER_HOST=$HOST2 skep backup recover $PWD/target --recovery-key-file key --advertise-addr $NODE2";
    swarm.sh(recover).fails("may be production's");
    assert_eq!(on(2, "cat /srv/data/rows; rm -r /srv/data"), "node2");
    swarm.sh(recover).ok();
    assert_eq!(on(2, "cat /srv/data/rows; echo trial >/srv/data/rows"), "node1");
    swarm.sh(&format!("{recover} --production --force")).ok();
    assert_eq!(on(2, "cat /srv/data/rows"), "node1");
}

#[test]
fn the_folders_of_two_hosts_with_one_path_are_not_restored_over_each_other() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 1)) else { return };
    swarm.set_target("$PWD/target");
    for host in [1, 2] {
        swarm.lab.on(host, &["sh", "-ec", "mount -t tmpfs x /srv; mkdir /srv/data; touch /srv/data/rows"]).ok();
        let folder = "--mount type=bind,src=/srv/data,dst=/data --label skep.volume.folders=/srv/data";
        let flags = format!("-d --no-resolve-image --name db{host} --constraint node.hostname==node{host} {folder}");
        swarm.sh(&format!("docker service create {flags} busybox sleep 1d")).ok();
    }
    swarm.soon("skep volume ls --format {{.State}} | xargs", "ready ready");
    swarm.sh("skep backup now").ok();
    // Each host keeps its own files, whichever node has the lower id.
    for host in [1, 2] {
        let plan = format!("DOCKER_HOST=$HOST{host} skep backup recover $PWD/target --recovery-key-file key --dry-run");
        let plan = swarm.sh(&plan);
        let refusal = plan.stdout.lines().find(|line| line.contains("has the files of another host"));
        assert!(refusal.is_some_and(|line| line.contains(&format!("The volume db{}_", 3 - host))), "{plan:?}");
    }
    swarm.sh("skep backup restore -f $(skep volume ls -q | grep db2) --node node1").fails("choose another node");
}

#[test]
fn the_folder_of_a_renamed_stack_comes_back_with_its_newest_files() {
    let Some(swarm) = Swarm::of(Lab::hosts(2)) else { return };
    swarm.sh("docker swarm init --advertise-addr $NODE1").ok();
    swarm.set_target("$PWD/target");
    for host in [1, 2] {
        swarm.lab.on(host, &["mount", "-t", "tmpfs", "x", "/srv"]).ok();
    }
    let compose = "services: {db: {image: busybox, command: sleep 1d, init: true, volumes: ['/srv/data:/data']}}";
    for name in ["shop", "store"] {
        let project = Project::new(&swarm, name, compose);
        project.exits(0, &format!("{} -p {name}", crate::deploy::project::DEPLOY));
        project.inside("db", &format!("echo {name} >>/data/rows"));
        swarm.sh(&format!("skep backup now --stack {name}; skep stack rm {name}")).ok();
    }
    let recover = "DOCKER_HOST=$HOST2 skep backup recover $PWD/target --recovery-key-file key --advertise-addr $NODE2";
    let plan = swarm.sh(recover).ok();
    assert!(!plan.contains("(5 bytes)"), "{plan}");
    assert_eq!(swarm.lab.on(2, &["cat", "/srv/data/rows"]).ok(), "shop\nstore");
}
