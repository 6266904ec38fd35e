//! Makes the files of `--env-file` stand for `.env` wherever a project reads it: in `env_file`, mounts, secrets,
//! configs and the contexts of builds. Under Compose they replace it only in `${NAME}`, which gives staging
//! production's keys.

use std::collections::BTreeMap;

use skep_compose::{Entry, FileError, Files, Kind, Options, Problem, Tracking, limits, locate, path, read_text};
use skep_model::containers::secret::SecretBytes;

/// A project's files, with other contents at the places of `.env`.
pub struct WithEnvFiles<'a> {
    files: &'a dyn Files,
    /// By absolute path.
    contents: BTreeMap<String, Vec<u8>>,
    /// Absolute paths of the files of `--env-file`.
    named: Vec<String>,
    /// The files of `--env-file` and `-f`, which are read twice, and may be pipes.
    given: BTreeMap<String, Vec<u8>>,
}

impl<'a> WithEnvFiles<'a> {
    pub(crate) fn unchanged(files: &'a dyn Files) -> Self {
        Self { files, contents: BTreeMap::new(), named: Vec::new(), given: BTreeMap::new() }
    }

    /// With `content`, the env files of `options` are not read, and have that content together.
    pub fn new(files: &'a dyn Files, options: &Options, content: Option<&[u8]>) -> Result<Self, Problem> {
        let mut own = Self::unchanged(files);
        let here = path::clean(&options.working_directory);
        own.named = options.env_files.iter().map(|file| path::join(&here, file)).collect();
        if own.named.is_empty() {
            return Ok(own);
        }
        if let Some(content) = content {
            own.contents.extend(own.named.iter().map(|file| (file.clone(), content.to_vec())));
        }
        let compose_files =
            options.files.iter().map(|file| if file == "-" { file.clone() } else { path::join(&here, file) });
        // The loader reports a file that cannot be read.
        let read = |file: String| own.read(&file, limits::FILE_BYTES).ok().map(|content| (file, content));
        own.given = own.named.iter().cloned().chain(compose_files).filter_map(read).collect();
        let directory = locate(&own, options)?.directory;
        let mut texts = Vec::from_iter(own.named.iter().filter_map(|file| own.read(file, limits::FILE_BYTES).ok()));
        let content = match texts.len() {
            1 => texts.remove(0),
            _ => Vec::from_iter(texts.iter().filter_map(|bytes| read_text(bytes))).join("\n").into_bytes(),
        };
        let beside_named = own.named.iter().map(|file| path::parent(file));
        let places = Vec::from_iter(beside_named.chain([&*here, &*directory]).map(|folder| path::join(folder, ".env")));
        // Python projects often have a folder of that name.
        let is_folder = |place: &String| files.entry(place).is_ok_and(|entry| entry.kind == Kind::Folder);
        let replaced = places.into_iter().filter(|place| !is_folder(place) && own.named != std::slice::from_ref(place));
        own.contents.extend(Vec::from_iter(replaced.map(|place| (place, content.clone()))));
        Ok(own)
    }

    /// Whether the path is that of a `.env` whose own content is not read.
    pub(crate) fn stands_in_for(&self, file: &str) -> bool {
        self.contents.contains_key(file) && !self.named.iter().any(|named| named == file)
    }

    /// Returns [`crate::Build::replaced_files`].
    pub(crate) fn replaced(&self) -> BTreeMap<String, SecretBytes> {
        self.contents.iter().map(|(file, content)| (file.clone(), SecretBytes(content.clone()))).collect()
    }
}

impl Files for WithEnvFiles<'_> {
    fn read(&self, file: &str, limit: u64) -> Result<Vec<u8>, FileError> {
        match self.contents.get(file).or(self.given.get(file)) {
            Some(content) if content.len() as u64 > limit => Err(FileError::TooLarge),
            Some(content) => Ok(content.clone()),
            None => self.files.read(file, limit),
        }
    }

    fn entry(&self, file: &str) -> Result<Entry, FileError> {
        match self.contents.get(file) {
            Some(content) => Ok(Entry { kind: Kind::File, mode: 0o644, size: content.len() as u64 }),
            None => self.files.entry(file),
        }
    }

    fn list(&self, folder: &str) -> Result<Vec<String>, FileError> {
        self.files.list(folder)
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.files.variable(name)
    }

    fn owner(&self, file: &str) -> (u32, u32) {
        self.files.owner(file)
    }

    fn tracking(&self, project: &str, file: &str) -> Option<Tracking> {
        self.files.tracking(project, file)
    }
}
