//! Tests of the build cache: when a step is reused, how the cache is shared through a registry, and how its size is
//! limited.

use serde_json::Value;
use skep_e2e::build::{Context, Protocol, STAMP, by_both_protocols};
use skep_e2e::{LATER, Lab, Registry, eventually};

#[test]
fn a_usual_dockerfile_is_built_without_buildx_and_again_after_each_change() {
    let lab = Lab::host(&[]);
    let context = Context::new(&lab, Protocol::Classic);
    context.write(".dockerignore", "**/*.md\n");
    let dockerfile = format!(
        "FROM busybox AS first\nARG VERSION=1\nWORKDIR /source\nCOPY d ./\nRUN echo $VERSION >version\n\
         FROM busybox\nENV GREETING=hello\nCOPY --from=first --chown=7:8 /source /app\n{STAMP}\nWORKDIR /app\nUSER 7"
    );
    let stamp_after_build = |flags| {
        context.build(&dockerfile, flags).ok();
        context.run("cat /stamp")
    };
    let mut stamps = vec![stamp_after_build("")];
    assert_eq!(
        context.run("echo $GREETING; id -u; stat -c %u:%g s/c.txt; ls; cat version"),
        "hello 7 7:8 a.txt s version 1"
    );
    context.write("d/b.md", "an ignored file");
    assert_eq!(stamp_after_build(""), stamps[0]);

    context.write("d/s/c.txt", "TEXT of d/s/c.txt\n");
    stamps.push(stamp_after_build(""));
    context.shell("chmod +x d/a.txt");
    stamps.push(stamp_after_build(""));
    stamps.push(stamp_after_build("--build-arg VERSION=2"));
    assert_eq!(context.run("test -x a.txt; cat s/c.txt version"), "TEXT of d/s/c.txt 2");
    stamps.push(stamp_after_build("--build-arg VERSION=2 --no-cache"));
    assert!(stamps.windows(2).all(|pair| pair[0] != pair[1]), "{stamps:?}");
}

#[test]
fn a_step_runs_again_exactly_when_its_files_have_changed() {
    // conformance: works | docker build, docker buildx build, DOCKER_BUILDKIT=0 docker build | the cache is by content
    by_both_protocols(|context| {
        let build = |flags| {
            context.on_busybox(&format!("WORKDIR /w\nCOPY f d ./\n{STAMP}\nCMD [\"cat\", \"f\"]"), flags).ok();
            context.inspect("{{.Id}}")
        };
        let mut id = build("--iidfile ../id");
        assert_eq!(context.shell("cat ../id"), id);
        assert_eq!(context.docker("run --rm built").ok(), "text of f");
        assert_eq!(context.inspect("{{len .RootFS.Layers}}"), "4");
        assert_eq!(context.docker("history -q built").ok().lines().count(), 5);
        assert_eq!(context.docker("build -q .").ok(), id);
        context.shell("touch f d/s other");
        assert_eq!(build(""), id);
        let mut changes = vec!["chmod +x f", "echo TEXT of f >f", "rm d/b.md", "mv d/a.txt d/z"];
        if !context.lab.is_dockerd() {
            changes.extend(["chmod 700 d/s", "echo 1 >f; touch -d @1 f", "echo 2 >f; touch -d @1 f"]);
        }
        for change in changes {
            context.shell(change);
            assert_ne!(std::mem::replace(&mut id, build("")), id, "{change}");
        }
        // conformance: works | docker build --no-cache, --quiet, --iidfile
        assert_ne!(build("--no-cache"), id);
    });
}

#[test]
fn later_steps_depend_on_earlier_commands_but_only_on_the_files_of_other_stages() {
    by_both_protocols(|context| {
        let stamp = |steps: &str| {
            context.on_busybox(&format!("{steps}\n{STAMP}"), "").ok();
            context.run("cat /stamp")
        };
        assert_ne!(stamp("RUN echo 1"), stamp("RUN echo 2"));
        let from_stage = |script| stamp(&format!("RUN {script}\nFROM busybox\nCOPY --from=0 /a /"));
        assert_eq!(from_stage("echo >/a"), from_stage("echo >/a; echo >/b"));
        assert_ne!(from_stage("echo >/a"), from_stage("echo 1 >/a"));
    });
}

