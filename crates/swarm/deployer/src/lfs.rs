//! Downloads files of Git LFS into the folder of a fetched repository, and checks their sizes and hashes.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use sha2::{Digest, Sha256};
use skep_forge::http::{Answer, Failure, Login, Request};
use skep_forge::lfs::{BATCH_SIZE, Batch, Discovery, Link, Pointer, discover};
use skep_model::deploys::stack::git::GitDeployRequest;
use skep_node::NodeError;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::commit::{Commit, Repository};
use crate::http::{Http, Roles, TIMEOUT, broken, login_of, too_slow};

/// Number of downloads at a time.
const PARALLEL: usize = 4;

pub(crate) struct Downloader {
    http: Http,
    login: Option<Login>,
}

impl Downloader {
    pub(crate) async fn new(requested: &GitDeployRequest, roles: Roles) -> Self {
        Self { http: Http::new(requested, roles).await, login: login_of(requested) }
    }

    /// Downloads files of one of the commit's repositories, given by their paths. An error has a file's path.
    pub(crate) async fn fetch(
        &self,
        commit: &Commit,
        repository: usize,
        files: &BTreeMap<String, Pointer>,
    ) -> Result<(), (String, Failure)> {
        let repository = commit.repository(repository);
        // Equal files are downloaded once.
        let paths = BTreeMap::from_iter(files.iter().map(|(path, pointer)| (pointer.clone(), path.clone())));
        for pointers in Vec::from_iter(paths.keys().cloned()).chunks(BATCH_SIZE) {
            let batch = self.batch(commit, repository, pointers).await;
            let (batch, login) = batch.map_err(|failure| (paths[&pointers[0]].clone(), failure))?;
            let mut downloads = FuturesUnordered::new();
            for pointer in pointers {
                if downloads.len() == PARALLEL {
                    downloads.next().await.transpose()?;
                }
                let (request, path) = (batch.download(pointer, login), &paths[pointer]);
                downloads.push(async move {
                    let downloaded = async { self.download(request?, pointer, &repository.lfs_file(pointer)).await };
                    downloaded.await.map_err(|failure| (path.clone(), failure))
                });
            }
            while downloads.next().await.transpose()?.is_some() {}
        }
        Ok(())
    }

    /// Also returns the login for the links. It looks for the server each time, because a link from SSH expires.
    async fn batch(
        &self,
        commit: &Commit,
        repository: &Repository,
        pointers: &[Pointer],
    ) -> Result<(Batch, Option<&Login>), Failure> {
        let listing = commit.settings(repository, ".lfsconfig").await.map_err(Failure::lasting)?;
        let server = match discover(&repository.remote.address, &listing).map_err(Failure::lasting)? {
            Discovery::Known(link) => link,
            Discovery::BySsh(arguments) => {
                let printed = repository.remote.run_ssh(&arguments).await;
                let printed = printed.map_err(|error| Failure::temporary(NodeError::from(error).to_string()))?;
                serde_json::from_slice::<Link>(&printed)
                    .map_err(|_| Failure::lasting("the SSH server names no LFS server"))?
            }
        };
        let login = server.login(&repository.remote.address, self.login.as_ref());
        let answer = self.http.ask(server.batch(pointers, login)?).await?;
        Ok((Batch::parse(&answer)?, login))
    }

    async fn download(&self, request: Request, pointer: &Pointer, path: &Path) -> Result<(), Failure> {
        let server = request.url.origin().ascii_serialization();
        let mut response = timeout(TIMEOUT, Box::pin(self.http.follow(request))).await.map_err(|_| too_slow())??;
        if !response.status().is_success() {
            let failure = Answer { status: response.status().as_u16(), ..Answer::default() }.failure("download it");
            return Err(Failure { reason: format!("{server}: {}", failure.reason), ..failure });
        }
        let unwritten = |error| Failure::temporary(format!("cannot write it to the manager's disk: {error}"));
        let differs =
            || Failure::temporary("the server has sent a file with another size or hash than its pointer has");
        let mut file = tokio::fs::File::create(path).await.map_err(unwritten)?;
        let (mut hash, mut size) = (Sha256::new(), 0);
        while let Some(chunk) = timeout(TIMEOUT, response.chunk()).await.map_err(|_| too_slow())?.map_err(broken)? {
            size += chunk.len() as u64;
            if size > pointer.size {
                return Err(differs());
            }
            hash.update(&chunk);
            file.write_all(&chunk).await.map_err(unwritten)?;
        }
        file.flush().await.map_err(unwritten)?;
        if size == pointer.size && hex::encode(hash.finalize()) == pointer.oid { Ok(()) } else { Err(differs()) }
    }
}
