//! Gives a stack the images that another stack has built from the same inputs (ADR 0062).

use std::collections::BTreeMap;

use skep_model::worker::images::{HostImages, pin_of};
use skep_node::NodeError;
use skep_store::View;
use skep_translate::{Promotion, WantedImage};

use crate::boxed;
use crate::deployer::{Author, Deployer, Host, Purpose};

impl Deployer {
    /// Returns the wanted images that need no build, by service. For a deploy, they get their names in the stack.
    #[boxed]
    pub async fn promote(
        &self,
        host: &dyn Host,
        author: &Author,
        stack: &str,
        wanted: &BTreeMap<String, WantedImage>,
        purpose: Purpose,
    ) -> Result<BTreeMap<String, Promotion>, NodeError> {
        let view = self.node.view()?;
        let mut promotions = BTreeMap::new();
        for (service, promotion) in skep_prepare::find_promotions(&view, &author.caller.role, stack, wanted) {
            let name = (purpose == Purpose::Deploy).then_some(wanted[&service].name.as_str());
            let mut is_at_hand = true;
            for id in promotion.images.split(',') {
                is_at_hand = is_at_hand && self.find_and_name(host, author, &view, id, name).await;
            }
            // A plan treats the image like one that is yet to be built, because it has no name in the stack.
            let images = if name.is_some() { promotion.images } else { String::new() };
            // An image that is gone is built again.
            promotions.extend(is_at_hand.then_some((service, Promotion { stack: promotion.stack, images })));
        }
        Ok(promotions)
    }

    /// Returns whether some node has the image, and has given it the name.
    async fn find_and_name(&self, host: &dyn Host, author: &Author, view: &View, id: &str, name: Option<&str>) -> bool {
        let holds_it =
            |report: &HostImages| report.images.iter().any(|(name, it)| pin_of(name) == Some(id) && it.is_held());
        let reports = view.all::<HostImages>().filter(|report| holds_it(report.spec));
        let others = reports.filter_map(|report| report.name.parse().ok()).filter(|node| !view.is_node_lost(node));
        let own = self.node.engine().images().inspect(id).is_ok().then_some(None);
        for node in Vec::from_iter(own.into_iter().chain(others.map(Some))) {
            let Some(name) = name else { return true };
            match host.tag(author, node.as_ref(), id, name).await {
                Ok(()) => return true,
                Err(error) => tracing::warn!(error, image = name, "cannot name the image of another stack"),
            }
        }
        false
    }
}
