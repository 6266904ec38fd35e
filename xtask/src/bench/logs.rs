//! Times a search through the task logs of three hosts, and compares it with `grep` on the same files.

use std::path::Path;
use std::time::Instant;

use super::lab::Lab;
use super::services::ImageTar;
use super::volumes::peak_memory_mib;
use super::{Figures, Size};

const HOSTS: usize = 3;
/// A line has about 200 bytes in the file, so the hosts have 1 GiB together.
const LINES_PER_HOST: usize = 1_800_000;
const ROUNDS: usize = 5;
/// A name, and a text: one line has it, none does but all have its words, or all do.
const SEARCHES: [(&str, &str); 3] =
    [("rare", "order 123456 "), ("common_words", "status order"), ("everywhere", "status")];
const WRITER: &str = r#"seq $0 | sed 's|.*|level=info order & of the customer was stored: path=/api/v1/orders status=200 agent=Mozilla/5.0 (X11; Linux x86_64) took=12ms|'
echo finished; exec sleep 1d"#;

pub(super) fn measure(skep: &Path, busybox: &ImageTar, size: Size, out: &mut Figures) -> anyhow::Result<()> {
    let lab = Lab::up(skep, "logs", None, 1, HOSTS - 1)?;
    let on_manager = |words: &[&str]| lab.run("exec", &[&["node1", "--"], words].concat());
    on_manager(&["docker", "import", &busybox.0.to_string_lossy(), "busybox"])?;
    let create = "docker service create -q --name shop_web --mode global -l com.docker.stack.namespace=shop --log-driver json-file --log-opt max-size=20m --log-opt max-file=30 busybox sh -c";
    on_manager(&Vec::from_iter(create.split(' ').chain([WRITER, &size.of(LINES_PER_HOST).to_string()])))?;
    for host in 0..HOSTS {
        lab.run_on(host, "until docker logs -n1 $(docker ps -q) | grep -q finished; do sleep 1; done; sync")?;
        lab.run_on(host, "docker inspect -f '{{.LogPath}}' $(docker ps -q) >/run/log-path")?;
    }
    let mut put = |name: String, value| out.entry(format!("log_search_{name}")).or_default().push(value);
    let bytes: f64 = on_manager(&["sh", "-c", "cat $(cat /run/log-path)* | wc -c"])?.trim().parse()?;
    put("mib_per_host".to_owned(), bytes / f64::from(1 << 20));
    for (name, text) in SEARCHES.repeat(ROUNDS) {
        let begun = Instant::now();
        on_manager(&[&skep.to_string_lossy(), "stack", "logs", "shop", "--search", text])?;
        let (ours, begun) = (begun.elapsed().as_secs_f64(), Instant::now());
        let grep = format!("LC_ALL=C grep -ciF '{text}' $(cat /run/log-path)* || test $? = 1");
        std::thread::scope(|scope| {
            let (lab, grep) = (&lab, &grep);
            let hosts = Vec::from_iter((0..HOSTS).map(|host| scope.spawn(move || lab.run_on(host, grep))));
            hosts
                .into_iter()
                .try_for_each(|host| host.join().unwrap_or_else(|_| anyhow::bail!("a thread of grep has panicked")))
        })?;
        put(format!("{name}_s"), ours);
        put(format!("{name}_to_grep_ratio"), ours / begun.elapsed().as_secs_f64());
    }
    put("manager_peak_mib".to_owned(), peak_memory_mib(&lab, 0)?);
    put("worker_peak_mib".to_owned(), peak_memory_mib(&lab, 1)?);
    Ok(())
}
