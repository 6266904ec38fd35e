//! Starts SeaweedFS (S3) and OpenSSH as backup targets, on the loopback interface of a test's own network namespace.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use skep_model::data::backup::{Credential, S3Target, SftpTarget, Target};

use crate::fixture::{Fixture, NAME, Process, output_of, wait_until};

const ACCESS_KEY: &str = "test-access-key";
const SECRET_KEY: &str = "test-secret-key";
const S3_ENDPOINT: &str = "http://127.0.0.1:8333";
const SSH_PORT: u16 = 2222;

impl Fixture {
    pub(crate) fn start_s3(&mut self) -> S3Target {
        output_of(Command::new("weed").arg("version"));
        let data = self.path("seaweed");
        self.mount(&data, "1g");
        let identity = serde_json::json!({
            "name": "test",
            "credentials": [{ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY }],
            "actions": ["Admin", "Read", "Write", "List"],
        });
        fs::write(data.join("s3.json"), serde_json::json!({ "identities": [identity] }).to_string()).unwrap();
        // weed has sockets with fixed names in /tmp, so it gets its folder as its own /tmp.
        let mut weed = Command::new("unshare");
        weed.args(["--mount", "sh", "-ec", r#"mount --bind . /tmp; cd /tmp; exec weed "$@""#, "sh"]);
        // A young master waits 15 s before it makes a second volume.
        weed.env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1");
        weed.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
        weed.args(["-master.volumeSizeLimitMB=32", "-volume.max=20", "-master.electionTimeout=200ms"]);
        weed.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        weed.current_dir(&data).env("TMPDIR", "/tmp").stdout(Stdio::null());
        self.servers.push(Process(weed.spawn().unwrap()));

        // A server that is starting can leave a request unanswered, so each has a short time and is repeated.
        let put = |path: &str, body: &str| {
            let mut curl = Command::new("curl");
            curl.args([
                "--silent",
                "--fail",
                "--noproxy",
                "*",
                "--max-time",
                "4",
                "--aws-sigv4",
                "aws:amz:us-east-1:s3",
            ]);
            curl.args(["--user", &format!("{ACCESS_KEY}:{SECRET_KEY}"), "--request", "PUT", "--data-binary", body]);
            curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", &format!("{S3_ENDPOINT}/{path}")]);
            curl.output().unwrap().status.success()
        };
        wait_until("SeaweedFS makes a bucket", || put("backups", ""));
        wait_until("SeaweedFS stores a file", || put("backups/swarm/one/unrelated/file", "text"));

        let target = S3Target {
            endpoint: S3_ENDPOINT.to_owned(),
            region: "us-east-1".to_owned(),
            bucket: "backups".to_owned(),
            prefix: "swarm/one".to_owned(),
            path_style: true,
            access_key: Credential::new(ACCESS_KEY),
            secret_key: Credential::new(SECRET_KEY),
        };
        self.target = Target::S3(target.clone());
        self.restic_arguments = vec!["--repo".to_owned(), format!("{}/{NAME}", self.target)];
        self.restic_environment = vec![("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)];
        self.init().unwrap();
        target
    }

    /// Serves the fixture's folder `target`.
    pub(crate) fn start_sftp(&mut self) -> SftpTarget {
        // sshd needs this folder, in the test's own /run.
        self.mount(Path::new("/run"), "1m");
        fs::create_dir("/run/sshd").unwrap();
        let (_, host_key) = self.new_ssh_key("host");
        let (private_key, _) = self.new_ssh_key("user");
        let folder = self.path("").display().to_string();
        let config = format!(
            "ListenAddress 127.0.0.1:{SSH_PORT}\nHostKey {folder}/host\nAuthorizedKeysFile {folder}/user.pub\n\
             PidFile none\nStrictModes no\nPasswordAuthentication no\nKbdInteractiveAuthentication no\n\
             Subsystem sftp internal-sftp\nForceCommand internal-sftp\n"
        );
        fs::write(self.path("sshd_config"), config).unwrap();
        let sshd = Command::new("/usr/sbin/sshd").args(["-D", "-e", "-f"]).arg(self.path("sshd_config")).spawn();
        self.servers.push(Process(sshd.expect("sshd is missing; ./test installs it")));
        wait_until("sshd listens", || TcpStream::connect(("127.0.0.1", SSH_PORT)).is_ok());

        fs::write(self.path("known"), format!("[127.0.0.1]:{SSH_PORT} {host_key}")).unwrap();
        let ssh = format!(
            "sftp.command=ssh -F /dev/null -o BatchMode=yes -o UserKnownHostsFile={folder}/known -i {folder}/user \
             -p {SSH_PORT} root@127.0.0.1 -s sftp"
        );
        let path = self.path("target").display().to_string();
        self.restic_arguments =
            vec!["--repo".to_owned(), format!("sftp:127.0.0.1:{path}/{NAME}"), "-o".to_owned(), ssh];
        let target = SftpTarget {
            host: "127.0.0.1".to_owned(),
            port: SSH_PORT,
            user: "root".to_owned(),
            path,
            private_key,
            host_key,
        };
        self.target = Target::Sftp(target.clone());
        target
    }

    /// Returns the private and the public key.
    pub(crate) fn new_ssh_key(&self, name: &str) -> (Credential, String) {
        output_of(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(self.path(name)));
        let read = |name: &str| fs::read_to_string(self.path(name)).unwrap();
        (Credential::new(read(name)), read(&format!("{name}.pub")))
    }
}
