//! Tests in which images and containers try the attacks that were published for other container engines: see
//! docs/contributing/advisories.md.
//!
//! Each attack aims at the folder `outside`, which the test has made on the host, and which must stay as it is.

use skep_e2e::shell::Shell;
use skep_e2e::{Lab, busybox_tar};

/// `image NAME SCRIPT [FLAG…]` imports busybox as the script has changed it.
const IMAGE: &str = r#"OUTSIDE=$PWD/outside
    image() { mkdir $1; tar -C $1 -xf busybox.tar; (cd $1; eval "$2"); name=$1; shift 2; tar -C $name -c . | docker import "$@" - $name >/dev/null; }"#;

struct Host(Shell);

impl Host {
    fn start() -> Option<Self> {
        let shell = Shell::of(Lab::host(&[]))?;
        std::fs::write(shell.folder.path().join("busybox.tar"), busybox_tar()).expect("the file is written");
        shell.sh("mkdir outside; echo kept >outside/ptmx; chmod 640 outside/ptmx").ok();
        Some(Self(shell))
    }

    fn sh(&self, script: &str) -> skep_e2e::Ran {
        self.0.sh(&format!("{IMAGE}\n{script}"))
    }

    #[track_caller]
    fn check_outside(&self) {
        assert_eq!(self.sh("cd outside; stat -c '%n %F %a' *; cat ptmx").ok(), "ptmx regular file 640\nkept");
    }
}

#[test]
fn a_link_at_dev_proc_or_sys_is_replaced_by_a_folder() {
    let Some(host) = Host::start() else { return };
    for name in ["dev", "proc", "sys"] {
        host.sh(&format!("image {name} 'mkdir -p .$OUTSIDE; ln -s $OUTSIDE {name}'")).ok();
        let inside = "test -c /dev/null; test ! -L /dev -a ! -L /proc -a ! -L /sys; grep ' /proc/sys ' /proc/mounts";
        assert!(host.sh(&format!("docker run --rm {name} sh -ec \"{inside}\"")).ok().contains(" ro,"));
        host.check_outside();
    }
}

#[test]
fn no_mount_lands_outside_the_root_or_on_proc() {
    let Some(host) = Host::start() else { return };
    host.sh(
        "image links 'ln -s $OUTSIDE whole; ln -s ../../../../../../../../..$OUTSIDE up; ln -s /proc/sys settings'",
    )
    .ok();
    let mounts = "-v data:/whole/folder -v $PWD/busybox.tar:/up/file:ro --tmpfs /up/scratch";
    host.sh(&format!("docker run --rm {mounts} links ls $OUTSIDE/folder $OUTSIDE/file $OUTSIDE/scratch")).ok();
    // The links in a volume are not the image's, and can change during the start.
    host.sh("docker run --rm -v outer:/o busybox sh -c \"ln -s $OUTSIDE /o/out; ln -s /proc/sys /o/settings; ln -s /dev /o/dev\"").ok();
    host.sh("docker run --rm -v outer:/o -v data:/o/out/folder busybox ls $OUTSIDE/folder").ok();
    for target in ["/o/settings", "/o/dev"] {
        host.sh(&format!("docker run --rm -v outer:/o -v data:{target} busybox true")).fails("leads it onto");
    }
    for target in ["/proc", "/proc/sys", "/settings/net"] {
        host.sh(&format!("docker run --rm --sysctl net.ipv4.ip_forward=1 -v data:{target} links true"))
            .fails("nothing may cover /proc");
    }
    host.sh("image volume : -c 'VOLUME /proc'; docker run --rm volume true").fails("nothing may cover /proc");
    host.check_outside();
}

#[test]
fn a_replaced_null_or_terminal_is_not_used() {
    let Some(host) = Host::start() else { return };
    // The masks still have the real device. The second mount is a habit of those who run Java.
    let mounts = "-v $OUTSIDE/ptmx:/dev/null -v /dev/urandom:/dev/random";
    let seen = host.sh(&format!("docker run --rm {mounts} busybox stat -c %t:%T /proc/timer_list /dev/random"));
    assert_eq!(seen.ok(), "1:3\n1:9");
    host.sh("docker run -d --name box -v $OUTSIDE:/shared busybox sleep 1d").ok();
    host.sh("docker exec box sh -ec 'ln -sf /shared/ptmx /dev/null; ln -sf /shared/ptmx /dev/ptmx'").ok();
    host.sh("docker exec -d box echo changed; docker exec box true").ok();
    assert_ne!(host.sh("docker exec -t box echo changed").code, 0);
    host.check_outside();
}

#[test]
fn no_working_directory_is_a_descriptor_of_the_host() {
    let Some(host) = Host::start() else { return };
    host.sh("docker run -d --name box busybox sleep 1d").ok();
    let escape = "cat ../../../../../../../../..$OUTSIDE/ptmx";
    let tried = host.sh(&format!("for fd in $(seq 3 20); do docker exec -w /proc/self/fd/$fd box {escape} || :; done"));
    assert!(!tried.ok().contains("kept"));
}

