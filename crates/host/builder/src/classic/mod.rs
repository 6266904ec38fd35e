//! Serves `POST /build`, whose request has the context as a tar and whose response has the progress as lines of JSON.
//!
//! With `version=2` (Docker 20.10, some SDKs), the client may serve the context over a BuildKit session instead, and
//! the lines carry BuildKit's progress messages.
//!
//! `skep deploy` needs BuildKit's features without a session, so skep adds parameters. With `parts=1`, each top-level
//! folder of the tar stands for one directory of the client. These folders are `context`, the Dockerfile's folder
//! (named by `dockerfilekey`), and further contexts (named in `contexts` as `local:FOLDER`). Secrets come in an HTTP
//! header. With `store` and `listing`, the build takes files that the client has uploaded earlier (see the module
//! `contents`).

mod lines;
mod query;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use serde_json::Value;
use skep_image::ByteStream;
use skep_os::locked;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::lines::Lines;
use self::query::{PARTS, Query, UPLOAD};
use crate::error::{Result, invalid};
use crate::job::{Host, Job};
use crate::progress::Progress;
use crate::request::Request;
use crate::session::ARRIVAL_DEADLINE;

pub struct ClassicRequest {
    pub query: BTreeMap<String, Vec<String>>,
    /// The header `X-Registry-Config`.
    pub logins: String,
    /// The header `X-Skep-Build-Secrets`.
    pub secrets: String,
    pub context: ByteStream,
}

#[derive(Default)]
pub(crate) struct Builds {
    /// Running builds, by the ids with which `POST /build/cancel` names them.
    running: Mutex<Vec<(String, CancellationToken)>>,
    /// Builds that wait for their context, by the id of the request that brings it.
    waiting: watch::Sender<BTreeMap<String, mpsc::Sender<std::io::Result<bytes::Bytes>>>>,
}

impl Builds {
    pub(crate) fn cancel(&self, id: &str) {
        locked(&self.running)
            .iter()
            .filter(|(other, _)| other == id && !id.is_empty())
            .for_each(|(_, token)| token.cancel());
    }

    /// Waits for a context that comes in a second request, as Docker 20.10 sends one from its standard input.
    async fn await_context(&self, build_id: &str) -> Result<ByteStream> {
        let id = format!("{UPLOAD}:{build_id}");
        let (sender, mut chunks) = mpsc::channel(1);
        self.waiting.send_modify(|all| _ = all.insert(id.clone(), sender));
        let first = tokio::time::timeout(ARRIVAL_DEADLINE, chunks.recv()).await;
        self.waiting.send_modify(|all| _ = all.remove(&id));
        let first = first.map_err(|_| invalid("the client sent no context"))?;
        Ok(stream::iter(first).chain(ReceiverStream::new(chunks)).boxed())
    }

    async fn pass_context(&self, id: &str, mut context: ByteStream) -> Result<()> {
        let _ =
            tokio::time::timeout(ARRIVAL_DEADLINE, self.waiting.subscribe().wait_for(|all| all.contains_key(id))).await;
        let build = self.waiting.borrow().get(id).cloned().ok_or_else(|| invalid("no build waits for this context"))?;
        while let Some(chunk) = context.next().await
            && build.send(chunk).await.is_ok()
        {}
        Ok(())
    }

    /// Starts a build, and returns its lines once the Dockerfile has been read. Dropping the stream cancels the build.
    pub(crate) async fn start(&self, host: Arc<Host>, request: ClassicRequest) -> Result<BoxStream<'static, Value>> {
        let query = Query(request.query);
        let (progress, mut events) = Progress::channel();
        if query.text("buildid").starts_with(UPLOAD) {
            return self.pass_context(query.text("buildid"), request.context).await.map(|()| stream::empty().boxed());
        }
        let workspaces = TaskTracker::new();
        let wanted = Request { secrets: query::secrets(&request.secrets)?, ..query.request(&request.logins)? };
        let job = Job::new(host.clone(), wanted, progress, workspaces.clone());
        let outputs = query.outputs()?;
        outputs.check()?;
        outputs.authorize(host.tenant.as_ref())?;
        let definition = match query.text("remote") {
            _ if !query.text("listing").is_empty() => {
                job.read_stored(query.text("store"), query.text("listing")).boxed().await
            }
            _ if query.flag(PARTS) => job.read_parts(request.context).boxed().await,
            UPLOAD => job.read_upload(self.await_context(query.text("buildid")).await?).boxed().await,
            "" => job.read_upload(request.context).boxed().await,
            _ => job.read_definition().boxed().await,
        };
        // An error drops the job here.
        let (job, definition) = host.free_on_error(&workspaces, definition.map(|definition| (job, definition))).await?;
        let (sender, receiver) = mpsc::channel(16);
        let cancel = CancellationToken::new();
        locked(&self.running).retain(|(_, token)| !token.is_cancelled());
        locked(&self.running).push((query.text("buildid").to_owned(), cancel.clone()));
        let cancels = cancel.clone().drop_guard();
        let mut lines = Lines::new(query.is_classic(), query.flag("q"));
        let build = async move { outputs.write(&job, job.build(&definition).await?).await }.boxed();
        let mut build = tokio::spawn(cancel.run_until_cancelled_owned(build));
        tokio::spawn(async move {
            let _cancels = cancels;
            let result = loop {
                tokio::select! {
                    biased;
                    () = sender.closed() => return,
                    Some(event) = events.recv() => drop(sender.send(lines.of_event(event)).await),
                    result = &mut build => break result.ok().flatten(),
                }
            };
            let result = result.unwrap_or_else(|| Err(invalid("context canceled")));
            let result = host.free_on_error(&workspaces, result).await;
            let remaining = std::iter::from_fn(|| events.try_recv().ok());
            let mut last: Vec<_> = remaining.flat_map(|event| lines.of_event(event)).collect();
            last.extend(lines.of_result(&result, query.all("t")));
            let _ = sender.send(last).await;
        });
        Ok(ReceiverStream::new(receiver).flat_map(stream::iter).boxed())
    }
}
