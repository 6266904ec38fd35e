//! SeaweedFS and OpenSSH on a host of the lab. They end with that host.

use crate::backups::swarm::Swarm;

const ACCESS_KEY: &str = "test-access-key";
const SECRET_KEY: &str = "test-secret-key";

/// A target as skep's commands and restic name it.
pub(crate) struct Target {
    /// The URL, with the flags for its credentials.
    pub(crate) for_skep: String,
    /// Flags that end with the URL.
    pub(crate) for_restic: String,
}

impl Target {
    pub(crate) fn folder() -> Self {
        Self { for_skep: "$PWD/target".to_owned(), for_restic: "--repo $PWD/target".to_owned() }
    }
}

impl Swarm {
    /// Starts a server with the bucket `backups`, and gives later scripts its keys.
    pub(crate) fn start_s3(&mut self, host: usize) -> Target {
        self.sh("weed version").ok();
        self.export("AWS_ACCESS_KEY_ID", ACCESS_KEY);
        self.export("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        let address = self.lab.address(host);
        let identities = serde_json::json!({ "identities": [{
            "name": "test",
            "credentials": [{ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY }],
            "actions": ["Admin", "Read", "Write", "List"],
        }]});
        // weed has sockets with fixed names in /tmp, so it gets its folder as its own /tmp. A young master waits 15 s
        // before it makes a second volume.
        let script = format!(
            "echo '{identities}' >s3.json
             export TMPDIR=/tmp WEED_MASTER_VOLUME_GROWTH_COPY_1=1
             exec unshare --mount sh -ec 'mount --bind . /tmp; cd /tmp; exec weed server -dir=. -ip={address} \
                 -ip.bind={address} -master.telemetry=false -master.volumeSizeLimitMB=32 -volume.max=20 \
                 -master.electionTimeout=200ms -s3 -s3.config=s3.json -s3.port.iceberg=0'"
        );
        self.serve(host, "seaweed", &script);
        let bucket = format!("http://{address}:8333/backups");
        let put = format!(
            "curl -sS -m 20 --noproxy '*' --fail --aws-sigv4 aws:amz:us-east-1:s3 --user {ACCESS_KEY}:{SECRET_KEY} \
             --request PUT --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD'"
        );
        self.soon(&format!("{put} --data-binary '' {bucket}; echo made"), "made");
        self.soon(&format!("{put} --data-binary text {bucket}/unrelated; echo stored"), "stored");
        Target { for_skep: format!("s3:{bucket}/shop"), for_restic: format!("--repo s3:{bucket}/shop") }
    }

    pub(crate) fn start_sftp(&self, host: usize) -> Target {
        let address = self.lab.address(host);
        let folder = self.folder.path().display();
        self.sh("for key in host user; do ssh-keygen -q -t ed25519 -N '' -C '' -f $key; done; mkdir remote").ok();
        self.sh(&format!("echo \"{address} $(cat host.pub)\" >known")).ok();
        let config = format!(
            "ListenAddress {address}\nHostKey {folder}/host\nAuthorizedKeysFile {folder}/user.pub\nPidFile none\n\
             StrictModes no\nPasswordAuthentication no\nKbdInteractiveAuthentication no\n\
             Subsystem sftp internal-sftp\nForceCommand internal-sftp\n"
        );
        self.write("sshd_config", &config);
        self.serve(host, "sshd", &format!("mkdir -p /run/sshd; exec /usr/sbin/sshd -D -e -f {folder}/sshd_config"));
        self.soon("cat sshd.log", "Server listening");
        let ssh =
            format!("ssh -F /dev/null -o BatchMode=yes -o UserKnownHostsFile=known -i user root@{address} -s sftp");
        Target {
            for_skep: format!("sftp://root@{address}/$PWD/remote --ssh-key-file user --host-key \"$(cat host.pub)\""),
            for_restic: format!("-o 'sftp.command={ssh}' --repo sftp:{address}:$PWD/remote"),
        }
    }
}
