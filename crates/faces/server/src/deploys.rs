//! Starts the following of branches, and gives the crate `deployer` this daemon's builder and options.

use std::sync::Arc;

use skep_builder::Builder;
use skep_deployer::{Author, Host};
use skep_model::Labels;

use crate::stack_images::ImageCaller;
use crate::state::ServerState;

pub(crate) fn start(state: &ServerState) {
    let following = skep_deployer::follow_branches(state.deployer().clone(), Arc::new(state.clone()));
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(following));
    tokio::spawn(state.stop().clone().run_until_cancelled_owned(skep_deployer::update_images(state.node().clone())));
}

impl Host for ServerState {
    fn builder(&self, author: &Author) -> Builder {
        ImageCaller::new(self, &author.label, &author.caller.role).builder()
    }

    fn network_options(&self) -> Labels {
        self.about().default_network_options.get("overlay").cloned().unwrap_or_default()
    }
}
