//! Lists the tags of a repository in a registry. Some repositories have hundreds of thousands of tags.

use std::sync::Arc;

use reqwest::Method;
use skep_model::containers::reference::Reference;

use super::{Request, Session};
use crate::registry::Settings;
use crate::{ImageError, RegistryAuth, Result};

/// Number of tags that a page should have. Without it, some registries send only 100.
const PAGE_SIZE: usize = 1000;
/// Limits of the list, whose pages could go on for ever.
const MAX_PAGES: usize = 5000;
const MAX_BYTES: usize = 32 * 1024 * 1024;

#[derive(serde::Deserialize)]
struct Page {
    tags: Option<Vec<String>>,
}

impl Session {
    /// Returns the tags that `is_wanted` accepts, from a mirror if one has the list, otherwise from the registry.
    pub(crate) async fn find_tags(
        settings: &Arc<Settings>,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
        is_wanted: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<String>> {
        for mirror in settings.mirrors(&reference.domain).await {
            if let Ok(session) = Self::first(settings, vec![mirror], reference, None, "pull", None).await
                && let Ok(tags) = session.tags(reference, is_wanted).await
            {
                return Ok(tags);
            }
        }
        Self::open(settings, reference, auth, "pull").await?.tags(reference, is_wanted).await
    }

    async fn tags(&self, reference: &Reference, is_wanted: &(dyn Fn(&str) -> bool + Sync)) -> Result<Vec<String>> {
        let (mut tags, mut total_bytes) = (Vec::new(), 0);
        let mut url = self.url(&format!("tags/list?n={PAGE_SIZE}"));
        for number in 0..MAX_PAGES {
            let (headers, bytes) = match self.whole(&Request::new(Method::GET, url)).await? {
                Ok(answer) => answer,
                // The registry allows only smaller pages, so it may choose.
                Err(refusal) if number == 0 && refusal.status == 400 => {
                    url = self.url("tags/list");
                    continue;
                }
                Err(refusal) => return Err(refusal.into_pull_error(&reference.familiar(), &reference.familiar_name())),
            };
            let page: Page = serde_json::from_slice(&bytes).map_err(|error| {
                ImageError::Registry(format!("the registry's list of tags cannot be read: {error}"))
            })?;
            total_bytes += bytes.len();
            tags.extend(page.tags.into_iter().flatten().filter(|tag| is_wanted(tag)));
            // `Link: </v2/name/tags/list?last=b&n=2>; rel="next"`
            let link = headers.get("link").and_then(|link| link.to_str().ok()?.strip_prefix('<')?.split_once('>'));
            match link.map(|(path, _)| self.absolute(path)).filter(|next| self.is_own(next)) {
                Some(_) if total_bytes > MAX_BYTES => break,
                Some(next) => url = next,
                None => return Ok(tags),
            }
        }
        Err(ImageError::Registry(format!(
            "the list of tags of {} has more than {MAX_PAGES} pages or {MAX_BYTES} bytes: pull single tags",
            reference.familiar_name()
        )))
    }
}
