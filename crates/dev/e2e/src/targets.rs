//! Scripts and settings that set up two servers for storing backups in tests and benchmarks: SeaweedFS for S3, and
//! OpenSSH for SFTP.

pub const ACCESS_KEY: &str = "test-access-key";
pub const SECRET_KEY: &str = "test-secret-key";
pub const S3_PORT: u16 = 8333;
/// Makes the key pairs `host` and `user`, and the folder `remote`.
pub const PREPARE_SFTP: &str =
    "for key in host user; do ssh-keygen -q -t ed25519 -N '' -C '' -f $key; done; mkdir remote";

/// A script that serves S3 from its working folder. It has room for 20 times `volume_mib`.
pub fn seaweed_script(address: &str, volume_mib: u64) -> String {
    let identities = serde_json::json!({ "identities": [{
        "name": "test",
        "credentials": [{ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY }],
        "actions": ["Admin", "Read", "Write", "List"],
    }]});
    // weed has sockets with fixed names in /tmp, so it gets its folder as its own /tmp. A young master waits 15 s
    // before it makes a second volume.
    format!(
        "echo '{identities}' >s3.json
        export TMPDIR=/tmp WEED_MASTER_VOLUME_GROWTH_COPY_1=1
        exec unshare --mount sh -ec 'mount --bind . /tmp; cd /tmp; exec weed server -dir=. -ip={address} \
          -ip.bind={address} -master.telemetry=false -master.volumeSizeLimitMB={volume_mib} -volume.max=20 \
          -master.electionTimeout=200ms -s3 -s3.config=s3.json -s3.port.iceberg=0'"
    )
}

/// Commands that make the bucket `backups` and store a file in it. Each is repeated until it succeeds.
pub fn bucket_commands(address: &str) -> [String; 2] {
    let put = format!(
        "curl -sS -m 20 --noproxy '*' --fail --aws-sigv4 aws:amz:us-east-1:s3 --user {ACCESS_KEY}:{SECRET_KEY} \
         --request PUT --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' http://{address}:{S3_PORT}/backups"
    );
    [format!("{put} --data-binary ''"), format!("{put}/unrelated --data-binary text")]
}

/// `folder` has the files of [`PREPARE_SFTP`], and `server` is the command that speaks SFTP.
pub fn sshd_config(address: &str, folder: &str, server: &str) -> String {
    format!(
        "ListenAddress {address}\nHostKey {folder}/host\nAuthorizedKeysFile {folder}/user.pub\nPidFile none\n\
         StrictModes no\nPasswordAuthentication no\nKbdInteractiveAuthentication no\n\
         Subsystem sftp {server}\nForceCommand {server}\n"
    )
}
