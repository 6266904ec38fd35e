//! Names the objects of a stack. A name has the form `STACK_name`, as with `docker stack deploy`. If that name would be
//! invalid or too long, it is adjusted and gets a hash at its end.

use sha2::{Digest as _, Sha256};
use skep_model::deploys::validate::blob_name as check_blob_name;
use skep_model::names::name as check_name;

/// Limit of the name of a service or a network.
const MAX_NAME: usize = 63;
/// Limit of the names that skep makes for secrets and configs. It leaves room for a version.
const MAX_BLOB_NAME: usize = 56;

/// The name of a service or a network.
pub(crate) fn scoped(stack: &str, key: &str) -> String {
    let name = format!("{stack}_{key}");
    if check_name(&name).is_ok() { name } else { fitted(&name, "-_", MAX_NAME) }
}

/// The name of a secret or a config.
pub(crate) fn blob(stack: &str, key: &str) -> String {
    let name = format!("{stack}_{key}");
    if check_blob_name(&name).is_ok() && name.len() <= MAX_BLOB_NAME {
        return name;
    }
    with_hash(&name, &name, MAX_BLOB_NAME)
}

/// The name of the volume and of the config for a mounted path, which is relative to the project's folder.
pub(crate) fn of_path(stack: &str, relative: &str) -> String {
    let name = format!("{stack}_files.{relative}");
    if check_blob_name(&name).is_ok() && name.len() <= MAX_BLOB_NAME {
        return name;
    }
    with_hash(&name, relative, MAX_BLOB_NAME)
}

/// The name of the config that has the seed for a path in a volume.
pub(crate) fn of_part(volume: &str, part: &str) -> String {
    let name = format!("{volume}/{part}");
    if part.is_empty() { volume.to_owned() } else { with_hash(&name, &name, MAX_BLOB_NAME) }
}

/// The name of the image that a stack builds for a service.
pub(crate) fn built_image(stack: &str, key: &str, tag: &str) -> String {
    let name = |component: &str| format!("skep.internal/{stack}/{component}:{tag}");
    if name(key).parse::<skep_model::containers::reference::Reference>().is_ok() {
        return name(key);
    }
    name(&with_hash(&replaced(&key.to_lowercase(), ""), key, MAX_NAME))
}

fn replaced(name: &str, punctuation: &str) -> String {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || punctuation.contains(letter);
    let name: String = name.chars().map(|letter| if is_allowed(letter) { letter } else { '-' }).collect();
    name.trim_matches(|letter: char| !letter.is_ascii_alphanumeric()).to_owned()
}

fn fitted(name: &str, punctuation: &str, limit: usize) -> String {
    let plain = replaced(name, punctuation);
    if plain.len() <= limit { plain } else { with_hash(&plain, name, limit) }
}

/// Makes a name valid and short, and ends it with a hash of `identity`, so that two names stay two.
fn with_hash(name: &str, identity: &str, limit: usize) -> String {
    let digest = Sha256::digest(identity);
    let hash = format!("-{:02x}{:02x}{:02x}{:02x}", digest[0], digest[1], digest[2], digest[3]);
    let mut name = replaced(name, "-_.");
    name.truncate(limit - hash.len());
    (name + &hash).trim_start_matches('-').to_owned()
}
