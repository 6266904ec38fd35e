//! Tests of the Dockerfile language, with both BuildKit's protocol and the classic `POST /build`.

use skep_e2e::Lab;
use skep_e2e::build::{Context, Protocol, by_both_protocols};

#[test]
fn errors_name_the_line_and_the_cause() {
    // conformance: works | docker build, errors | the exit code, the faulty lines marked, suggestions
    by_both_protocols(|context| {
        let said = context.on_busybox("RUN echo a\nRUN exit 3", "-t failed").fails("code: 3");
        assert!(context.protocol == Protocol::Classic || said.contains("3 | >>> RUN exit 3"), "{said}");
        context.docker("image inspect failed").fails("No such image");
        let said = context.on_busybox("RUN echo a\nRUN true", "").ok();
        assert!(said.contains("CACHED") || said.contains("Using cache"), "{said}");
        context.on_busybox("RUNN x", "").fails("line 2: unknown instruction: RUNN (did you mean RUN?)");
        context.on_busybox("COPY missing /", "").fails("\"/missing\": not found");
        context.on_busybox("USER nobody\nRUN true", "").fails("unable to find user nobody");
        context.on_busybox("RUN [\"absent\"]", "").fails("executable file not found");
        if !context.lab.is_dockerd() {
            // conformance: differs | docker build with `# syntax=` | docker/dockerfile is built in and never pulled; other frontends are refused
            context.build("# syntax=docker/dockerfile:1\nFROM busybox\nRUN true", "").ok();
            context.build("# syntax=a/b\nFROM busybox", "").fails("the frontend a/b is not supported");
            context.on_busybox("COPY f t.tgz /x", "").fails("must be a directory and end with a /");
            context.on_busybox("RUN --security=insecure true", "").fails("security.insecure is not allowed");
        }
    });
}

#[test]
fn variables_have_their_scopes() {
    // conformance: works | docker build --build-arg, --label | with ARG, ENV and patterns
    by_both_protocols(|context| {
        let scopes = "ARG V=1\nFROM busybox\nRUN echo [$V] >/v\nARG V\nRUN echo [$V] $HTTP_PROXY >>/v";
        context.build(scopes, "").ok();
        assert_eq!(context.run("cat /v"), "[] [1]");
        context.build(scopes, "--build-arg V=2 --build-arg http_proxy=relay").ok();
        assert_eq!(context.run("cat /v"), "[] [2] relay");
        assert!(!context.docker("history --no-trunc built").ok().contains("relay"));
        let steps = "ARG A=x\nENV A=y\nRUN test $A = y\nENV a=1\nENV a=2 b=$a\nARG s=foobarbaz\n\
            ENV p=${s#f*b} q=${s%%b*} r=${s//ba/fo} t=${n:-w}\nLABEL one=$a two=file";
        context.on_busybox(steps, "--build-arg A=z --label two=flag").ok();
        assert_eq!(context.run("echo $b $p $q $r $t [$s]"), "1 arbaz foo fooforfoz w []");
        assert_eq!(context.inspect("{{.Config.Labels}}"), "map[one:2 two:flag]");
    });
}

#[test]
fn heredocs_are_scripts_and_files() {
    // conformance: works | docker build with heredocs | also by POST /build, where dockerd refuses them
    by_both_protocols(|context| {
        let steps = "RUN <<E\necho a>/x\necho b>>/x\nE\nCOPY <<\"E\" /y\n$HOME\nE\nARG V=v\nCOPY <<-E /z\n\t'$V'\n\tE\n\
            RUN <<E\n#!/bin/awk -f\nBEGIN { print 6*7 >\"/w\" }\nE\nRUN cat <<E >/u\n$V\nE";
        context.on_busybox(steps, "").ok();
        assert_eq!(context.run("cat /x /y /z /w /u"), "a b $HOME 'v' 42 v");
    });
}

#[test]
fn only_needed_stages_run_and_they_run_together() {
    // conformance: works | docker build --target | stages run in parallel
    by_both_protocols(|context| {
        let file = "FROM busybox AS bad\nRUN false\nFROM busybox AS ok\nRUN true";
        context.build(file, "").ok();
        context.build(file, "--target bad").fails("code: 1");
        // Each stage ends only when it sees the other one running.
        let stage = |own, other| {
            format!(
                "FROM busybox AS {own}\nRUN --mount=type=cache,target=/c touch /c/{own} /{own}; \
                 timeout 30 sh -c 'until [ -e /c/{other} ]; do usleep 10000; done'\n"
            )
        };
        context.build(&(stage("a", "b") + &stage("b", "a") + "FROM a\nCOPY --from=b /b /"), "").ok();
        assert_eq!(context.run("ls /a /b"), "/a /b");
    });
}

