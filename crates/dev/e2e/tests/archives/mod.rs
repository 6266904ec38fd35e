//! Property test: a random file tree must pass unchanged through the commands that pack or unpack files, such as
//! `docker cp`, `export`, `save` and `build`.

#![allow(clippy::unwrap_used, reason = "a helper of tests may panic as a test may")]

mod sample;
mod tree;

use std::fs::{self, File};

use skep_e2e::build::{Context, Protocol};
use skep_e2e::{Lab, Ran};

use crate::archives::sample::{Sample, TAR};
use crate::archives::tree::Traits;

/// `SKEP_E2E_SEED` names another.
const SEED: u64 = 1;

#[test]
fn a_random_tree_is_the_same_after_every_path_that_packs_or_unpacks_it() {
    let seed = std::env::var("SKEP_E2E_SEED").map_or(SEED, |seed| seed.parse().expect("SKEP_E2E_SEED is a number"));
    let lab = Lab::swarm(1, 1);
    lab.give_program("tools", "/usr/bin/tar");
    if !lab.is_dockerd() {
        // A node that has run a task knows the others.
        lab.docker(1, "service create -d --stop-signal KILL --name first --mode global skep/whoami").ok();
        lab.await_running("first", 2);
    }
    // dockerd drops the capabilities of a file to which an archive of GNU tar has a hard link. Its COPY makes character
    // devices of block devices.
    let of_dockerd = Traits { capabilities: false, block_devices: false, ..Traits::DOCKER };
    let sample = Sample::new(seed, if lab.is_dockerd() { of_dockerd } else { Traits::ALL });
    let journey = Journey { lab: &lab, sample: &sample };
    // conformance: differs | docker import, export, commit, save, load, cp, build | also keep user.* attributes, ACLs and holes
    journey.through_images();
    journey.through_containers();
    journey.through_stages();

    // The CLI gives the files that it copies out to its own user, and those of a build context to root.
    let of_cli = if lab.is_dockerd() { of_dockerd } else { Traits::DOCKER };
    let without_owners = Traits { owners: false, ..of_cli };
    let sample = Sample::new(seed, without_owners);
    let journey = Journey { lab: &lab, sample: &sample };
    journey.through_the_cli();
    // dockerd's classic builder loses set-id bits, and its BuildKit refuses names that are not UTF-8.
    if lab.is_dockerd() {
        return;
    }
    journey.through_a_context(&Context::new(&lab, Protocol::Classic));
    let buildkit = Context::buildkit(&lab);
    let of_buildx = Traits { user_xattrs: true, ..without_owners };
    Journey { lab: &lab, sample: &Sample::new(seed, of_buildx) }.through_a_context(&buildkit);
    // buildx sets the attributes of a file before it writes its content, which clears capabilities.
    let sample = Sample::new(seed, Traits { capabilities: false, ..of_buildx });
    Journey { lab: &lab, sample: &sample }.through_an_output_directory(&buildkit);
}

struct Journey<'a> {
    lab: &'a Lab,
    sample: &'a Sample,
}

