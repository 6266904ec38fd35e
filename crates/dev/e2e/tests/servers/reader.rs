//! Turns a page of the manual into a shell script, and runs the script in a terminal on a simulated laptop. So a test
//! does what a reader of the page would do.
//!
//! Indented lines are commands, and a fenced block of YAML is saved as a Compose file. The addresses in the examples
//! are replaced by those of the test cluster, and the images by two locally built stand-ins. Pages are read when the
//! test runs, so editing a page needs no rebuild.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use skep_e2e::database::image;
use skep_e2e::shell::Shell;

use super::bare::ON_LAPTOP;

/// Addresses in the examples, each with its replacement in the lab. They are replaced in this order.
const ADDRESSES: [(&str, &str); 5] = [
    ("s3:https://s3.example.com/backups", "$BUCKET"),
    ("https://ntfy.example.com/my-swarm", "${ALERTS}ntfy"),
    ("https://ping.example.com/my-swarm", "${ALERTS}heartbeat"),
    ("SKEP_URL=https://swarm.example.com", "SSL_CERT_FILE=~/ca.pem SKEP_URL=https://$NODE1"),
    (".example.com", ".test"),
];

/// The end of each question, with the user's answer.
const ANSWERS: [(&str, &str); 5] = [
    ("[y/N] ", "y"),
    ("Password: ", "correct-horse"),
    ("Repeat it: ", "correct-horse"),
    ("dashboard: ", ""),
    ("): ", ""),
];

/// A release with the layout of `cargo xtask dist`.
const RELEASE: &str = r#"
mkdir -p release top/bin; ln -s $SKEP top/bin/skep
tar -hc top | gzip -1 >release/skep-1-$(uname -m)-linux.tar.gz
tar -C bin -hc skep | gzip -1 >release/skep-client-1-$(uname -m)-linux.tar.gz
rm bin/skep; mv install.sh release; cd release; sha256sum skep* >SHA256SUMS"#;

/// Builds stand-ins for the images of Docker Hub, once. The database is a real one.
const IMAGES: &str = r#"
[ ! -e ~/has-images ] || exit 0; touch ~/has-images
export DOCKER_HOST=$HOST1 DOCKER_BUILDKIT=0; data=/var/lib/postgresql/data
docker import ~/postgres.tar base
docker build -t postgres:17 - <<END
FROM base
RUN mkdir -p ${data%/*}; mv /data $data; ln -s $data /data; ln -s /usr/lib/postgresql/*/bin/p* /bin
USER alice
STOPSIGNAL SIGINT
CMD ["/bin/entrypoint"]
END
docker build -t adminer - <<END
FROM base
RUN echo adminer:x:9:9::/: >>/etc/passwd; echo Login - Adminer >/index.html
STOPSIGNAL SIGKILL
CMD ["httpd", "-f", "-p", "8080"]
END"#;

/// Returns the path of a file or folder of the repository.
pub(super) fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(path)
}

pub(super) fn page(path: &str) -> String {
    std::fs::read_to_string(in_repository(path)).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

/// Returns the script for the first section of a page of the guide. Its YAML is merged into the tutorial's project.
pub(super) fn recipe(name: &str) -> String {
    let text = page(&format!("docs/guide/{name}"));
    let section = text.split("\n## ").nth(1).unwrap_or_else(|| panic!("{name} has no section"));
    script(section, "compose.override.yaml")
}

/// Returns the commands of a text, and what a reader does between them.
pub(super) fn script(text: &str, compose_file: &str) -> String {
    let text = ADDRESSES.iter().fold(text.to_owned(), |text, (example, real)| text.replace(example, real));
    let mut script = String::new();
    for (position, part) in text.split("```").enumerate() {
        if let Some(yaml) = part.strip_prefix("yaml") {
            script += &format!("cat >{compose_file} <<'END'{yaml}END\n");
        }
        let is_fenced = position % 2 == 1;
        for command in part.lines().filter_map(|line| line.strip_prefix("    ")).filter(|_| !is_fenced) {
            match command.split("  ").next() {
                // These run the tests themselves. scripts/bare-debian tries both.
                Some("./demo" | "./test") => {}
                Some("skep deploy") => {
                    script += &format!("sh -e ~/images >/dev/null 2>&1\n{command}\nskep proxy ca >~/ca.pem\n")
                }
                _ => script += &format!("{command}\n"),
            }
        }
    }
    script
}

/// Takes the client off the laptop, and provides a release from which a page can install it.
pub(super) fn prepare_downloads(shell: &Shell) {
    shell.write("install.sh", include_str!("../../../../../packaging/install.sh"));
    shell.write("images", IMAGES);
    // The pages say that a certificate can take a moment.
    let options = "noproxy = *\nno-styled-output\nretry = 5\nretry-all-errors";
    shell.write(".curlrc", &format!("{options}\nconnect-to = \"::{}:\"\n", shell.lab.address(1)));
    let archive = image::archive(&["bin/psql", "bin/pg_isready", "bin/pg_dump"]);
    std::fs::write(shell.folder.path().join("postgres.tar"), archive).expect("a file");
    shell.sh(RELEASE).ok();
}

/// Runs the commands on a terminal, and answers their questions. Returns what the terminal has shown.
///
/// Panics if a command fails.
pub(super) fn follow(shell: &Shell, commands: &str) -> String {
    shell.write("page", commands);
    let variables = "SKEP_DOWNLOADS=file://$PWD/release SKEP_INSTALL_DIR=$PWD/bin \
        CURL_CA_BUNDLE=$PWD/ca.pem SHOP=shop.test TERM=dumb";
    let mut command = shell.script(&format!("{ON_LAPTOP} {variables} script -qec 'bash -exo pipefail page' /dev/null"));
    let mut terminal = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("sh runs");
    let (mut keys, mut screen) = terminal.stdin.take().zip(terminal.stdout.take()).expect("piped");
    let (mut shown, mut buffer) = (String::new(), [0; 4096]);
    while let Ok(length @ 1..) = screen.read(&mut buffer) {
        let new = String::from_utf8_lossy(&buffer[..length]);
        eprint!("{new}");
        shown += &new;
        if let Some((_, answer)) = ANSWERS.iter().find(|(question, _)| shown.ends_with(question)) {
            writeln!(keys, "{answer}").expect("the terminal is open");
        }
    }
    assert!(terminal.wait().expect("it ends").success(), "a command has failed:\n{commands}");
    shown
}
