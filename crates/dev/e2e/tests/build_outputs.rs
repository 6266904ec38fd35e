//! Tests of build inputs other than a local directory, and of build outputs other than the image store.

use std::fs::File;
use std::process::Command;

use skep_e2e::build::{Context, Protocol, by_both_protocols};
use skep_e2e::{Following, Lab, Registry, SOON, eventually};

/// Serves the context's directory on the host's own port 8000.
fn serve(context: &Context<'_>) -> Following {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/run/netns/skep-{}-node1", context.lab.name()));
    command.args(["busybox", "httpd", "-f", "-p", "8000"]).current_dir(context.path(""));
    let server = Following::start(command);
    eventually(SOON, "the server answers", || {
        context.lab.curl(&format!("{}:8000/f", context.lab.address(1))).code == 0
    });
    server
}

#[test]
fn files_and_contexts_are_downloaded() {
    // conformance: works | docker build with ADD of a URL, --checksum; a context or Dockerfile by URL or on standard input
    by_both_protocols(|context| {
        let (_server, url) = (serve(context), format!("http://{}:8000", context.lab.address(1)));
        let sum = context.shell("touch -d @1000000000 f; sha256sum f | cut -c-64");
        context.on_busybox(&format!("ADD --checksum=sha256:{sum} {url}/f /f\nADD {url}/t.tgz /t/"), "").ok();
        assert_eq!(context.run("stat -c %a:%Y /f; ls /t"), "600:1000000000 t.tgz");
        context
            .on_busybox(&format!("ADD --checksum=sha256:{} {url}/f /f", "0".repeat(64)), "")
            .fails("digest mismatch");
        context.on_busybox(&format!("ADD {url}/missing /"), "").fails("404");
        // dockerd fails on the answer "not modified" of this server.
        for text in ["new", "new", "newer"].into_iter().skip(context.lab.is_dockerd().into()) {
            context.shell(&format!("echo {text} >f; touch -d @5 f"));
            context.on_busybox(&format!("ADD {url}/f /"), "").ok();
            assert_eq!(context.run("cat /f"), text);
        }
        context.write("Dockerfile", "FROM busybox\nARG AT\nCOPY f $AT");
        context.shell("tar czf all.tgz Dockerfile f");
        let mut ways = vec![format!("{url}/all.tgz"), "-".to_owned()];
        ways.extend((context.protocol == Protocol::BuildKit).then(|| format!("-f {url}/Dockerfile .")));
        for (number, way) in ways.iter().enumerate() {
            let mut build = context.command(&format!("build -t built --build-arg AT=/{number} {way}"));
            let output = build.stdin(File::open(context.path("all.tgz")).unwrap()).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            assert_eq!(context.run(&format!("cat /{number}")), "newer");
        }
    });
}

#[test]
fn git_repositories_are_sources_and_contexts() {
    // conformance: works | docker build with ADD of a git repository, or one as the context | needs git on the host, as dockerd does
    by_both_protocols(|context| {
        context.write("d/Dockerfile", "FROM busybox\nCOPY a.txt /");
        context.shell(
            "cd d; git init -qb main; git add .; commit='git -c user.name=a -c user.email=a@b commit -qam x'; $commit; \
             git tag v1; echo later | tee a.txt >s/c.txt; $commit; git clone -q --bare . ../r.git",
        );
        let backend = format!(
            "#!/bin/sh\nGIT_HTTP_EXPORT_ALL=1 GIT_PROJECT_ROOT={} exec git http-backend",
            context.path("").display()
        );
        context.write("cgi-bin/git", &backend);
        context.shell("chmod +x cgi-bin/git");
        let (_server, url) = (serve(context), format!("http://{}:8000/cgi-bin/git/r.git", context.lab.address(1)));
        let steps = format!("ADD {url}#v1:s /g\nADD --keep-git-dir {url} /k\nADD {url} /n");
        context.on_busybox(&steps, "").ok();
        assert_eq!(context.run("ls -A /g; cat /g/* /k/a.txt; ls -d /*/.git"), "c.txt text of d/s/c.txt later /k/.git");
        let id = context.inspect("{{.Id}}");
        assert_eq!(context.docker("build -q .").ok(), id);
        context.on_busybox(&format!("ADD {url}#nothing /"), "").fails("nothing");
        context.docker(&format!("build -t built {url}#main")).ok();
        assert_eq!(context.run("cat /a.txt"), "later");
    });
}

