//! Tests each kind of backup target: a folder, SFTP and S3. A restored volume must keep every detail of its files, and
//! a new swarm must be able to recover a stack from its backups.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use skep_e2e::Lab;

use crate::backups::servers::Target;
use crate::backups::swarm::Swarm;

const STACK: &str = "
version: '3.8'
services:
  db: {image: busybox, command: sleep 1000000, stop_grace_period: 100ms, volumes: ['files:/data'], secrets: [word]}
volumes:
  files:
secrets:
  word: {file: word}
";
const VOLUME: &str = "shop_files";

/// Makes hard links, holes, ACLs, capabilities, owners that no host knows, and a name that is not UTF-8.
const FILL: &str = r#"
    head -c 700000 /dev/urandom >large; echo name >"$(printf 'latin-\351 "quoted"')"
    truncate -s 4M sparse; echo island >>sparse; truncate -s 8M sparse
    mkdir -p a/b empty; echo linked >a/first; ln a/first a/b/second; chown 70:71 a/first
    ln -s /nowhere dangling; chown -h 72:73 dangling; mkfifo -m 640 fifo
    echo program >setuid; chown 1234:4321 setuid; chmod 6755 setuid
    echo program >capable; setcap cap_net_bind_service=ep capable
    echo private >acl; setfacl -m u:1234:rw acl; setfacl -d -m g:77:rx a
    chown 999:998 .; chmod 750 ."#;
const DESCRIBE: &str = r"export LC_ALL=C
    find . -printf '%p %y %m %U:%G %n %T@ %l\n' | sort; find . -type f -print0 | sort -z | xargs -0 sha256sum
    getcap capable; getfacl --numeric acl a";

impl Swarm {
    fn describe(&self, folder: &Path) -> String {
        self.sh(&format!("cd {}; {DESCRIBE}", folder.display())).ok()
    }

    /// Deploys the stack on the first host, and returns the description of its volume.
    fn deploy_shop(&self) -> String {
        self.write("shop.yml", STACK);
        self.sh("echo sesame >word; docker stack deploy --resolve-image never -c shop.yml shop").ok();
        self.lab.await_running("shop_db", 1);
        self.sh(&format!("cd {}; {FILL}", self.lab.volume_data(1, VOLUME).display())).ok();
        self.describe(&self.lab.volume_data(1, VOLUME))
    }

    #[track_caller]
    fn assert_restored(&self, host: usize, volume: &str, original: &str) {
        let data = self.lab.volume_data(host, volume);
        assert_eq!(self.describe(&data), original);
        let sparse = data.join("sparse").metadata().expect("the sparse file");
        assert!(sparse.blocks() * 512 < sparse.len() / 2, "the holes are filled");
    }

    /// Backs the volume up, and has restic and skep restore it beside the original.
    fn back_up_and_restore_as(&self, target: &Target, copy: &str, original: &str) {
        self.set_target(&target.for_skep);
        self.sh(&format!("skep volume backup {VOLUME}")).ok();
        // The upkeep that follows a backup has the repository's lock.
        self.await_upkeep(VOLUME);
        let report = self.restic(&target.for_restic, VOLUME, "check --read-data");
        assert!(report.contains("no errors were found"), "{report}");
        self.restic(&target.for_restic, VOLUME, &format!("restore latest --target restic-{copy}"));
        assert_eq!(self.describe(&self.folder.path().join(format!("restic-{copy}/_data"))), original);
        self.sh(&format!("skep volume restore {VOLUME} --force --as {copy}")).ok();
        self.assert_restored(1, copy, original);
    }
}

#[test]
fn a_volume_comes_back_whole_from_a_folder_and_from_sftp() {
    let Some(swarm) = Swarm::of(Lab::swarm(1, 0)) else { return };
    let original = swarm.deploy_shop();
    swarm.back_up_and_restore_as(&Target::folder(), "from-folder", &original);
    swarm.sh("skep backup-target rm --force").ok();
    swarm.back_up_and_restore_as(&swarm.start_sftp(1), "from-sftp", &original);

    let before = swarm.container(1, "shop_db");
    swarm.sh(&format!("docker exec {before} sh -c 'rm /data/large; echo mistake >/data/later'")).ok();
    swarm.sh(&format!("skep volume restore {VOLUME} --force")).ok();
    swarm.assert_restored(1, VOLUME, &original);
    swarm.lab.await_running("shop_db", 1);
    let after = swarm.container(1, "shop_db");
    assert_ne!(after, before);
    swarm.sh(&format!("docker exec {after} test -e /data/large")).ok();
    let aside = swarm.lab.data_root(1).join("volumes/.aside");
    assert_eq!(swarm.sh(&format!("cat {}/*/_data/later", aside.display())).ok(), "mistake");
}

#[test]
fn s3_and_the_recovery_key_give_a_new_swarm_the_stack_and_its_data() {
    let Some(mut swarm) = Swarm::of(Lab::hosts(2)) else { return };
    let target = swarm.start_s3(2);
    swarm.sh("docker swarm init --advertise-addr $NODE1").ok();
    let original = swarm.deploy_shop();
    swarm.back_up_and_restore_as(&target, "from-s3", &original);
    swarm.lab.lab(&["kill", "node1"]).ok();

    let new_host = format!("unix://{}", swarm.lab.socket(2));
    swarm.export("DOCKER_HOST", &new_host);
    let restore = format!("skep swarm restore --from {} --recovery-key-file key", target.for_skep);
    swarm.sh(&format!("{restore} --production --advertise-addr $NODE2")).ok();
    swarm.lab.await_node(2, 1, "Down");
    assert_eq!(swarm.container(2, "shop_db"), "", "the task waits for its data");
    swarm.sh("skep volume restore --all --force").ok();
    swarm.assert_restored(2, VOLUME, &original);
    swarm.soon("docker exec $(docker ps --quiet) cat /data/a/first /run/secrets/word", "linked\nsesame");
    swarm.sh("skep volume backup --stack shop").ok();
}
