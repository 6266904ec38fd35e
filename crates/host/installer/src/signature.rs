//! Checks the signature of an upgrade's file, in the format of minisign, before anything in the file runs.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use minisign_verify::{PublicKey, Signature};

use crate::error::{Error, Result, cannot};

/// `key` may begin with a comment, as its file does. Blocks.
pub(crate) fn check(file: &Path, key: &str, signature: &str) -> Result<()> {
    if signature.is_empty() {
        return Err(Error::Unfit(
            "the setting upgrade.key demands a signature: put FILE.minisig beside the file".to_owned(),
        ));
    }
    let refused =
        |error| Error::Unfit(format!("the file is not signed with the key in the setting upgrade.key: {error}"));
    let key = PublicKey::from_base64(key.split_whitespace().last().unwrap_or_default()).map_err(refused)?;
    let signature = Signature::decode(signature).map_err(refused)?;
    let mut verifier = key.verify_stream(&signature).map_err(refused)?;
    let mut content = File::open(file).map_err(cannot("read", file))?;
    let mut chunk = vec![0; 256 << 10];
    loop {
        match content.read(&mut chunk).map_err(cannot("read", file))? {
            0 => return verifier.finalize().map_err(refused),
            length => verifier.update(&chunk[..length]),
        }
    }
}
