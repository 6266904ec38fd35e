//! Reports the files that a deploy with skep 0.2.0 overwrote although tasks had written to them, and says how to get
//! these files back.

use skep_model::data::volume::{HostVolumes, ReplacedFiles};
use skep_model::monitoring::explain::{Finding, Topic};

use super::words::count;
use super::{ServiceContext, finding};

impl ServiceContext<'_> {
    pub(super) fn replaced_files(&self) -> Vec<Finding> {
        let found = self.volumes().into_iter().filter_map(|volume| {
            let home = volume.status.home.node()?;
            let files = self.view.get::<HostVolumes>(home.as_str())?.spec.replaced.get(volume.name)?;
            Some(describe(self.name(), volume.name, self.host(home), files))
        });
        found.collect()
    }
}

fn describe(service: &str, volume: &str, host: &str, files: &ReplacedFiles) -> Finding {
    let mut named = Vec::from_iter(files.paths.iter().cloned());
    let unnamed = files.count.saturating_sub(named.len() as u64);
    if unnamed > 0 {
        named.push(format!("and {unnamed} more"));
    }
    let says = format!(
        "A deploy of skep 0.2.0 replaced {} that a task had written in the volume {volume}. The task's data is kept as \
         {}.",
        count(files.count as usize, "file"),
        named.join(", ")
    );
    let advice = format!(
        "To go back, run `docker service scale {service}=0`, open the volume on {host} with `docker run --rm -it -v \
         {volume}:/data busybox`, and rename each .NAME.skep-replaced-… to NAME. A database needs all of them. Delete \
         them if the present files are right."
    );
    finding(Topic::Data, says, advice)
}