#[test]
fn a_repository_leads_a_build_to_no_file_of_the_host() {
    let lab = Lab::host(&[]);
    let context = Context::buildkit(&lab);
    context.shell(
        "git='git -c user.name=a -c user.email=a@b -c protocol.file.allow=always'; \
         git init -qb main private; cd private; echo private >key; git add .; $git commit -qm x; cd ..; \
         git init -qb main r; cd r; ln -s $OLDPWD/private link; git add .; $git commit -qm x; git tag link; \
         $git submodule add -q $OLDPWD/private module; $git commit -qm x; git clone -q --bare . ../r.git",
    );
    let root = context.path("");
    context.write(
        "cgi-bin/git",
        &format!("#!/bin/sh\nGIT_HTTP_EXPORT_ALL=1 GIT_PROJECT_ROOT={} exec git http-backend", root.display()),
    );
    context.shell("chmod +x cgi-bin/git");
    let (_server, url) = (serve(&context), format!("http://{}:8000/cgi-bin/git/r.git", lab.address(1)));
    context.on_busybox(&format!("ADD {url}#main /r"), "").fails("transport 'file' not allowed");
    for folder in ["link", "../../private"] {
        context.on_busybox(&format!("ADD {url}#link:{folder} /r"), "").fails("has no directory");
    }
}

#[test]
fn targets_and_named_contexts_feed_other_builds() {
    let lab = Lab::host(&[]);
    let context = Context::buildkit(&lab);
    // conformance: works | docker build --build-context | directories, images, URLs; not oci-layout
    context
        .build(
            "FROM base\nCOPY --from=more c.txt /",
            "--build-context base=docker-image://busybox --build-context more=d/s",
        )
        .ok();
    assert_eq!(context.run("cat /c.txt"), "text of d/s/c.txt");
    // conformance: works | docker buildx bake | with linked targets, which compose uses for `service:` contexts
    context.write("base", "FROM busybox\nENV A=inherited\nCOPY f /");
    context.write("Dockerfile", "FROM first\nCOPY d/a.txt /");
    let targets = r#"{"target": {"base": {"dockerfile": "base", "tags": ["base"]},
        "app": {"contexts": {"first": "target:base"}, "tags": ["built"]}}}"#;
    context.write("docker-bake.json", targets);
    context.docker("buildx bake base app").ok();
    assert_eq!(context.run("cat /f /a.txt; echo $A"), "text of f text of d/a.txt inherited");
    assert_eq!(context.docker("run --rm base cat f").ok(), "text of f");
}