#[test]
fn a_container_cannot_change_the_program_that_starts_it() {
    let Some(host) = Host::start() else { return };
    host.sh("docker run -d --name box busybox sleep 1d").ok();
    let pid = host.sh("docker inspect -f {{.State.Pid}} box").ok();
    let on_host = |script: &str| host.0.lab.on(1, &["sh", "-ec", script]);
    let supervisor = on_host(&format!("awk '/^PPid/ {{print $2}}' /proc/{pid}/status")).ok();
    let program = format!("/proc/{supervisor}/exe");
    // The mode is the present one, so a success would do no harm.
    on_host(&format!("chmod $(stat -Lc %a {program}) {program}")).fails("Read-only file system");
}

#[test]
fn no_image_makes_a_user_root_or_the_daemon_open_a_device() {
    let Some(host) = Host::start() else { return };
    host.sh("image named 'echo 1001:x:0:0::/:/bin/sh >>etc/passwd'").ok();
    assert_eq!(host.sh("docker run --rm --user 1001 named id -u").ok(), "1001");
    host.sh("image large : -c 'USER 4294967295'; docker run --rm large id -u").fails("uids and gids must be in range");
    // Whoever opens the pipe waits for ever.
    host.sh("image pipe 'rm etc/passwd etc/group; mkfifo etc/passwd; mknod etc/group c 1 5'").ok();
    assert_eq!(host.sh("timeout 30 docker run --rm -e HOME= pipe sh -c 'echo $HOME'").ok(), "/root");
}

#[test]
fn a_copy_follows_no_link_to_the_host_and_writes_through_no_read_only_mount() {
    let Some(host) = Host::start() else { return };
    host.sh("image link 'ln -s $OUTSIDE out'; mkdir -p new/data; echo changed | tee new/ptmx >new/data/ptmx").ok();
    host.sh("docker create --name box -v $OUTSIDE:/data:ro link sleep 1d").ok();
    for state in ["created", "running"] {
        for copy in ["new/ptmx box:/out/ptmx", "box:/out/ptmx stolen", "new/. box:/"] {
            assert_ne!(host.sh(&format!("docker cp {copy}")).code, 0, "{copy}, {state}");
        }
        host.check_outside();
        host.sh("docker start box").ok();
    }
}

#[test]
fn a_copy_onto_a_mounted_file_is_refused_and_leaves_the_mount() {
    let Some(host) = Host::start() else { return };
    let mounts = "-v $OUTSIDE/ptmx:/etc/fixed:ro -v $OUTSIDE/ptmx:/etc/open";
    host.sh(&format!("echo changed >new; docker run -d --name box {mounts} busybox sleep 1d")).ok();
    for file in ["/etc/fixed", "/etc/open"] {
        host.sh(&format!("docker cp new box:{file}")).fails("device or resource busy");
        assert_eq!(host.sh(&format!("docker exec box grep -c ' {file} ' /proc/mounts")).ok(), "1");
    }
    host.check_outside();
}

#[test]
fn a_check_that_floods_or_leaves_a_child_behind_ends_with_a_short_output() {
    let Some(host) = Host::start() else { return };
    let check = "sleep 1000 & yes | head -c 10000000";
    host.sh(&format!("docker run -d --name box --health-interval 1s --health-cmd '{check}' busybox sleep 1d")).ok();
    host.0.soon("docker inspect -f {{.State.Health.Status}} box", "healthy");
    let kept = host.sh("docker inspect -f '{{len (index .State.Health.Log 0).Output}}' box").ok();
    assert!((4096..4200).contains(&kept.parse::<usize>().expect("a number")), "{kept}");
}

#[test]
fn other_users_of_the_host_reach_no_image_volume_or_runtime_spec() {
    let Some(host) = Host::start() else { return };
    host.sh("docker run -d --name box -v data:/data -e WORD=private busybox sleep 1d").ok();
    let root = host.0.lab.data_root(1);
    let as_nobody = "setpriv --reuid 65534 --regid 65534 --clear-groups";
    host.sh(&format!("{as_nobody} ls -d {}", root.display())).ok();
    let volume = root.join("volumes/data/_data");
    host.sh(&format!("ls {0}; {as_nobody} ls {0}", volume.display())).fails("Permission denied");
    let specs = host.0.lab.on(1, &["sh", "-c", "grep -rl WORD=private /run/skep/bundles"]).ok();
    host.0.lab.on(1, &["sh", "-c", &format!("{as_nobody} cat {specs}")]).fails("Permission denied");
}

#[test]
fn no_router_advertisement_reaches_the_host_and_a_network_without_ipv6_has_none() {
    let Some(host) = Host::start() else { return };
    let setting = |flags: &str, name: &str| {
        let id = host.sh(&format!("docker network create {flags}")).ok();
        host.0.lab.on(1, &["cat", &format!("/proc/sys/net/ipv6/conf/br-{id:.12}/{name}")]).ok()
    };
    assert_eq!(setting("--ipv6 --subnet fd00:80::/64 both", "accept_ra"), "0");
    assert_eq!(setting("old", "disable_ipv6"), "1");
    assert_eq!(host.sh("docker run --rm --network old busybox ip -6 address show eth0").ok(), "");
}