impl Journey<'_> {
    /// Leaves the image `imported`.
    fn through_images(&self) {
        let Self { lab, sample } = self;
        lab.docker(1, &format!("import {} imported", sample.path("t.tar"))).ok();
        self.check_image("import", 1, "imported");
        // dockerd loses the times of a volume's directories.
        if !lab.is_dockerd() {
            self.check_image("a new volume", 1, "-v /t imported");
        }

        let exported = sample.path("exported.tar");
        lab.docker(1, "create --name exported imported none").ok();
        lab.docker(1, &format!("export -o {exported} exported")).ok();
        sample.check_archive("export", &exported);
        lab.docker(2, &format!("import {exported} again")).ok();
        self.check_image("export and import", 2, "again");
    }

    fn through_containers(&self) {
        let Self { lab, sample } = self;
        let container = self.start(1, "tools");
        lab.docker_with_input(1, &["cp", "-", &format!("{container}:/")], &fs::read(sample.path("t.tar")).unwrap())
            .ok();
        sample.check_container("cp of an archive into a container", lab, 1, &container);

        let copied = sample.path("copied.tar");
        let mut copy = lab.docker_command(1, &["cp", &format!("{container}:/t"), "-"]);
        Ran::new("docker cp".to_owned(), copy.stdout(File::create(&copied).unwrap()).output().unwrap()).ok();
        sample.check_archive("cp out of a container to an archive", &copied);

        lab.docker(1, &format!("commit {container} committed")).ok();
        self.check_image("commit", 1, "committed");
        self.save_and_load("commit", "committed");
    }

    fn through_stages(&self) {
        let Self { lab, sample } = self;
        let context = Context::buildkit(lab);
        fs::copy(sample.path("t.tar"), context.path("t.tar")).unwrap();
        let run = format!("RUN --mount=target=/context set -f; {TAR} --delay-directory-restore -xf /context/t.tar");
        for (way, step) in [("RUN", &*run), ("ADD", "ADD t.tar /"), ("COPY --from", "COPY --from=imported / /")] {
            context.build(&format!("FROM tools\n{step}"), "").ok();
            self.check_built(way);
        }
        if context.protocol == Protocol::BuildKit {
            context.docker(&format!("build -o type=tar,dest={} .", sample.path("output.tar"))).ok();
            sample.check_archive("build to an archive", &sample.path("output.tar"));
        }
    }

    /// The CLI itself packs and unpacks the files.
    fn through_the_cli(&self) {
        let Self { lab, sample } = self;
        let container = self.start(1, "tools");
        lab.docker(1, &format!("cp {} {container}:/", sample.path("t"))).ok();
        sample.check_container("cp of a directory into a container", lab, 1, &container);
        for source in ["/t", "/t/."] {
            let folder = tempfile::tempdir().unwrap();
            lab.docker(1, &format!("cp {container}:{source} {}/t", folder.path().display())).ok();
            sample.check_directory(&format!("cp of {source} out of a container"), folder.path());
        }
    }

    fn through_a_context(&self, context: &Context<'_>) {
        fs::write(self.sample.path("Dockerfile"), "FROM tools\nCOPY . /").unwrap();
        context.docker(&format!("build -t built {}", self.sample.path(""))).ok();
        self.check_built(&format!("COPY by the protocol {:?}", context.protocol));
    }

    fn through_an_output_directory(&self, context: &Context<'_>) {
        fs::write(self.sample.path("Dockerfile"), "FROM scratch\nCOPY . /").unwrap();
        context.docker(&format!("build -o ../output {}", self.sample.path(""))).ok();
        self.sample.check_directory("build to a directory", &context.path("../output"));
    }

    /// The node that builds keeps the step's directory as the layer. Other nodes unpack its tar.
    fn check_built(&self, way: &str) {
        self.check_image(way, 1, "built");
        if self.lab.is_dockerd() {
            return self.save_and_load(way, "built");
        }
        let image = format!("built@{}", self.lab.docker(1, "image inspect -f {{.Id}} built").ok());
        self.lab.docker(2, &format!("pull {image}")).ok();
        self.check_image(&format!("{way}, then from node to node"), 2, &image);
    }

    fn save_and_load(&self, way: &str, image: &str) {
        let saved = self.sample.path("saved.tar");
        self.lab.docker(1, &format!("save -o {saved} {image}")).ok();
        self.lab.docker(2, &format!("load -i {saved}")).ok();
        fs::remove_file(saved).unwrap();
        self.check_image(&format!("{way}, then save and load"), 2, image);
    }

    fn check_image(&self, way: &str, node: usize, image: &str) {
        let container = self.start(node, image);
        self.sample.check_container(way, self.lab, node, &container);
        self.lab.docker(node, &format!("kill {container}")).ok();
    }

    /// The image needs no program. Flags may precede its name.
    fn start(&self, node: usize, image: &str) -> String {
        let flags = "-d --rm --net=none --stop-signal KILL -v /bin/busybox:/sleep:ro";
        self.lab.docker(node, &format!("run {flags} {image} /sleep 600")).ok()
    }
}