#[test]
fn results_go_to_directories_archives_and_registries() {
    let lab = Lab::host(&[]);
    let _registry = Registry::start_private(&lab);
    let context = Context::buildkit(&lab);
    // conformance: works | docker build --output of type local and tar
    context.shell("ln -s a.txt d/link; head -c 5000000 /dev/urandom >d/big; chmod 750 d/big");
    context.write("Dockerfile", "FROM scratch\nCOPY --chown=5:5 d /");
    context.docker("build -o ../out -o type=tar,dest=../out.tar .").ok();
    assert_eq!(context.shell("diff -r --no-dereference d ../out; stat -c %u:%a ../out/big"), "0:750");
    context.shell("tar xOf ../out.tar big | cmp - d/big");
    // conformance: works | docker build --push, --pull | with the client's logins
    context.write("Dockerfile", "FROM busybox\nCOPY f /");
    context.docker("build --push -t localhost:5000/app .").fails("no basic auth credentials");
    context.docker("login -u bee -p honey localhost:5000").ok();
    context.docker("build --push -t localhost:5000/app .").ok();
    let mut context = context;
    for protocol in [Protocol::Classic, Protocol::BuildKit] {
        context.protocol = protocol;
        context.docker("tag busybox localhost:5000/app").ok();
        context.build("FROM localhost:5000/app\nRUN cat /f", "--pull").ok();
    }
    if lab.is_dockerd() {
        return;
    }
    // conformance: works | docker build --output of type oci and docker
    for kind in ["oci", "docker"] {
        context.on_busybox(&format!("RUN echo {kind} >/kind"), &format!("-o type={kind},dest=../image.tar")).ok();
        context.docker("load -i ../image.tar").ok();
        assert_eq!(context.run("cat /kind"), kind);
    }
    // conformance: differs | docker build with several --platform, --provenance, --annotation | registries and archives get all; the image store keeps one platform's image
    context.write("Dockerfile", "FROM --platform=$BUILDPLATFORM busybox\nARG TARGETARCH\nRUN echo $TARGETARCH >/arch\nFROM scratch\nCOPY --from=0 /arch /");
    context.docker("build --platform linux/s390x,linux/riscv64 --provenance=true --annotation index:a=b --push -t localhost:5000/many .").ok();
    // buildx 0.13 does this by itself.
    context.docker("push localhost:5000/many").ok();
    let index = context.shell(&format!(
        "curl -su bee:honey -H 'Accept: application/vnd.oci.image.index.v1+json' {}:5000/v2/many/manifests/latest",
        lab.address(1)
    ));
    assert!(index.matches("attestation-manifest").count() == 2 && index.contains(r#""a":"b""#), "{index}");
    context.build("FROM localhost:5000/many", "--platform linux/s390x,linux/riscv64 -o ../many").ok();
    assert_eq!(context.shell("cd ../many; grep . */arch"), "linux_riscv64/arch:riscv64\nlinux_s390x/arch:s390x");
}

#[test]
fn warnings_and_answers_come_by_buildx_check() {
    let lab = Lab::host(&[]);
    let context = Context::buildkit(&lab);
    // conformance: works | docker build --check, --call=outline, --call=targets
    let file = "# app is the server\nFROM busybox as app\n# PORT to listen on\nARG PORT=80\nENV A=$TYPO";
    let said = context.build(file, "").ok();
    assert!(said.contains("FromAsCasing: 'as' and 'FROM' keywords' casing do not match (line 2)"), "{said}");
    let checked = context.build(file, "--check");
    assert!(checked.code == 1 && checked.stdout.contains("5 | >>> ENV A=$TYPO"), "{checked:?}");
    assert!(context.build(file, "--call=outline").ok().contains("to listen on"));
    assert!(context.build(file, "--call=targets").ok().contains("app (default) is the server"));
    context
        .build(&format!("# check=skip=FromAsCasing;error=true\n{file}"), "")
        .fails("lint violation found for rules: UndefinedVar");
}

/// The requests of Docker 20.10 for `docker build - <context.tar`.
#[test]
fn the_context_of_a_build_may_come_in_a_second_request() {
    let lab = Lab::host(&[]);
    if lab.is_dockerd() {
        return;
    }
    let context = Context::new(&lab, Protocol::Classic);
    context.write("Dockerfile", "FROM busybox\nCOPY f /");
    let post = format!("curl -sSf -XPOST --unix-socket {} 'localhost/build?version=2&buildid", lab.socket(1));
    let said = context
        .shell(&format!("tar c . | {post}=upload-request:1' -T- & {post}=1&remote=upload-request&t=built'; wait $!"));
    assert!(said.contains("moby.buildkit.trace") && said.contains("moby.image.id"), "{said}");
    assert_eq!(context.run("cat /f"), "text of f");
}

/// docker-py sends the text of a Dockerfile outside the context as a second value.
#[test]
fn the_first_value_of_a_repeated_parameter_counts() {
    let lab = Lab::host(&[]);
    let context = Context::new(&lab, Protocol::Classic);
    context.write("other", "FROM busybox\nCOPY f /");
    let url = "localhost/build?dockerfile=other&dockerfile=text";
    assert!(
        context
            .shell(&format!("tar c . | curl -sSf -XPOST -T- --unix-socket {} '{url}'", lab.socket(1)))
            .contains("Successfully built")
    );
}
