//! Validates the names of objects, and generates random names for containers from an adjective and a bee-keeping noun.

use crate::error::{Invalid, invalid};

const ADJECTIVES: &[&str] = &[
    "admiring", "bold", "brave", "busy", "calm", "clever", "cool", "dapper", "eager", "elegant", "fervent", "friendly",
    "gallant", "gentle", "happy", "jolly", "keen", "kind", "lively", "loving", "lucid", "merry", "modest", "nimble",
    "noble", "peaceful", "proud", "quick", "quiet", "serene", "sharp", "steady", "sunny", "sweet", "tender", "upbeat",
    "vibrant", "vigilant", "witty", "zealous",
];
const NOUNS: &[&str] = &[
    "acacia", "alder", "apiary", "aster", "balsam", "basil", "beeswax", "blossom", "borage", "brood", "buzz", "clover",
    "comb", "cowslip", "daisy", "drone", "fennel", "forager", "foxglove", "heather", "hive", "honey", "hyssop",
    "larkspur", "lavender", "linden", "mallow", "mead", "meadow", "melissa", "mint", "nectar", "orchard", "pollen",
    "poppy", "queen", "rosemary", "sage", "skep", "smoker", "swarm", "thistle", "thyme", "verbena", "violet", "waggle",
    "willow", "yarrow",
];

pub fn invent(bits: u128) -> String {
    let pick = |list: &[&'static str], shift: u32| {
        let index = usize::try_from((bits >> shift) & 0xffff).unwrap_or(0) % list.len();
        list[index]
    };
    // A third part, because two thousand names soon repeat on a busy host.
    format!("{}_{}_{:03x}", pick(ADJECTIVES, 0), pick(NOUNS, 16), (bits >> 32) & 0xfff)
}

/// Names of services, networks and nodes: swarmkit's `^[a-zA-Z0-9](?:[-_]*[A-Za-z0-9]+)*$`.
pub fn name(text: &str) -> Result<(), Invalid> {
    if text.is_empty() {
        return invalid("name must be provided");
    }
    if text.len() > 63 {
        return invalid("name must be 63 characters or fewer");
    }
    let alnum = |b: u8| b.is_ascii_alphanumeric();
    let bytes = text.as_bytes();
    let fine =
        alnum(bytes[0]) && alnum(bytes[bytes.len() - 1]) && bytes.iter().all(|&b| alnum(b) || b == b'-' || b == b'_');
    if fine { Ok(()) } else { invalid("name must be valid as a DNS name component") }
}

/// Names of local volumes: moby's `^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`, up to the file system's limit of 255 bytes.
pub fn is_volume_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    (2..=255).contains(&bytes.len())
        && bytes[0].is_ascii_alphanumeric()
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-'))
}
