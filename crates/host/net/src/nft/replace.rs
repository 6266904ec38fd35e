//! Replaces an nftables table so that there is no moment in which packets find no rules.

use super::{Family, NftError, NftSocket, removal};

/// `<prefix>0`, or `<prefix>1` while an earlier daemon's table has that name.
///
/// A table is never replaced under its own name: for an instant, a packet could find the old rules without their sets.
/// The new table is added beside the old one, which is removed afterwards. In between, the first table that translates
/// a connection decides.
pub(crate) fn fresh_name(nft: &mut NftSocket, family: Family, prefix: &str) -> Result<String, NftError> {
    let taken = nft.tables(family, prefix)?;
    let first = format!("{prefix}0");
    Ok(if taken.contains(&first) { format!("{prefix}1") } else { first })
}

/// Removes the tables with this prefix, except `keep`.
pub(crate) fn remove_others(nft: &mut NftSocket, family: Family, prefix: &str, keep: &str) -> Result<usize, NftError> {
    let mut removed = 0;
    for name in nft.tables(family, prefix)? {
        if name != keep {
            nft.send(&removal(family, &name))?;
            removed += 1;
        }
    }
    Ok(removed)
}
