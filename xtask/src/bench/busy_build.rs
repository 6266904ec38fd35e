//! Measures how many requests per second a web shop still serves while a build competes for all processors.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use skep_e2e::database::image;
use skep_e2e::load::{Load, get_expecting};

use super::Figures;
use super::lab::Lab;
use super::wait::poll;

const ROUNDS: usize = 3;
const MEASURED: Duration = Duration::from_secs(8);
const PORT: u16 = 8080;

/// Each page is a query in PostgreSQL, so that the shop's work is all in containers.
const SHOP: &str = r#"docker import root.tar shop
    printf '#!/bin/sh\necho\n%s -h db -U postgres -Atc "select 6 * 7, version()"\n' "$psql" >index.cgi; chmod +x index.cgi
    docker network create shop
    docker run -d --network shop --name db --user 1000 shop /bin/entrypoint
    docker run -d --network shop -p $port:80 -v $PWD/index.cgi:/www/cgi-bin/index.cgi shop httpd -f -h /www
    mkdir busy
    hogs=$((2 * $(nproc)))
    printf 'FROM shop\nRUN for i in $(seq %s); do %s >/dev/null & done; wait' $hogs "$hog" >busy/Dockerfile"#;
/// Busybox's shell would run a bare `yes` under its own command line, by which no process could be found.
const HOG: &str = "/bin/busybox yes busy";

fn page(host: SocketAddr) -> std::io::Result<()> {
    get_expecting(host, "42|PostgreSQL")
}

pub(super) fn measure(skep: &Path, daemon: Option<&str>, out: &mut Figures) -> anyhow::Result<()> {
    let (lab, folder) = (Lab::up(skep, "build", daemon, 1, 0)?, tempfile::tempdir_in("/var/tmp")?);
    let shell = |script: &str| lab.shell(folder.path(), script);
    std::fs::write(folder.path().join("root.tar"), image::archive(&["bin/psql"]))?;
    shell(&format!("hog='{HOG}' port={PORT} psql={}/bin/psql\n{SHOP}", image::installation().display()))?;
    let shop = format!("{}:{PORT}", lab.hosts[0].address).parse()?;
    poll("the shop answers", || Ok(page(shop).is_ok()))?;
    let load = Load::start(4, Duration::ZERO, &[shop], page);
    let rate = || {
        load.take();
        std::thread::sleep(MEASURED);
        load.so_far().0 as f64 / MEASURED.as_secs_f64()
    };
    let is_building = || shell(&format!("pgrep -xf '{HOG}'")).is_ok();
    for _ in 0..ROUNDS {
        let alone = rate();
        shell("docker buildx build --no-cache busy >build.log 2>&1 </dev/null &")?;
        poll("the build runs", || Ok(is_building()))?;
        let beside = rate();
        shell(&format!("pkill -xf '{HOG}'"))?;
        poll("the build has ended", || Ok(!is_building()))?;
        out.entry("build_shop_alone_requests_per_s".to_owned()).or_default().push(alone);
        out.entry("build_shop_keeps".to_owned()).or_default().push(beside / alone);
    }
    Ok(())
}
