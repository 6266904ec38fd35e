//! Starts SeaweedFS (S3) and OpenSSH (SFTP) on a host of the test cluster, as places to store backups. The servers stop
//! when that host stops.

use skep_e2e::targets::{ACCESS_KEY, PREPARE_SFTP, S3_PORT, SECRET_KEY, bucket_commands, seaweed_script, sshd_config};

use crate::backups::swarm::Swarm;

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
        self.serve(host, "seaweed", &seaweed_script(address, 32));
        for command in bucket_commands(address) {
            self.soon(&format!("{command}; echo succeeded"), "succeeded");
        }
        let bucket = format!("http://{address}:{S3_PORT}/backups");
        Target { for_skep: format!("s3:{bucket}/shop"), for_restic: format!("--repo s3:{bucket}/shop") }
    }

    pub(crate) fn start_sftp(&self, host: usize) -> Target {
        let address = self.lab.address(host);
        let folder = self.folder.path().display();
        self.sh(PREPARE_SFTP).ok();
        self.sh(&format!("echo \"{address} $(cat host.pub)\" >known")).ok();
        let config = sshd_config(address, &folder.to_string(), "internal-sftp");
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
