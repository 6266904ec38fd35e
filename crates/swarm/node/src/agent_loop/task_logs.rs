//! Reads the log of a task. For a pod it merges the lines of all containers, and marks each line with its container's
//! name.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use skep_agent::spec::LABEL_SERVICE_ID;
use skep_agent::task::Exit;
use skep_cluster::message::LogRequest;
use skep_engine::Engine;
use skep_engine::container::{ContainerRecord, LogsRequest, StdStream};
use skep_model::services::pod::labels::CONTAINER;
use skep_model::{ServiceId, Timestamp};

use super::executor::{LogLine, LogLines};

/// `containers` has all of the task, with `main`.
pub(super) async fn open(
    engine: &Engine,
    main: &ContainerRecord,
    containers: Vec<Arc<ContainerRecord>>,
    request: &LogRequest,
) -> Result<LogLines, String> {
    let service_id = main.config.labels.get(LABEL_SERVICE_ID).and_then(|id| id.parse().ok());
    let service_id = service_id.ok_or("its container names no service")?;
    let wanted = LogsRequest {
        stdout: request.stdout,
        stderr: request.stderr,
        follow: request.follow,
        tail: request.tail.and_then(|lines| usize::try_from(lines).ok()),
        since: (!request.since.is_zero()).then_some(request.since),
        until: None,
    };
    if containers.len() < 2 {
        return read(engine, main, &service_id, wanted).await;
    }
    let now = crate::clock::now();
    let (mut past, mut future) = (Vec::new(), Vec::new());
    for record in containers.iter().filter(|record| record.host_config.log_config.driver != "none") {
        let until_now = LogsRequest { follow: false, until: wanted.follow.then_some(now), ..wanted.clone() };
        past.push(read(engine, record, &service_id, until_now).await?);
        if wanted.follow {
            let from_now = LogsRequest { since: wanted.since.max(Some(Timestamp(now.0 + 1))), ..wanted.clone() };
            future.push(read(engine, record, &service_id, from_now).await?);
        }
    }
    Ok(in_order(past).chain(stream::select_all(future)).boxed())
}

async fn read(
    engine: &Engine,
    record: &ContainerRecord,
    service_id: &ServiceId,
    wanted: LogsRequest,
) -> Result<LogLines, String> {
    let service_id = service_id.clone();
    let detail = record.pod().map(|place| (CONTAINER.to_owned(), place.name.clone()));
    let lines = engine.logs(record.id.as_str(), wanted).await.map_err(|error| error.to_string())?;
    let lines = lines.map(move |line| {
        let mut line = line.map_err(|error| error.to_string())?;
        line.attributes.extend(detail.clone());
        let stderr = line.stream == StdStream::Stderr;
        Ok(LogLine {
            service_id: service_id.clone(),
            stderr,
            at: line.time,
            data: line.data,
            attributes: line.attributes,
        })
    });
    Ok(lines.boxed())
}

/// Merges finite logs by time, so that a reader who lost its connection can go on after its last line.
fn in_order(logs: Vec<LogLines>) -> LogLines {
    let logs = Vec::from_iter(logs.into_iter().map(|log| Box::pin(log.peekable())));
    let merged = stream::unfold(logs, |mut logs| async move {
        let mut times = Vec::new();
        for (index, log) in logs.iter_mut().enumerate() {
            if let Some(line) = log.as_mut().peek().await {
                times.push((line.as_ref().map_or(Timestamp::ZERO, |line| line.at), index));
            }
        }
        let (_, oldest) = times.into_iter().min()?;
        Some((logs[oldest].next().await?, logs))
    });
    merged.boxed()
}

/// Adds the reason why the init process could not run the command, which only the log has.
pub(super) async fn with_failed_exec(engine: &Engine, container_id: &str, mut exit: Exit) -> Exit {
    let last = LogsRequest { stdout: true, stderr: true, follow: false, tail: Some(1), since: None, until: None };
    if matches!(exit.code, 126 | 127)
        && exit.cause.is_empty()
        && let Ok(mut lines) = engine.logs(container_id, last).await
        && let Some(Ok(line)) = lines.next().await
        && line.data.starts_with(b"init: cannot run ")
    {
        exit.cause = format!("{:.300}", skep_model::text::plain(String::from_utf8_lossy(&line.data).trim_end()));
    }
    exit
}
