//! Lets other crates read text and YAML files that are not Compose files, with the loader's decoder and YAML parser.

use crate::files::MemoryFiles;
use crate::problem::Problem;
use crate::reader::{Reader, Text};
use crate::tree::Node;
use crate::{encoding, yaml};

/// Returns the text of a file in UTF-8 or UTF-16 with LF as its line end, or `None` if it has invalid bytes.
pub fn read_text(bytes: &[u8]) -> Option<String> {
    let decoded = encoding::decode(bytes);
    decoded.first_invalid.is_none().then(|| decoded.text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Returns the documents of a YAML file, within the limits of a Compose project.
pub fn read_yaml(name: &str, content: String) -> Result<Vec<Node>, Problem> {
    yaml::parse(&mut Reader::new(&MemoryFiles::new(), "/"), &Text { name: name.into(), content })
}
