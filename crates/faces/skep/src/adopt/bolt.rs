//! Reads all pairs of a bbolt database, in which dockerd keeps networks and the labels of volumes.
//!
//! The file is a tree of pages. A page has a header and a table of elements, 16 bytes each. A branch's elements name
//! other pages; a leaf's point to a key and a value. A value can be a bucket, which is another tree.

const HEADER: usize = 16;
const ELEMENT: usize = 16;
const MAGIC: usize = 0xED0C_DAED;
const BRANCH: usize = 1;
const BUCKET: usize = 1;

fn number(bytes: &[u8], at: usize, length: usize) -> Option<usize> {
    Some(bytes.get(at..)?.get(..length)?.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
}

/// Returns the keys and values of all buckets; `None` if the file is damaged.
pub(super) fn pairs(file: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    let page_size = number(file, HEADER + 8, 4)?;
    let page = |id: usize| file.get(id.checked_mul(page_size)?..);
    // The first two pages describe the last two transactions.
    let metas = [page(0)?, page(1)?].into_iter().filter(|meta| number(meta, HEADER, 4) == Some(MAGIC));
    let newest = metas.max_by_key(|meta| number(meta, HEADER + 48, 8))?;
    let (mut open, mut pairs) = (vec![page(number(newest, HEADER + 16, 8)?)?], Vec::new());
    // A damaged file may have a cycle.
    let mut elements_left = file.len() / ELEMENT;
    while let Some(current) = open.pop() {
        for index in 0..number(current, 10, 2)? {
            elements_left = elements_left.checked_sub(1)?;
            let element = current.get(HEADER + index * ELEMENT..)?;
            if number(current, 8, 2)? == BRANCH {
                open.push(page(number(element, 8, 8)?)?);
                continue;
            }
            let (key, rest) = element.get(number(element, 4, 4)?..)?.split_at_checked(number(element, 8, 4)?)?;
            let value = rest.get(..number(element, 12, 4)?)?;
            match (number(element, 0, 4)?, number(value, 0, 8)) {
                // A small bucket has its page inside the value.
                (BUCKET, Some(0)) => open.push(value.get(HEADER..)?),
                (BUCKET, root) => open.push(page(root?)?),
                _ => pairs.push((key, value)),
            }
        }
    }
    Some(pairs)
}
