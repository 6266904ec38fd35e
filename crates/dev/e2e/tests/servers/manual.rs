//! Runs the commands of the README and the tutorial from the pages' own text, on a terminal. Names, the bucket and the
//! two images are those of the lab.

use std::io::{Read, Write};
use std::process::Stdio;

use skep_e2e::database::image;
use skep_e2e::shell::Shell;
use skep_e2e::targets::{ACCESS_KEY, S3_PORT, SECRET_KEY, bucket_commands, seaweed_script};

use super::bare::{ON_LAPTOP, name_server, servers};
use crate::deploy::project::has;
use crate::operations::setup::Inbox;

const README: &str = include_str!("../../../../../README.md");
const TUTORIAL: &str = include_str!("../../../../../docs/tutorial.md");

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

/// Stand-ins for the images of Docker Hub. The database is a real one.
const IMAGES: &str = r#"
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

fn compose_file() -> String {
    let text = TUTORIAL.split("```").find_map(|block| block.strip_prefix("yaml")).expect("a Compose file");
    format!("cat >compose.yaml <<'END'{text}END\n")
}

/// Returns a page's indented commands, and what a reader does between them.
fn script(page: &str) -> String {
    let mut script = String::new();
    for (position, part) in page.split("```").enumerate() {
        if part.starts_with("yaml") {
            script += &compose_file();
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

/// Returns what the terminal has shown.
fn follow(shell: &Shell, commands: &str) -> String {
    shell.write("install.sh", include_str!("../../../../../packaging/install.sh"));
    shell.write("images", IMAGES);
    shell.write("page", commands);
    shell.write(".curlrc", &format!("noproxy = *\nconnect-to = shop.test::{}:\n", shell.lab.address(2)));
    std::fs::write(shell.folder.path().join("postgres.tar"), image::archive(&["bin/psql", "bin/pg_isready"]))
        .expect("a file");
    shell.sh(RELEASE).ok();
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
    assert!(terminal.wait().expect("it ends").success());
    shown
}

#[test]
fn the_commands_of_the_readme_work() {
    let Some(shell) = servers(3) else { return };
    let _name_server = name_server(&shell);
    let shown = follow(&shell, &format!("mkdir shop; cd shop\n{}{}", compose_file(), script(README)));
    has(&shown, &["The swarm production is ready", "https://shop.test", "ready to accept connections", "shop_data"]);
}

#[test]
fn s3_backups_https_alerts_and_a_restore_work_as_the_tutorial_says() {
    let Some(mut shell) = servers(3) else { return };
    let (inbox, store) = (Inbox::start(&shell.lab, Inbox::http), shell.lab.address(3).to_owned());
    shell.serve(3, "s3", &seaweed_script(&store, 64));
    for command in bucket_commands(&store) {
        shell.soon(&format!("{command} && echo stored"), "stored");
    }
    for (name, value) in [
        ("DASHBOARD", "swarm.test"),
        ("BUCKET", &format!("s3:http://{store}:{S3_PORT}/backups")),
        ("AWS_ACCESS_KEY_ID", ACCESS_KEY),
        ("AWS_SECRET_ACCESS_KEY", SECRET_KEY),
        ("ALERTS", &format!("http://{}:{}/", shell.lab.machine_address(), inbox.port)),
    ] {
        assert!(TUTORIAL.contains(&format!(" {name}=")));
        shell.export(name, value);
    }
    has(
        &follow(&shell, &script(TUTORIAL)),
        &["Login - Adminer", "ended with 3.", " honey\r\n(1 row)", "https://swarm.test"],
    );
    inbox.gets(&["test"]);
}
