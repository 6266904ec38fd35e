//! Reads all key-value pairs of a bbolt database. dockerd keeps its networks and volumes in such databases, and
//! containerd its images.
//!
//! The file is a tree of pages. A page has a header and a table of elements, 16 bytes each. The elements of a branch
//! page name other pages. Each element of a leaf page points to a key and a value. A value can be a bucket, which is
//! another tree.

const HEADER: usize = 16;
const ELEMENT: usize = 16;
const MAGIC: usize = 0xED0C_DAED;
const BRANCH: usize = 1;
const BUCKET: usize = 1;
const MAX_DEPTH: usize = 32;

fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    Some(bytes.get(at..)?.get(..length)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

pub(super) struct Pair<'a> {
    /// Names of the buckets from the top down, and then the key.
    pub(super) path: Vec<&'a [u8]>,
    pub(super) value: &'a [u8],
}

/// Returns the pairs of all buckets; `None` if the file is damaged.
pub(super) fn pairs(file: &[u8]) -> Option<Vec<Pair<'_>>> {
    let page_size = number(file, HEADER + 8, 4)?;
    let page = |id: usize| file.get(id.checked_mul(page_size)?..);
    // The first two pages describe the last two transactions.
    let metas = [page(0)?, page(1)?].into_iter().filter(|meta| number(meta, HEADER, 4) == Some(MAGIC));
    let newest = metas.max_by_key(|meta| number(meta, HEADER + 48, 8))?;
    let (mut open, mut pairs) = (vec![(page(number(newest, HEADER + 16, 8)?)?, Vec::new())], Vec::new());
    // A damaged file may have a cycle.
    let mut elements_left = file.len() / ELEMENT;
    while let Some((current, buckets)) = open.pop() {
        for index in 0..number(current, 10, 2)? {
            elements_left = elements_left.checked_sub(1)?;
            let element = current.get(HEADER + index * ELEMENT..)?;
            if number(current, 8, 2)? == BRANCH {
                open.push((page(number(element, 8, 8)?)?, buckets.clone()));
                continue;
            }
            let (key, rest) = element.get(number(element, 4, 4)?..)?.split_at_checked(number(element, 8, 4)?)?;
            let value = rest.get(..number(element, 12, 4)?)?;
            let path: Vec<&[u8]> = buckets.iter().copied().chain([key]).collect();
            match (number(element, 0, 4)?, number(value, 0, 8)) {
                _ if path.len() > MAX_DEPTH => return None,
                // A small bucket has its page inside the value.
                (BUCKET, Some(0)) => open.push((value.get(HEADER..)?, path)),
                (BUCKET, root) => open.push((page(root?)?, path)),
                _ => pairs.push(Pair { path, value }),
            }
        }
    }
    Some(pairs)
}