#[test]
fn the_cache_travels_through_a_registry_only_when_asked() {
    let lab = Lab::host(&[]);
    let _registry = Registry::start(&lab);
    let context = Context::buildkit(&lab);
    let fresh = |context: &Context<'_>, steps: &str, flags| {
        context.docker("builder prune -af").ok();
        context.on_busybox(steps, flags).ok();
        context.run("cat /stamp")
    };
    // conformance: works | docker build --cache-to and --cache-from of type inline and registry | in a format that dockerd does not read
    let first = fresh(&context, STAMP, "--cache-to type=inline -t localhost:5000/app");
    context.docker("push localhost:5000/app").ok();
    // CVE-2024-24557: an image on this host is no cache unless the user names it.
    assert_ne!(fresh(&context, STAMP, ""), first);
    context.docker("rmi localhost:5000/app").ok();
    assert_eq!(fresh(&context, STAMP, "--cache-from localhost:5000/app"), first);
    if lab.is_dockerd() {
        return;
    }
    let stages = format!("{STAMP}\nFROM busybox\nCOPY --from=0 /stamp /");
    let both = "--cache-from localhost:5000/cache --cache-to type=registry,ref=localhost:5000/cache,mode=max";
    assert_eq!(fresh(&context, &stages, both), fresh(&context, &stages, both));
    // conformance: absent | docker build --cache-to of type local, gha, s3; --sbom; --squash | refused
    context.on_busybox("", "--cache-to type=local,dest=../cache").fails("--cache-to type=local");
    context.on_busybox("", "--sbom=true").fails("--attest type=sbom is not supported");
    assert_eq!(lab.api("POST", "/build?squash=1", &Value::Null).0, 501);
    let classic = Context::new(&lab, Protocol::Classic);
    assert_eq!(fresh(&classic, STAMP, "-t earlier"), fresh(&classic, STAMP, "--cache-from earlier"));
}

fn cache_bytes(lab: &Lab) -> u64 {
    let usage = lab.api("GET", "/system/df", &Value::Null).1;
    usage["BuildCache"].as_array().into_iter().flatten().filter_map(|entry| entry["Size"].as_u64()).sum()
}

#[test]
fn the_cache_is_shown_and_pruned() {
    // conformance: works | docker builder prune, docker buildx du | and the build cache in docker system df
    by_both_protocols(|context| {
        context.on_busybox("RUN --mount=type=cache,target=/c head -c 1000000 /dev/urandom | tee /c/big >/big", "").ok();
        context.docker("rmi built").ok();
        context.docker("builder prune -af --filter until=1h").ok();
        assert!(cache_bytes(context.lab) >= 2_000_000);
        if context.protocol == Protocol::BuildKit {
            assert!(context.docker("buildx du --verbose").ok().contains("exec.cachemount"));
        }
        context.docker("builder prune -af").ok();
        assert_eq!(cache_bytes(context.lab), 0);
        assert_eq!(context.shell(&format!("find {} -name big", context.lab.data_root(1).display())), "");
    });
}

#[test]
fn the_cache_keeps_to_a_tenth_of_the_disk_and_a_full_disk_fails_only_the_build() {
    let lab = Lab::up(&["--workers", "0", "--no-swarm", "--disk", "400M"]);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    let context = Context::new(&lab, Protocol::Classic);
    let build = |name: &str, megabytes| {
        let steps =
            format!("{STAMP}; head -c {megabytes}000000 /dev/zero >/{name}\nFROM busybox\nCOPY --from=0 /stamp /");
        context.on_busybox(&steps, "")
    };
    let stamp = |name| (build(name, 25).ok(), context.run("cat /stamp")).1;
    build("huge", 500).fails("no space left on device");
    let (old, new) = (stamp("old"), stamp("new"));
    eventually(LATER, "the cache is trimmed", || cache_bytes(&lab) < 40 << 20);
    assert_eq!(stamp("new"), new);
    assert_ne!(stamp("old"), old);
}

#[test]
fn a_failed_build_has_freed_its_space_when_the_client_sees_the_error() {
    let lab = Lab::up(&["--workers", "0", "--no-swarm", "--disk", "400M"]);
    if lab.is_dockerd() {
        return;
    }
    lab.give_busybox();
    let workspaces = lab.data_root(1).join("workspaces");
    let left = || std::fs::read_dir(&workspaces).expect("the folder of workspaces").count();
    // Their removal takes longer than the client needs to exit.
    let many_files = "mkdir many; cd many; seq 30000 | xargs mkdir";
    for context in [Context::buildkit(&lab), Context::new(&lab, Protocol::Classic)] {
        context.on_busybox(&format!("RUN {many_files}; exit 3"), "").fails("code: 3");
        assert_eq!(left(), 0, "the failed step, {:?}", context.protocol);
        let stages = [
            &format!("RUN --mount=type=cache,target=/c {many_files}; touch /c/ready; sleep 600"),
            "FROM busybox",
            "RUN --mount=type=cache,target=/c until rm /c/ready; do usleep 10000; done; exit 3",
            "COPY --from=0 /many /",
        ];
        context.on_busybox(&stages.join("\n"), "").fails("code: 3");
        assert_eq!(left(), 0, "the stage beside it, {:?}", context.protocol);
        context
            .on_busybox("RUN --mount=type=cache,target=/c cat /dev/zero >/c/huge", "")
            .fails("no space left on device");
        assert!(cache_bytes(&lab) < 40 << 20, "the cache mount, {:?}", context.protocol);
        context.shell("yes | head -c 500M >huge");
        context.on_busybox("COPY huge /", "").fails("space left on device");
        assert!(cache_bytes(&lab) < 40 << 20, "the context, {:?}", context.protocol);
    }
    let classic = Context::new(&lab, Protocol::Classic);
    classic.shell("mkdir many; cd many; seq 10000 | xargs mkdir");
    classic.on_busybox("NONSENSE", "").fails("unknown instruction");
    assert_eq!(left(), 0, "the uploaded context");
}
