//! Tests of the containers in which a Dockerfile's `RUN` steps execute: their mounts, secrets, networks and limits, and
//! what they leave behind.

use std::io::{Read, Write};
use std::os::unix::net::UnixListener;

use skep_e2e::build::{Context, Protocol, STAMP, by_both_protocols};
use skep_e2e::{Following, LATER, Lab, eventually};

#[test]
fn mounts_leave_nothing_in_the_image() {
    // conformance: works | docker build with RUN --mount of bind and tmpfs | also by POST /build, where dockerd refuses it
    by_both_protocols(|context| {
        let steps = "RUN --mount=type=bind,target=/s,rw --mount=type=tmpfs,target=/t touch /s/n /t/n\n\
            RUN --mount=source=f,target=/deep/f --mount=from=busybox,source=/etc,target=/e cp /deep/f /e/group / && ! touch /e/n";
        context.on_busybox(steps, "").ok();
        assert_eq!(context.run("ls /"), "bin dev etc f group proc root sys tmp usr var");
        assert!(!context.path("n").exists());
        context.on_busybox("WORKDIR /t/src\nRUN --mount=type=tmpfs,target=/t touch n && test -e /t/src/n", "").ok();
        if !context.lab.is_dockerd() {
            context
                .build("FROM scratch\nCOPY --from=busybox /bin/busybox /\nRUN [\"/busybox\", \"true\"]", "-t bare")
                .ok();
            context.on_busybox("COPY --from=bare / /bare", "").ok();
            assert_eq!(context.run("ls -A /bare"), "busybox");
        }
    });
}

#[test]
fn cache_mounts_outlive_builds() {
    // conformance: works | docker build with RUN --mount=type=cache | shared, private and locked
    by_both_protocols(|context| {
        let steps = "ARG N\nRUN --mount=type=cache,target=/c echo $N >>/c/n; cp /c/n /n";
        for (flags, lines) in [("N=1", "1"), ("N=2", "1 2"), ("N=2 --no-cache", "2")] {
            context.on_busybox(steps, &format!("--build-arg {flags}")).ok();
            assert_eq!(context.run("cat /n; test ! -e /c/n"), lines);
        }
        for sharing in ["locked", "private"] {
            // `mkdir` fails if the other stage is in the same directory at the same time.
            let mount = format!("--mount=type=cache,target=/{sharing},sharing={sharing}");
            let stage = |name| {
                format!(
                    "FROM busybox AS {name}\nRUN {mount} cd /{sharing} && mkdir in && usleep 300000 && rmdir in && touch /{name}\n"
                )
            };
            context.build(&(stage("a") + &stage("b") + "COPY --from=a /a /"), "").ok();
        }
    });
}

#[test]
fn steps_have_their_networks_and_limits() {
    // conformance: works | docker build --network, --add-host, --shm-size, --ulimit
    by_both_protocols(|context| {
        let steps = "RUN --network=none ls /sys/class/net | grep -v -e sit -e tunl >/seen\n\
            RUN (hostname; grep -w db /etc/hosts; grep -c gate /etc/hosts; ulimit -n; stat -fc %b /dev/shm; ls -d /sys/class/net/e*) >>/seen";
        let flags = "--add-host db:10.1.2.3 --add-host gate:host-gateway --ulimit nofile=321:321 --shm-size 4m";
        context.on_busybox(steps, flags).ok();
        assert_eq!(context.run("cat /seen"), "lo buildkitsandbox 10.1.2.3 db 1 321 1024 /sys/class/net/eth0");
        context.on_busybox("RUN ip link show docker0", "--network host").ok();
        context.on_busybox("RUN --network=host true", "").fails("network.host is not allowed");
        if context.protocol == Protocol::Classic {
            // conformance: works | docker build --memory | by POST /build
            context
                .on_busybox("RUN dd if=/dev/zero of=/dev/null bs=64M count=1", "-m 16m --memory-swap 16m")
                .fails("code: 137");
        }
    });
}

