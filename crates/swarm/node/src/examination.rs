//! Asks a PostgreSQL that runs on this host what its major upgrade needs (ADR 0058).

use skep_engine::{Engine, EngineError};
use skep_model::data::volume::database::Examination;
use skep_model::error::sentence;

use crate::boxed;

const SERVICE_LABEL: &str = "com.docker.swarm.service.name";
/// A server has a few lines for each of its databases.
const MAX_REPORT_BYTES: usize = 1 << 20;

/// The error is the reason why the service's server did not answer.
#[boxed]
pub async fn examine(engine: Engine, service: String) -> Result<Examination, String> {
    let server = engine.list(Default::default()).into_iter().find(|container| {
        let is_main = container.task.is_some() && container.pod().is_none_or(|pod| pod.main.is_none());
        is_main && container.config.labels.get(SERVICE_LABEL) == Some(&service)
    });
    let server = server.ok_or("it does not run")?;
    let failed = |error: EngineError| sentence(&error).replacen("the hook", "the query", 1);
    let mut hook = engine.start_hook(server.id.as_str(), &Examination::command()).await.map_err(failed)?;
    let mut report = Vec::new();
    while let Some(chunk) = hook.next_chunk().await.map_err(failed)? {
        report.extend(chunk);
        if report.len() > MAX_REPORT_BYTES {
            return Err("its answer is too long".to_owned());
        }
    }
    let disk = skep_os::blocking(move || skep_os::du::file_system(&engine.config().data_root.join("volumes"))).await;
    Ok(Examination {
        report: String::from_utf8_lossy(&report).into_owned(),
        disk_bytes: disk.used.bytes.saturating_add(disk.free.bytes),
        free_bytes: disk.free.bytes,
    })
}
