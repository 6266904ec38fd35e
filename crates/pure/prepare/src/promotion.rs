//! Finds the images that a stack can take from another stack, in place of building the same inputs (ADR 0062).

use std::collections::BTreeMap;

use skep_model::admin::access::Role;
use skep_model::deploys::stack::{BuildRecord, Stack};
use skep_store::View;
use skep_translate::{Promotion, WantedImage};

/// `wanted` and the result are by service, and `role` is the caller's.
pub fn find_promotions(
    view: &View,
    role: &Role,
    stack: &str,
    wanted: &BTreeMap<String, WantedImage>,
) -> BTreeMap<String, Promotion> {
    let records_of = |stack: &str| view.last_good(stack).into_iter().flat_map(|good| good.source.builds.values());
    // Whoever has named the inputs of an image could have deployed any image to this stack anyway. Anybody who can
    // push has a preview, so those give nothing.
    let is_donor = |other: &str| other != stack && role.may_change(other) && view.as_preview(other).is_none();
    let is_trusted = |record: &&BuildRecord| {
        !record.is_promoted && record.role.parse().is_ok_and(|role| view.role_has_stack(&role, stack))
    };
    let mut donors = Vec::from_iter(view.all::<Stack>().filter(|other| is_donor(other.name)));
    donors.sort_by_key(|other| std::cmp::Reverse(other.meta.updated_at));

    let find = |digest: &String| {
        let promotion =
            |stack: &str, record: &BuildRecord| Promotion { stack: stack.to_owned(), images: record.images.clone() };
        match records_of(stack).find(|record| record.inputs == *digest) {
            // A build would replace the promoted image by an untested one.
            Some(own) if own.is_promoted => Some(promotion(stack, own)),
            // The build finds its cache, and notices a base image that has changed.
            Some(_) => None,
            None => donors.iter().find_map(|other| {
                let record = records_of(other.name).filter(is_trusted).find(|record| record.inputs == *digest)?;
                Some(promotion(other.name, record))
            }),
        }
    };
    // A preview must not read the builds of production.
    let wanted = wanted.iter().filter(|_| view.as_preview(stack).is_none());
    wanted.filter_map(|(service, image)| Some((service.clone(), find(&image.digest)?))).collect()
}
