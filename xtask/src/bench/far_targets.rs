//! Backup targets for benchmarks: SeaweedFS (S3) and OpenSSH behind a simulated distant link, with a log of their
//! requests.

use std::fs::{self, File};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use skep_e2e::targets::{PREPARE_SFTP, S3_PORT, bucket_commands, seaweed_script, sshd_config};

use super::far_link;
use super::lab::Lab;

const LOG: &str = "requests";
const SEAWEED_VOLUME_MIB: u64 = 8192;
/// The beginnings of the log's lines that open, list, change or remove a file or a folder.
const REQUESTS: [&str; 13] = [
    "GET /",
    "HEAD /",
    "PUT /",
    "POST /",
    "DELETE /",
    "open \"",
    "opendir \"",
    "remove name",
    "stat name",
    "mkdir name",
    "rename old",
    "posix-rename old",
    "set \"",
];

/// The arguments that name a target, for a shell in the folder of its files.
pub(super) struct Target {
    pub(super) for_skep: String,
    pub(super) for_restic: String,
}

pub(super) type Start = fn(&Lab, &Path) -> anyhow::Result<Target>;

pub(super) fn folder(_: &Lab, disk: &Path) -> anyhow::Result<Target> {
    fs::create_dir(disk.join("skep"))?;
    Ok(Target { for_skep: "$PWD/skep".to_owned(), for_restic: "--repo restic".to_owned() })
}

pub(super) fn s3(lab: &Lab, disk: &Path) -> anyhow::Result<Target> {
    let address = &lab.hosts[0].address;
    let server = serve(lab, disk, &seaweed_script(address, SEAWEED_VOLUME_MIB), S3_PORT)?;
    for command in bucket_commands(address) {
        lab.api(0)?.until(|_| Ok(lab.shell(disk, &command).is_ok()))?;
    }
    let log = Arc::new(File::options().create(true).append(true).open(disk.join(LOG))?);
    // A client waits for each answer, so a request begins a chunk.
    let link = far_link::to(server, move |chunk| {
        if REQUESTS.iter().any(|start| chunk.starts_with(start.as_bytes())) {
            let _ = log.as_ref().write_all(chunk.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default());
        }
    })?;
    Ok(Target {
        for_skep: format!("s3:http://{link}/backups/skep"),
        for_restic: format!("--repo s3:http://{link}/backups/restic"),
    })
}

pub(super) fn sftp(lab: &Lab, disk: &Path) -> anyhow::Result<Target> {
    let folder = disk.to_string_lossy();
    lab.shell(disk, &format!("{PREPARE_SFTP} remote/skep; echo \"* $(cat host.pub)\" >known"))?;
    let command = format!("/usr/lib/openssh/sftp-server -e -l VERBOSE 2>>{folder}/{LOG}");
    fs::write(disk.join("sshd_config"), sshd_config(&lab.hosts[0].address, &folder, &command))?;
    let server = serve(lab, disk, "mkdir -p /run/sshd; exec /usr/sbin/sshd -D -e -f $PWD/sshd_config", 22)?;
    let link = far_link::to(server, |_| ())?;
    let ssh =
        format!("ssh -F /dev/null -o BatchMode=yes -o UserKnownHostsFile=known -i user ssh://root@{link} -s sftp");
    Ok(Target {
        for_skep: format!("sftp://root@{link}/$PWD/remote/skep --ssh-key-file user --host-key \"$(cat host.pub)\""),
        for_restic: format!("-o 'sftp.command={ssh}' --repo sftp:{}:$PWD/remote/restic", link.ip()),
    })
}

/// Starts a server that ends with the lab, and waits for its port.
fn serve(lab: &Lab, disk: &Path, script: &str, port: u16) -> anyhow::Result<SocketAddr> {
    fs::write(disk.join("server.sh"), script)?;
    lab.shell(disk, "setsid sh -e server.sh </dev/null >server.log 2>&1 &")?;
    let address = SocketAddr::new(lab.hosts[0].address.parse()?, port);
    lab.api(0)?.until(|_| Ok(TcpStream::connect(address).is_ok()))?;
    Ok(address)
}

/// Returns the requests since the last call. A folder has none.
pub(super) fn take_requests(disk: &Path) -> anyhow::Result<Vec<String>> {
    let log = fs::read_to_string(disk.join(LOG)).unwrap_or_default().replace("%2F", "/");
    fs::write(disk.join(LOG), "")?;
    Ok(log.lines().filter(|line| REQUESTS.iter().any(|start| line.starts_with(start))).map(String::from).collect())
}

/// Counts the requests to one volume's repository, up to the removal of the first lock. The upkeep follows that.
pub(super) fn of_first_job(requests: &[String], volume: &str) -> usize {
    let own = Vec::from_iter(requests.iter().filter(|line| line.contains(&format!("skep/{volume}"))));
    let unlocks =
        |line: &&String| line.contains("/locks/") && (line.starts_with("DELETE") || line.starts_with("remove"));
    own.iter().position(unlocks).map_or(own.len(), |last| last + 1)
}
