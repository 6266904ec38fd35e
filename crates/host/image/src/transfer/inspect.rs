//! Inspection of images in a registry without downloading them, and checks of credentials.

use skep_model::containers::reference::Reference;
use skep_model::deploys::automation::images::is_newer_version;

use crate::boxed;
use crate::id::Digest;
use crate::registry::manifest::{DOCKER_LIST, DOCKER_MANIFEST, Document};
use crate::registry::platforms::newest_platform;
use crate::registry::session::Session;
use crate::state::tag_key;
use crate::store::{parse_config, parse_reference};
use crate::types::{Distribution, LookedUp, Platform};
use crate::{ImageError, ImageStore, RegistryAuth, Result};

impl ImageStore {
    /// `GET /distribution/{name}/json`. The built-in image has no digest, because no registry has it.
    #[boxed]
    pub async fn distribution_inspect(&self, reference: &str, auth: Option<RegistryAuth>) -> Result<Distribution> {
        let reference = parse_reference(reference)?;
        if self.is_builtin(&reference) {
            let (id, _) = self.remake_builtin(&reference).await?;
            let file = self.image_config(id.as_str())?;
            let platform = Platform::of(&file);
            let media_type = DOCKER_MANIFEST.to_owned();
            return Ok(Distribution { media_type, digest: None, size: 0, platforms: vec![platform] });
        }
        let by = reference.digest.clone().or_else(|| reference.tag_or_latest().map(str::to_owned)).unwrap_or_default();
        let (session, top) = self.find_manifest(&reference, auth.as_ref(), &by).await?;
        let (fallback_type, platforms) = match Document::parse(&top.bytes)? {
            Document::Index(index) => {
                (DOCKER_LIST, index.manifests.into_iter().filter_map(|descriptor| descriptor.platform).collect())
            }
            Document::Manifest(manifest) => {
                let file = parse_config(&session.small_blob(&manifest.config.digest).await?)?;
                let platform = Platform::of(&file);
                (DOCKER_MANIFEST, vec![platform])
            }
        };
        let media_type = if top.media_type.is_empty() { fallback_type.to_owned() } else { top.media_type };
        Ok(Distribution { media_type, digest: Some(top.digest), size: top.bytes.len() as u64, platforms })
    }

    /// Returns the digest that a name has in its registry; `None` for the built-in image.
    #[boxed]
    pub async fn digest_in_registry(&self, name: &Reference, auth: Option<RegistryAuth>) -> Result<Option<Digest>> {
        if self.is_builtin(name) {
            return Ok(None);
        }
        let by = name.digest.as_deref().or(name.tag_or_latest()).unwrap_or_default();
        // The content is not needed, so every digest counts as known.
        let known = |_: &Digest| Some(Vec::new());
        let (_, top) = Session::find(&self.inner.registries.settings(), name, auth.as_ref(), by, Some(&known)).await?;
        // A server that names no digest has sent a document instead, which may be any web page.
        if !top.bytes.is_empty() {
            Document::parse(&top.bytes)?;
        }
        Ok(Some(top.digest))
    }

    /// Returns the tags of a repository that are higher versions than the tag of `name`.
    #[boxed]
    pub async fn newer_tags_in_registry(&self, name: &Reference, auth: Option<RegistryAuth>) -> Result<Vec<String>> {
        let is_newer = |tag: &str| is_newer_version(name.tag_or_latest().unwrap_or_default(), tag);
        Session::find_tags(&self.inner.registries.settings(), name, auth.as_ref(), &is_newer).await
    }

    /// Returns the architecture and digest of each manifest for Linux. Without an index, the architecture is empty.
    #[boxed]
    pub async fn manifests_in_registry(
        &self,
        name: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<Vec<(String, String)>> {
        let by = name.digest.as_deref().or(name.tag_or_latest()).unwrap_or_default();
        let (_, top) = self.find_manifest(name, auth.as_ref(), by).await?;
        let Document::Index(index) = Document::parse(&top.bytes)? else {
            return Ok(vec![(String::new(), top.digest.to_string())]);
        };
        let manifests = index.manifests.into_iter().filter_map(|entry| match entry.platform {
            None => Some((String::new(), entry.digest.to_string())),
            Some(platform) => (platform.os == "linux").then(|| (platform.architecture, entry.digest.to_string())),
        });
        Ok(manifests.collect())
    }

    /// Looks an image up at its registry. The volumes are those for this host's platform, or else for the first.
    #[boxed]
    pub async fn look_up(&self, reference: &Reference, auth: Option<RegistryAuth>) -> Result<LookedUp> {
        if self.is_builtin(reference) {
            return Ok(LookedUp::default());
        }
        let by = reference.digest.as_deref().or(reference.tag_or_latest()).unwrap_or_default();
        let (session, top) = self.find_manifest(reference, auth.as_ref(), by).await?;
        let digest = Some(top.digest.to_string());
        let platforms = match Document::parse(&top.bytes)? {
            Document::Index(index) => Vec::from_iter(index.manifests.into_iter().filter_map(|entry| entry.platform)),
            Document::Manifest(_) => Vec::new(),
        };
        let describe = |file: &crate::ImageFile| {
            let of_linux = platforms.iter().filter(|platform| platform.os == "linux");
            let architectures =
                of_linux.map(|platform| &platform.architecture).chain([&file.architecture]).cloned().collect();
            LookedUp { digest, volumes: file.volumes(), database_variables: file.database_variables(), architectures }
        };
        if let Ok(image) = self.image(top.digest.as_str()) {
            return Ok(describe(&image.file));
        }
        let first = platforms.first().cloned();
        let (manifest, _) = match (self.choose(&session, reference, &top, &newest_platform()).await, first) {
            (Err(ImageError::NotFound(_)), Some(first)) => self.choose(&session, reference, &top, &first).await?,
            (found, _) => found?,
        };
        Ok(describe(&parse_config(&session.small_blob(&manifest.config.digest).await?)?))
    }

    /// Finds an image that this host has by that very name, and pins it to the digest that it was pulled by.
    pub fn look_up_here(&self, reference: &Reference) -> Option<LookedUp> {
        if self.is_builtin(reference) {
            return Some(LookedUp::default());
        }
        let state = self.state();
        let key = match &reference.digest {
            Some(_) => Reference { tag: None, ..reference.clone() },
            None => tag_key(reference),
        };
        let image = state.image(state.named(&key)?)?;
        let mut names = state.names_of(&image.id).filter(|name| name.name() == reference.name());
        let digest = key.digest.or_else(|| names.find_map(|name| name.digest.clone()));
        Some(LookedUp {
            digest,
            volumes: image.file.volumes(),
            database_variables: image.file.database_variables(),
            architectures: Vec::new(),
        })
    }

    /// `POST /auth`: checks credentials with the registry that they name. Returns Docker's status text.
    #[boxed]
    pub async fn login(&self, auth: RegistryAuth) -> Result<String> {
        let domain = crate::auth::domain_of(&auth.serveraddress);
        if auth.username.is_empty() && auth.identitytoken.is_empty() {
            return Err(ImageError::Invalid("username is empty".to_owned()));
        }
        Session::login(&self.inner.registries.settings(), domain, &auth).await?;
        Ok("Login Succeeded".to_owned())
    }
}
