//! Decides which image names belong to a stack, and what an operator (a user who is limited to some stacks) may do with
//! images.
//!
//! A stack's images are `skep.internal/STACK/NAME`. No public registry can have that host, because `.internal` is
//! reserved, so an operator cannot shadow a public image. A stack's name has no slash, so the owner is never in doubt.

use std::collections::BTreeSet;

use skep_model::STACK_LABEL;
use skep_model::containers::reference::Reference;
use skep_model::services::service::Service;
use skep_store::View;

pub(crate) const DOMAIN: &str = skep_model::containers::reference::STACK_DOMAIN;

/// Returns the stack that a name belongs to.
pub fn stack_of(name: &Reference) -> Option<&str> {
    name.path.split_once('/').map(|(stack, _)| stack).filter(|_| name.domain == DOMAIN)
}

/// The rights of the operator of `stacks`. An error says why a request is refused.
pub struct ImageRights<'a> {
    pub stacks: &'a BTreeSet<String>,
    pub view: &'a View,
}

impl ImageRights<'_> {
    /// Checks a name by which a stored image is read. A digest could stand for any image, whatever the name before it.
    pub fn owns(&self, name: &Reference) -> Result<(), String> {
        let shown = name.familiar();
        match stack_of(name) {
            Some(stack) if !self.stacks.contains(stack) => {
                Err(format!("the image {shown} belongs to the stack {stack:?}"))
            }
            Some(_) if name.digest.is_some() => Err(format!("name the image {shown} by its tag, without a digest")),
            Some(_) => Ok(()),
            None => Err(format!("the image {shown} must be named {DOMAIN}/STACK/NAME, with a stack of the role")),
        }
    }

    /// Checks a name that is given to an image, or taken from it.
    pub fn may_name(&self, name: &Reference) -> Result<(), String> {
        self.owns(name)?;
        let is_foreign =
            |service: &Service| service.spec.labels.get(STACK_LABEL).is_none_or(|stack| !self.stacks.contains(stack));
        match self.view.services().find(|service| is_foreign(service) && uses(service, name)) {
            Some(service) => Err(format!(
                "the image {} is used by the service {}, which is in no stack of the role: choose another tag",
                name.familiar(),
                service.spec.name
            )),
            None => Ok(()),
        }
    }

    /// Checks an image that a build reads. Returns false if it is no stack's, so that its registry decides.
    pub fn may_read_stored(&self, name: &Reference) -> Result<bool, String> {
        if name.domain == DOMAIN { self.owns(name).map(|()| true) } else { Ok(false) }
    }
}

/// Whether a service has this tag, or would have it after a rollback. A pinned one takes the tag anew when it is
/// deployed.
fn uses(service: &Service, name: &Reference) -> bool {
    let specs = std::iter::once(&service.spec).chain(service.previous_spec.as_deref());
    let mut images =
        specs.flat_map(|spec| spec.task.named_images()).filter_map(|image| image.parse::<Reference>().ok());
    images.any(|image| image.name() == name.name() && image.tag_or_latest() == name.tag_or_latest())
}

#[cfg(test)]
mod tests {
    use skep_model::services::service::ServiceSpec;
    use skep_model::{ServiceId, Timestamp};
    use skep_store::{Batch, Change, Store};

    use super::*;

    /// Asks as the operator of `shop`, in a swarm in which a service of `stack` runs `skep.internal/shop/base`.
    fn may_name(stack: &str, name: &str) -> Result<(), String> {
        let labels = [(STACK_LABEL.into(), stack.into())].into();
        let mut spec = ServiceSpec { name: "web".into(), labels, ..ServiceSpec::default() };
        spec.task.container.image = "skep.internal/shop/base".into();
        let service = Change::CreateService(Box::new(Service::new(ServiceId::from_bits(1), spec)));
        let mut store = Store::new();
        store.apply(1, 1, &Batch::new(Timestamp::ZERO, vec![service])).unwrap();
        ImageRights { stacks: &["shop".to_owned()].into(), view: store.read() }.may_name(&name.parse().unwrap())
    }

    #[test]
    fn a_name_belongs_to_the_stack_that_is_its_whole_first_segment() {
        for own in ["skep.internal/shop/web", "skep.internal/shop/eu/web:1"] {
            assert_eq!(may_name("shop", own), Ok(()));
        }
        for other in [
            "nginx",
            "shop_web",
            "shop/web",
            "skep.internal/shop",
            "skep.internal/shop_eu/web",
            "skep.internal/bank/shop/web",
            "skep.internal:5000/shop/web",
            "skep.internal.example.com/shop/web",
            &format!("skep.internal/shop/web@sha256:{}", "a".repeat(64)),
        ] {
            assert!(may_name("shop", other).is_err(), "{other}");
        }
    }

    #[test]
    fn a_tag_that_another_stack_runs_cannot_be_moved() {
        assert!(may_name("bank", "skep.internal/shop/base:latest").unwrap_err().contains("the service web"));
        assert_eq!(may_name("bank", "skep.internal/shop/base:2"), Ok(()));
        assert_eq!(may_name("shop", "skep.internal/shop/base"), Ok(()));
    }
}
