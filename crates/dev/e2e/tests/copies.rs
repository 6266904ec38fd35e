//! Tests of edge cases in `docker cp`, `import` and `load`: names in archives, containers that have not run yet, and
//! tars without an end marker.

use std::fs;

use skep_e2e::Lab;
use skep_e2e::build::{Context, Protocol};

/// Returns the words of `text` with single spaces between them.
fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn the_content_of_a_directory_or_of_the_root_is_copied_to_a_new_directory() {
    let lab = Lab::host(&[]);
    let context = Context::new(&lab, Protocol::Classic);
    context.on_busybox("COPY d /site\nRUN cd /site; touch .env; ln a.txt s/hard.txt", "").ok();
    lab.docker(1, "create --name box --net=none --stop-signal KILL built sleep 600").ok();
    for state in ["created", "running"] {
        // conformance: works | docker cp CONTAINER:DIRECTORY/. NEW, docker cp CONTAINER:/ NEW
        for (source, site) in [("/site/.", ""), ("/", "site"), ("/.", "site")] {
            context.docker(&format!("cp box:{source} ../new")).ok();
            let files = context.shell(&format!("cd ../new/{site}; find . -type f -printf '%P:%n\\n' | LC_ALL=C sort"));
            assert_eq!(
                words(&files),
                ".env:1 a.txt:2 b.md:1 s/c.txt:1 s/hard.txt:2",
                "{source} of a {state} container"
            );
            assert_eq!(context.shell("find ../new -path '*/new/proc/*' -o -path '*/new/sys/*'; rm -r ../new"), "");
        }
        for (source, first_names) in [("/site/.", "./ ./.env"), ("/site/", "site/ site/.env"), ("/", "/")] {
            fs::write(context.path("out.tar"), context.command(&format!("cp box:{source} -")).output().unwrap().stdout)
                .unwrap();
            let names = words(&context.shell("tar -Ptf out.tar"));
            assert!(names.starts_with(&format!("{first_names} ")), "{source} of a {state} container: {names:.200}");
        }
        lab.docker(1, "start box").ok();
    }
}

#[test]
fn a_container_that_has_not_run_yet_has_its_working_directory() {
    let lab = Lab::host(&[]);
    let context = Context::new(&lab, Protocol::Classic);
    // conformance: works | docker cp into the working directory of a new container
    lab.docker(1, "create --name box -w /app/new busybox cat f").ok();
    context.docker("cp f box:/app/new/").ok();
    assert_eq!(lab.docker(1, "start -a box").ok(), "text of f");
}

#[test]
fn the_volumes_of_a_container_that_has_not_run_yet_have_the_images_files() {
    let lab = Lab::host(&[]);
    let context = Context::new(&lab, Protocol::Classic);
    context.on_busybox("COPY d/s /data\nCOPY d/s /bare\nVOLUME /data", "").ok();
    lab.docker(1, "create --name read -v bare:/bare:nocopy built true").ok();
    context.docker("cp read:/data ../data").ok();
    context.docker("cp read:/bare ../bare").ok();
    assert_eq!(context.shell("find ../data ../bare -type f"), "../data/c.txt");

    lab.docker(1, "create --name written built ls /data").ok();
    context.docker("cp f written:/data").ok();
    assert_eq!(words(&lab.docker(1, "start -a written").ok()), "c.txt f");
}

#[test]
fn a_tar_may_end_right_after_its_last_file_but_not_inside_it() {
    let lab = Lab::host(&[]);
    let context = Context::new(&lab, Protocol::Classic);
    // Returns a tar of these files that ends with the last byte of the last one.
    let unpadded = |files: &str| {
        context.shell(&format!("tar -b1 -cf ../whole.tar {files}"));
        let mut tar = fs::read(context.path("../whole.tar")).unwrap();
        tar.truncate(tar.iter().rposition(|&byte| byte != 0).unwrap() + 1);
        tar
    };
    let accepts = |command: &[&str], tar: &[u8]| {
        lab.docker_with_input(1, command, &tar[..tar.len() - 1]).fails("unexpected EOF");
        lab.docker_with_input(1, command, tar).ok();
    };
    // conformance: works | docker import, load and cp of a tar without padding after its last file
    accepts(&["import", "-", "unpadded"], &unpadded("f"));

    context.shell("mkdir ../image");
    context.docker("save -o ../image.tar unpadded").ok();
    lab.docker(1, "rmi unpadded").ok();
    context.shell("tar -C ../image -xf ../image.tar");
    accepts(&["load"], &unpadded("-C ../image blobs index.json oci-layout manifest.json"));

    lab.docker(1, "create --name box unpadded none").ok();
    accepts(&["cp", "-", "box:/"], &unpadded("d/a.txt"));
    context.docker("cp box:/. ../copy").ok();
    assert_eq!(context.shell("cat ../copy/f ../copy/d/a.txt"), "text of f\ntext of d/a.txt");
}
