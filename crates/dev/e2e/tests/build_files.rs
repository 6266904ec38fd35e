//! Tests of files in builds: which ones get into the image, and with which modes and capabilities.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use rustix::fs::XattrFlags;
use skep_e2e::build::{Context, Protocol, by_both_protocols};
use skep_e2e::{Lab, Ran};

const CAP_NET_BIND_SERVICE: u32 = 1 << 10;

#[test]
fn a_program_has_its_capabilities_on_every_node_and_after_a_copy_between_stages() {
    let lab = Lab::swarm(1, 1);
    lab.give_busybox();
    let context = Context::new(&lab, Protocol::Classic);
    context.shell("cp /bin/busybox .");
    // Revision 2 with the effective flag, then the permitted capabilities.
    let value = [0x0200_0001, CAP_NET_BIND_SERVICE, 0, 0, 0].map(u32::to_le_bytes).concat();
    rustix::fs::setxattr(context.path("busybox"), "security.capability", &value, XattrFlags::empty()).unwrap();
    context.shell("tar --xattrs --xattrs-include=security.capability -cf program.tar busybox");
    // `touch` stands for `setcap`: it puts the file with its capability into the step's layer.
    let steps = "ADD program.tar /opt\nFROM base\nRUN touch /opt/busybox\nCOPY --from=base /opt/busybox /copied/";
    context.build(&format!("FROM busybox AS base\n{steps}"), "").ok();
    let id = context.inspect("{{.Id}}");
    let check = |node: usize, program: &str| {
        let status = lab.docker(node, &format!("run --rm --user 1000 {id} {program} grep CapPrm /proc/self/status"));
        assert_eq!(status.ok(), format!("CapPrm:\t{CAP_NET_BIND_SERVICE:016x}"), "{program} on node {node}");
    };
    check(1, "/opt/busybox");
    // dockerd's nodes share no images.
    if lab.is_dockerd() {
        return;
    }
    lab.docker(1, "service create -d --stop-signal KILL --name app --mode global built sleep 600").ok();
    lab.await_running("app", 2);
    check(2, "/opt/busybox");
    check(1, "/copied/busybox");
    check(2, "/copied/busybox");
}

#[test]
fn the_dockerfile_may_be_outside_the_context_or_on_standard_input() {
    // conformance: works | docker build -f with a Dockerfile outside the context, and -f -
    by_both_protocols(|context| {
        context.write("../outside", "FROM busybox\nCOPY f /outside\n");
        context.docker("build -t built -f ../outside .").ok();
        assert_eq!(context.run("cat /outside"), "text of f");

        context.write("../input", "FROM busybox\nCOPY f /input\n");
        let mut build = context.command("build -t built -f - .");
        let output = build.stdin(File::open(context.path("../input")).unwrap()).output().unwrap();
        Ran::new("docker build -f - .".to_owned(), output).ok();
        assert_eq!(context.run("cat /input"), "text of f");
    });
}

#[test]
fn a_file_of_another_directory_with_the_same_path_size_and_time_never_gets_into_the_image() {
    by_both_protocols(|context| {
        // BuildKit takes the other file.
        if context.lab.is_dockerd() {
            return;
        }
        for version in ["3.1", "3.2"] {
            context.write(&format!("{version}/alpine/version"), version);
            context.write(&format!("{version}/alpine/Dockerfile"), "FROM busybox\nCOPY version /");
        }
        context.shell("touch -d '2026-01-01 10:00:00.123456789' 3.?/alpine/* 3.?/alpine");
        // conformance: differs | docker buildx build of a directory again | transfers every file that the build reads
        for (version, flags) in [("3.1", ""), ("3.2", ""), ("3.1", "--no-cache")] {
            context.docker(&format!("build -t built {flags} {version}/alpine")).ok();
            assert_eq!(context.run("cat /version"), version);
        }
    });
}

#[test]
fn directories_that_copy_creates_are_writable_only_by_their_owner() {
    by_both_protocols(|context| {
        let steps = "COPY --chmod=777 f /all/app/f\nCOPY --chmod=u=rw,go=r f /symbolic/app/f\n\
            COPY --chmod=4750 f /group/app/\nCOPY --chmod=777 d /tree/app";
        context.on_busybox(steps, "").ok();
        let modes = |paths: &str| context.run(&format!("stat -c %a {paths}"));
        assert_eq!(modes("/all /all/app /all/app/f"), "755 755 777");
        assert_eq!(modes("/symbolic /symbolic/app /symbolic/app/f"), "755 755 644");
        assert_eq!(modes("/group /group/app"), "750 750");
        assert_eq!(modes("/tree /tree/app /tree/app/s"), "755 755 777");
    });
}

#[test]
fn a_directory_of_the_context_has_its_mode_and_time_where_run_mounts_it() {
    by_both_protocols(|context| {
        context.shell("chmod 777 d; chmod 700 d/s; touch -d @1000000000 d");
        let mounts = "--mount=source=d,target=/d,rw --mount=source=d/s,target=/s --mount=target=/all";
        context.on_busybox(&format!("RUN {mounts} (stat -c %a /d /s /all; stat -c %Y /d) >/seen"), "").ok();
        assert_eq!(context.run("cat /seen"), "777 700 755 1000000000");
    });
}

#[test]
fn copy_with_link_leaves_the_links_and_modes_of_the_base_alone() {
    by_both_protocols(|context| {
        let steps = "RUN mkdir -m 1777 /real; ln -s real /linked\nCOPY --link f /real/g\nCOPY --link f /linked/";
        context.on_busybox(steps, "").ok();
        assert_eq!(context.run("stat -c %A /linked /real; ls /real"), "lrwxrwxrwx drwxrwxrwt f g");
    });
}

#[test]
fn a_download_has_its_decoded_name_and_content() {
    by_both_protocols(|context| {
        context.shell("gzip -k f");
        let packed = std::fs::read(context.path("f.gz")).unwrap();
        let server = TcpListener::bind((context.lab.machine_address(), 0)).unwrap();
        let address = server.local_addr().unwrap();
        std::thread::spawn(move || {
            for mut stream in server.incoming().flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                let head = "HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nConnection: close\r\n\r\n";
                let _ = stream.write_all(&[head.as_bytes(), &packed].concat());
            }
        });
        context.on_busybox(&format!("ADD http://{address}/jdk-21%2B35.txt /in/"), "").ok();
        assert_eq!(context.run("cat /in/jdk-21+35.txt"), "text of f");
    });
}