#[test]
fn copy_and_add_follow_dockers_rules() {
    // conformance: works | docker build with COPY and ADD | --from, --chown, --chmod, --link, --parents, --exclude, --unpack; gzip, bzip2, xz
    by_both_protocols(|context| {
        context.shell(
            "chmod 700 d d/s; chmod 600 d/b.md; ln -s d/a.txt link; tar cJf t.txz f; tar c f | busybox bzip2 >t.tbz",
        );
        let steps = "COPY d /x/\nCOPY --chown=1:2 --chmod=u=rwX,go=rX d /d\nCOPY --chown=alice:wheel link /new/name\n\
            ADD t.tgz t.txz /u/\nADD t.tbz /b\nRUN ln -s /x /to\nCOPY f none* /to\nCOPY --link d/*.md /l/\n\
            COPY --from=busybox /etc/group /x/";
        context.on_busybox(steps, "").ok();
        assert_eq!(context.run("ls /x; ls /u; ls /b; ls /l"), "a.txt b.md f group s d f f b.md");
        let owners = context.run("stat -c %u:%g:%a /d /d/s /d/b.md /x /x/s /new /new/name");
        assert_eq!(owners, "1:2:755 1:2:755 1:2:644 0:0:755 0:0:700 1000:10:755 1000:10:644");
        // dockerd 28 has these flags only in a frontend that it would have to pull.
        if !context.lab.is_dockerd() {
            let steps = "COPY --parents ./d/./s/*.txt /p/\nCOPY --exclude=*.md d /q/\nADD --unpack=false t.tgz /v/\n\
                COPY --parents **/*.md /r/";
            context.on_busybox(steps, "").ok();
            assert_eq!(
                context.run("find /p /q /r /v -type f | sort"),
                "/p/s/c.txt /q/a.txt /q/s/c.txt /r/d/b.md /v/t.tgz"
            );
        }
    });
}

#[test]
fn dockerignore_and_dockerfile_are_read_as_editors_save_them() {
    // conformance: works | docker build with .dockerignore | also with CRLF and a byte-order mark
    by_both_protocols(|context| {
        context.write("ü ß", "");
        context.write(".dockerignore", "\u{feff}*\r\n!f\r\n!ü ß");
        context.build("\u{feff}from busybox\r\n\tcopy\t. \\\r\n# note\r\n /c", "").ok();
        assert_eq!(context.run("cd /c; find . -type f | sort"), "./f ./ü ß");
        if context.protocol == Protocol::BuildKit {
            context.write("Dockerfile.dockerignore", "f\n*ocker*\nü*");
            context.on_busybox("COPY . /c", "").ok();
            assert_eq!(context.run("ls -A /c"), "d t.tgz");
        }
    });
}

#[test]
fn the_image_has_its_settings_and_triggers_run_once() {
    // conformance: works | docker build with ONBUILD, USER, WORKDIR, VOLUME, EXPOSE, HEALTHCHECK, SHELL, ENTRYPOINT
    by_both_protocols(|context| {
        context.on_busybox("ONBUILD RUN echo once >>/o", "-t base").ok();
        context.build("FROM base", "-t child").ok();
        context.build("FROM child\nUSER 5\nWORKDIR /w\nRUN touch k\nVOLUME /w\nRUN touch l", "").ok();
        assert_eq!(context.run("cat /o; stat -c %u /w k l"), "once 5 5 5");
        let steps =
            "EXPOSE 80 53/udp\nSHELL [\"sh\", \"-xc\"]\nENTRYPOINT top\nHEALTHCHECK --retries=2 CMD true\nSTOPSIGNAL 9";
        context.on_busybox(steps, "").ok();
        let shown = context.inspect(
            "{{with .Config}}{{len .ExposedPorts}} {{.Entrypoint}} {{.Healthcheck.Test}} {{.StopSignal}}{{end}}",
        );
        assert_eq!(shown, "2 [sh -xc top] [CMD-SHELL true] 9");
        assert!(!context.inspect("{{json .Config}}").contains("/bin/sh"), "ENTRYPOINT drops the base's CMD");
    });
}

