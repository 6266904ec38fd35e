//! Chooses the commit to deploy for a stack that waits for CI. It reads the branch's history and asks the forge;
//! `control::following` and `forge::ci` decide.

use skep_control::following::{MAX_HISTORY, candidates};
use skep_forge::ci::{Choice, Polling};
use skep_model::deploys::stack::forge::CiHold;
use skep_model::deploys::stack::git::{CommitFiles, GitSource};
use skep_model::error::sentence;
use skep_node::NodeError;
use skep_os::clock::now;

use crate::deployer::{Author, Deployer};
use crate::forge::CiReader;
use crate::git::{GitError, Head};

/// The answers that one look at a stack passes on to the next, so that a wait fetches nothing twice.
#[derive(Default)]
pub(crate) struct CiMemory {
    polling: Polling,
    /// The branch's commits, the newest first.
    history: Vec<String>,
    /// A commit, and the deployed files from which it is known to differ.
    differing: Option<(String, CommitFiles)>,
}

/// The context for asking the forge about the commits of a stack that waits for CI.
pub(crate) struct CiLook<'a> {
    pub(crate) deployer: &'a Deployer,
    pub(crate) reader: &'a Author,
    pub(crate) stack: &'a str,
    pub(crate) source: &'a GitSource,
    pub(crate) head: &'a Head,
}

impl CiLook<'_> {
    /// With `is_asked`, the forge is asked about the newest commit even during a pause.
    pub(crate) async fn choose(&self, memory: &mut CiMemory, is_asked: bool) -> Result<Choice, NodeError> {
        let Self { deployer, reader, stack, source, head } = *self;
        if memory.history.first() != Some(&head.commit) {
            memory.history = Box::pin(self.history()).await?;
        }
        let view = deployer.node.view()?;
        let candidates = candidates(&view, stack, &head.commit, &memory.history);
        let held: Option<&CiHold> = view.get::<GitSource>(stack).and_then(|stored| stored.status.hold.as_ref());
        let mut forge = CiReader::new(&reader.caller.role, &source.requested, head.branch());
        // Without a hold, the remembered answers may be those for an earlier token.
        let mut search = memory.polling.search(&candidates, is_asked || held.is_none(), now());
        while let Some(commit) = search.question() {
            search.answer(forge.verdict(commit).await);
        }
        Ok(search.end(held))
    }

    /// A history that cannot be read holds up no green commit at the branch's end. It is empty if the next look should
    /// try again.
    async fn history(&self) -> Result<Vec<String>, NodeError> {
        let Self { deployer, reader, stack, source, head } = *self;
        let remote = deployer.remote(reader, stack, &source.requested).await?;
        let _turn = deployer.turn(stack).await;
        let _permit = deployer.fetches.acquire().await;
        let error = match remote.history(head, MAX_HISTORY).await {
            Ok(history) => return Ok(history),
            Err(error) => error,
        };
        let is_too_large = matches!(error, GitError::Refused(_) | GitError::Slow(_));
        let error = sentence(&NodeError::from(error));
        tracing::warn!(stack, error, "cannot read the history of the followed branch; only its last commit can deploy");
        Ok(if is_too_large { vec![head.commit.clone()] } else { Vec::new() })
    }

    /// Returns the files of the newest commit if the stack has them already. Such a commit needs no CI, and often gets
    /// none in a repository with several projects.
    pub(crate) async fn unchanged_files(&self, memory: &mut CiMemory) -> Result<Option<CommitFiles>, NodeError> {
        let Self { deployer, reader, stack, source, head } = *self;
        let deployed = deployer.node.view()?.get::<GitSource>(stack).and_then(|stored| stored.status.files);
        let Some(deployed) = deployed else { return Ok(None) };
        let comparison = Some((head.commit.clone(), deployed));
        if memory.differing == comparison {
            return Ok(None);
        }
        let remote = deployer.remote(reader, stack, &source.requested).await?;
        let _turn = deployer.turn(stack).await;
        match deployer.load_commit(stack, &source.requested, None, remote, &head.at(&head.commit)).await {
            Ok(loaded) if loaded.files.changes_only_others(deployed) => return Ok(Some(loaded.files)),
            // A commit is refused only when its CI has passed, so that it hides no earlier commit.
            Ok(_) | Err(GitError::Refused(_) | GitError::Incomplete(_)) => memory.differing = comparison,
            Err(unreadable) => return Err(unreadable.into()),
        }
        Ok(None)
    }
}
