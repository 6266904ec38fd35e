//! BuildKit's gRPC service `LLBBridge`. It builds a Dockerfile, and keeps the result until the client chooses which
//! result to export.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use skep_os::locked;
use tokio_util::task::TaskTracker;
use tonic::Status;

use super::{Service, Solve, llb, questions};
use crate::error::{Result, invalid, unsupported};
use crate::job::{Content, Job};
use crate::request::Request;
use crate::wire::proto::{self, FrontendRequest, Outcome};

impl Service {
    pub(super) async fn build(&self, solve: &Solve, request: FrontendRequest) -> Result<Outcome, Status> {
        let outer = solve.request().await?;
        let workspaces = TaskTracker::new();
        let built =
            solve.ended.run_until_cancelled(self.run_frontend(solve, outer, request, &workspaces).boxed()).await;
        let built = built.ok_or_else(|| Status::cancelled("context canceled"))?;
        Ok(self.host.free_on_error(&workspaces, built).await?)
    }

    async fn run_frontend(
        &self,
        solve: &Solve,
        outer: &proto::SolveRequest,
        asked: FrontendRequest,
        workspaces: &TaskTracker,
    ) -> Result<Outcome> {
        // For a remote context, buildx names a policy session even if it found no policy.
        let is_remote = asked.attributes.contains_key("context") || asked.inputs.contains_key("context");
        if !outer.source_policy.is_empty() || !(outer.policy_session.is_empty() || is_remote) {
            return Err(unsupported("a source policy"));
        }
        outer.outputs().check()?;
        outer.outputs().authorize(self.host.tenant.as_ref())?;
        let inputs = asked.inputs.iter().map(|(name, definition)| Ok((name.clone(), llb::source(definition)?)));
        let imports = outer.cache.iter().flat_map(|cache| cache.imports.clone()).collect();
        let request = Request {
            inputs: inputs.collect::<Result<_>>()?,
            attributes: asked.attributes,
            session: outer.session.clone(),
            entitlements: outer.entitlements.clone(),
            cache_imports: if asked.cache_imports.is_empty() { imports } else { asked.cache_imports },
            ..Request::default()
        };
        let job = Job::new(self.host.clone(), request, solve.progress.clone(), workspaces.clone());
        match asked.frontend.as_str() {
            "dockerfile.v0" => {}
            "gateway.v0" => skep_build::text::check_frontend(job.request.get("source")).map_err(invalid)?,
            "" => {
                let definition = asked.definition.unwrap_or_default();
                let content = job.fetch(&llb::source(&definition)?).await?;
                return Ok(Outcome { single: Some(solve.keep(&job, content, definition)), ..Outcome::default() });
            }
            other => return Err(unsupported(format!("the frontend {other}"))),
        }
        let definition = job.read_definition().await?;
        if let Some(question) = job.request.attributes.get("requestid") {
            return questions::answer(question, &job, &definition).await;
        }
        let mut outcome = Outcome::default();
        for (image, options) in job.build(&definition).await?.into_iter().zip(&definition.options) {
            let config = image.image.to_string().into();
            let described = llb::definition(&image);
            let result = solve.keep(&job, Content::Layers(image), described);
            if definition.options.len() == 1 {
                outcome.metadata.insert("containerimage.config".to_owned(), config);
                outcome.single = Some(result);
            } else {
                outcome.metadata.insert(format!("containerimage.config/{}", options.platform), config);
                outcome.by_platform.get_or_insert_default().refs.insert(options.platform.clone(), result);
            }
        }
        Ok(outcome)
    }
}

impl Solve {
    fn keep(&self, job: &Arc<Job>, content: Content, definition: proto::Definition) -> proto::Ref {
        let mut results = locked(&self.results);
        results.push((job.clone(), content));
        proto::Ref { id: (results.len() - 1).to_string(), definition: Some(definition) }
    }

    pub(super) async fn read_file(&self, request: proto::FileRequest) -> Result<Bytes, Status> {
        let (job, content) = self.result(&request.id)?;
        let path = request.path.clone();
        let data = job.blocking(move |job| Ok(job.files(&content)?.read(&path)?)).await?;
        let data =
            data.ok_or_else(|| Status::not_found(format!("open {}: no such file or directory", request.path)))?;
        if request.path.ends_with(".rego") {
            return Err(unsupported("a source policy").into());
        }
        let (offset, length) =
            request.range.map_or((0, usize::MAX), |range| (range.offset as usize, range.length as usize));
        Ok(data.into_iter().skip(offset).take(length).collect())
    }
}