#[test]
fn an_image_that_has_a_layer_twice_runs() {
    by_both_protocols(|context| {
        context.on_busybox("COPY f /\nRUN true\nRUN rm /f\nRUN true\nCOPY f /", "").ok();
        assert_eq!(context.run("cat /f"), "text of f");
    });
}

#[test]
fn the_classic_builder_keeps_the_rules_that_buildkit_dropped() {
    let lab = Lab::host(&[]);
    let context = Context::new(&lab, Protocol::Classic);
    // conformance: works | DOCKER_BUILDKIT=0 docker build with VOLUME, RUN [], unused build arguments
    let steps = "VOLUME /data\nRUN chown 1000 /data && env | grep ^HOSTNAME=";
    let said = context.on_busybox(steps, "--build-arg z=1 --build-arg a=2 --build-arg http_proxy=3").ok();
    assert!(said.contains("[Warning] One or more build-args [a z] were not consumed"), "{said}");
    context.on_busybox("VOLUME /etc/group", "").fails("cannot mount volume over existing file");
    context.build("FROM scratch", "").fails("No image was generated");
    let said = context.build("# nothing", "").fails("file with no instructions");
    assert!(said.contains("Error response from daemon"), "{said}");
    context.on_busybox("", "--platform foobar").fails("unknown operating system or architecture");

    let created = |steps: &str| {
        context.on_busybox(steps, "").ok();
        context.inspect("{{.Created}}")
    };
    let first = created("ENV a=1");
    assert_ne!(first, context.docker("image inspect -f {{.Created}} busybox").ok());
    assert_eq!(first, created("ENV a=1"), "a cached build has the same time");

    // conformance: works | docker commit --change ONBUILD
    lab.docker(1, "create --name box busybox touch /own").ok();
    lab.docker_words(1, &["commit", "--change", "ONBUILD RUN touch /triggered", "box", "base"]).ok();
    context.build("FROM base", "").ok();
    assert_eq!(context.run("ls /triggered"), "/triggered");
    lab.docker(1, "commit box plain").ok();
    context.build("FROM plain\nRUN []", "").ok();
    assert_eq!(context.run("ls /own"), "/own");
}

#[test]
fn buildkit_clients_get_its_environment() {
    let lab = Lab::host(&[]);
    let context = Context::buildkit(&lab);
    let file = "# check=error=true\nFROM busybox\nEXPOSE $PORT 82/\nWORKDIR /a/\n\
        RUN cat >/conf << 'END-CONF'\nlisten 80\nEND-CONF\nRUN [\"sh\", \"-c\", \"! grep HOSTNAME /proc/1/environ\"]";
    context.build(file, "").ok();
    assert_eq!(context.run("cat /conf"), "listen 80");
    assert_eq!(context.inspect("{{.Config.WorkingDir}} {{.Config.ExposedPorts}}"), "/a/ map[82/tcp:{}]");
}

#[test]
fn unused_stages_and_blank_images_are_found_by_buildx_check() {
    let lab = Lab::host(&[]);
    let context = Context::buildkit(&lab);
    let said = context.build("FROM busybox AS unused\nENV a=$b\nFROM busybox", "--check");
    assert!(said.code != 0 && said.stdout.contains("UndefinedVar"), "{}", said.stdout);
    let said = context.build("ARG BUILD_FROM\nFROM $BUILD_FROM", "--check").stdout;
    assert!(said.contains("InvalidDefaultArgInFrom") && said.contains("should not be blank"), "{said}");
}

/// Stages are planned recursively, and a stack that overflows ends the daemon.
#[test]
fn the_longest_chain_of_stages_is_built() {
    let lab = Lab::host(&[]);
    let context = Context::buildkit(&lab);
    context.write("a", "passed on");
    let stage = |number: u32| format!("FROM busybox AS s{number}\nCOPY --from=s{} /a /a\n", number - 1);
    let chain = String::from_iter((2..=100).map(stage));
    context.build(&format!("FROM busybox AS s1\nCOPY a /a\n{chain}"), "").ok();
    assert_eq!(context.run("cat /a"), "passed on");
}
