//! Tests of `docker cp`, `diff` and `export`.

use std::path::Path;

use skep_e2e::Lab;

fn host() -> Lab {
    let lab = Lab::hosts(1);
    lab.give_busybox();
    lab
}

#[test]
fn files_are_copied_into_and_out_of_containers_whether_they_run_or_not() {
    let lab = host();
    let folder = tempfile::tempdir().expect("a folder");
    let at = |name: &str| folder.path().join(name).to_string_lossy().into_owned();
    let read = |name: &str| std::fs::read_to_string(at(name)).unwrap_or_default();
    let copy = |from: &str, to: &str| lab.docker_words(1, &["cp", from, to]);
    std::fs::create_dir_all(at("tree/below")).expect("a folder");
    std::fs::write(at("note"), "from here\n").expect("a file");
    std::fs::write(at("tree/below/leaf"), "leaf\n").expect("a file");
    std::os::unix::fs::symlink("leaf", at("tree/below/link")).expect("a link");
    lab.docker(1, "create --name box -v data:/data busybox sleep 1000").ok();
    for state in ["created", "running"] {
        // conformance: works | docker cp FILE CONTAINER:PATH
        copy(&at("note"), "box:/tmp/").ok();
        copy(&at("note"), "box:/tmp/renamed").ok();
        copy(&at("tree"), "box:/data").ok();
        copy(&format!("{}/.", at("tree")), &format!("box:/data/{state}")).ok();
        copy(&at("note"), "box:/no/such/folder/").fails("no such directory");
        copy(&at("note"), "box:/data").ok();
        copy(&at("tree"), "box:/data/note").fails("cannot copy directory");
        // conformance: works | docker cp CONTAINER:PATH FILE
        copy("box:/tmp/renamed", &at(state)).ok();
        assert_eq!(read(state), "from here\n");
        copy("box:/data/tree", &at(&format!("{state}-tree"))).ok();
        assert_eq!(read(&format!("{state}-tree/below/leaf")), "leaf\n");
        let link = std::fs::read_link(at(&format!("{state}-tree/below/link"))).expect("a link");
        assert_eq!(link, Path::new("leaf"));
        // conformance: works | docker cp -L
        lab.docker_words(1, &["cp", "-L", "box:/data/tree/below/link", &at(&format!("{state}-leaf"))]).ok();
        assert_eq!(read(&format!("{state}-leaf")), "leaf\n");
        copy("box:/no/such/file", &at("never")).finds_nothing("Could not find the file /no/such/file in container box");
        // conformance: works | docker cp CONTAINER:PATH - and docker cp - CONTAINER:PATH
        let tar = lab.docker_command(1, &["cp", "box:/data/tree/below", "-"]).output().expect("docker runs").stdout;
        lab.docker_with_input(1, &["cp", "-", "box:/tmp"], &tar).ok();
        lab.docker(1, "start box").ok();
    }
    let seen =
        lab.docker_words(1, &["exec", "box", "sh", "-c", "cat /tmp/note /tmp/below/leaf /data/running/below/link"]);
    assert_eq!(seen.ok(), "from here\nleaf\nleaf");
    lab.docker(1, "run -d --name locked --read-only -v data:/data:ro busybox sleep 1000").ok();
    copy(&at("note"), "locked:/tmp").fails("container rootfs is marked read-only");
    copy(&at("note"), "locked:/data").fails("mounted volume is marked read-only");
}

#[test]
fn changes_of_a_container_are_listed_and_exported() {
    let lab = host();
    let change = "echo new > /etc/new; rm /etc/passwd; echo more >> /etc/group; mkdir /made";
    lab.docker_words(1, &["run", "--name", "box", "-v", "data:/data", "busybox", "sh", "-c", change]).ok();
    // conformance: works | docker diff
    let changes = lab.docker(1, "diff box").ok();
    let mut changes: Vec<&str> = changes.lines().filter(|line| *line != "A /data").collect();
    changes.sort_unstable();
    assert_eq!(changes, ["A /etc/new", "A /made", "C /etc", "C /etc/group", "D /etc/passwd"]);
    // conformance: works | docker export
    let tar = lab.docker_command(1, &["export", "box"]).output().expect("docker runs").stdout;
    lab.docker_with_input(1, &["import", "-", "again"], &tar).ok();
    let seen = lab.docker_words(1, &["run", "--rm", "again", "sh", "-c", "cat /etc/new; ls /etc/passwd"]);
    assert_eq!((seen.stdout.as_str(), seen.code), ("new\n", 1));
}