#[test]
fn secrets_and_agents_reach_only_their_step() {
    let lab = Lab::host(&[]);
    let context = Context::buildkit(&lab);
    // conformance: works | docker build --secret | as a file or a variable
    let steps = format!(
        "RUN --mount=type=secret,id=t,env=T,required=true --mount=type=secret,id=t,uid=7 --mount=type=secret,id=absent \
         test $T = $(cat /run/secrets/t) && echo ${{#T}} $(stat -c %u:%a /run/secrets/*) >/seen\n{STAMP}"
    );
    let build = |value| {
        context.write("../secret", value);
        assert!(!context.on_busybox(&steps, "--secret id=t,src=../secret").ok().contains(value));
        context.run("cat /seen /stamp; test ! -e /run/secrets")
    };
    let first = build("twenty-letters-of-it");
    assert!(first.starts_with("20 7:400 "), "{first}");
    context.shell(&format!("! grep -rl -D skip twenty-letters {}/..", lab.data_root(1).display()));
    assert_eq!(build("another"), first);
    context.on_busybox(&steps, "--no-cache").fails("secret t: not found");

    // conformance: works | docker build --ssh
    let agent = UnixListener::bind(context.path("../agent")).unwrap();
    std::thread::spawn(move || {
        for mut client in agent.incoming().flatten() {
            // The agent protocol's answer for "no identities".
            while client.read(&mut [0; 256]).is_ok_and(|length| length > 0) {
                client.write_all(&[0, 0, 0, 5, 12, 0, 0, 0, 0]).unwrap();
            }
        }
    });
    lab.give_program("ssh", "/usr/bin/ssh-add");
    let file = "FROM ssh\nRUN --mount=type=ssh,required ssh-add -l | grep 'no identities'";
    context.build(file, "").fails("default");
    context.build(file, "--ssh default=../agent").ok();
}

/// Attacks on BuildKit and runc. Their target is a directory that this test made beside the context.
#[test]
fn no_step_reaches_the_hosts_files() {
    by_both_protocols(|context| {
        context.write("../host/file", "private");
        let host = context.path("../host").canonicalize().unwrap().display().to_string();
        // CVE-2024-23651: a link in place of a cache mount's source.
        let steps = format!(
            "RUN --mount=type=cache,id=c,target=/c ln -s {host} /c/sub\nRUN --mount=type=cache,id=c,source=sub,target=/c cat /c/file"
        );
        context.on_busybox(&steps, "").fails("");
        // CVE-2024-23652: the parent of a mount point becomes a link before the clean-up.
        context.shell("touch ../host/empty");
        context.on_busybox(&format!("RUN --mount=source=f,target=/p/empty mv /p /q; ln -s {host} /p; true"), "").ok();
        // CVE-2024-21626: a working directory that is a descriptor of the runtime.
        for descriptor in 5..10 {
            context
                .on_busybox(
                    &format!("WORKDIR /proc/self/fd/{descriptor}\nRUN cat ../../../../../../../..{host}/file"),
                    "",
                )
                .fails("");
        }
        // Links in the context, in a stage, in the destination and in an archive.
        context.shell(&format!("ln -s {host} out; tar cf evil.tar out; tar rf evil.tar --transform 's|^f|out/f|' f"));
        context.on_busybox("COPY out/file /", "").fails("not found");
        context
            .on_busybox(&format!("RUN ln -s {host} /l\nFROM busybox\nCOPY --from=0 /l/file /"), "")
            .fails("not found");
        context.on_busybox(&format!("RUN mkdir -p {host}; ln -s {host} /l\nCOPY d /l/\nADD evil.tar /"), "").ok();
        assert_eq!(context.shell("cd ../host; echo *; cat file"), "empty file\nprivate");
    });
}

#[test]
fn a_cancelled_or_killed_build_leaves_nothing() {
    by_both_protocols(|context| {
        let lab = context.lab;
        if lab.is_dockerd() {
            return;
        }
        let workspaces = lab.data_root(1).join("workspaces");
        let list = format!(
            "pgrep -xl sleep; grep -e /workspaces/ -e /bundles/ /proc/mounts; ls /sys/class/net | grep ^v; find {} /run/skep/bundles /run/skep/netns -mindepth 1 -maxdepth 1",
            workspaces.display()
        );
        let left = || lab.on(1, &["sh", "-c", &list]).stdout;
        context.on_busybox(STAMP, "").ok();
        let stamp = context.run("cat /stamp");
        context.write(
            "Dockerfile",
            &format!("FROM busybox\n{STAMP}\nRUN --mount=type=cache,target=/c --mount=target=/s /bin/sleep 600"),
        );
        for kills_daemon in [false, true] {
            let client = Following::start(context.command("build ."));
            eventually(LATER, "the step runs", || left().contains("sleep"));
            match kills_daemon {
                true => drop(lab.on(1, &["sh", "-c", "kill -9 $(cat /run/skep.pid)"]).ok()),
                false => client.interrupt(),
            }
            let mut seen = String::new();
            eventually(LATER, "nothing is left", || {
                if std::mem::replace(&mut seen, left()) != seen {
                    eprintln!("left by {:?}: {seen}", context.protocol);
                }
                seen.is_empty() && lab.docker(1, "info").code == 0
            });
        }
        context.on_busybox(STAMP, "").ok();
        assert_eq!(context.run("cat /stamp"), stamp);
    });
}
