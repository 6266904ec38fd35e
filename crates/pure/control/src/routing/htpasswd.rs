//! Remembers that the swarm has had an nginx-proxy with password files. Once that service is gone, skep's proxy would
//! otherwise serve its sites without their passwords.

use skep_model::resource::{ONLY, Resource};
use skep_model::routing::other_proxy::OtherProxy;
use skep_model::routing::proxy::ProxySettings;
use skep_model::services::storage::is_within;
use skep_model::services::task::ContainerSpec;
use skep_routes::settings::HTPASSWD;
use skep_store::Format;

use crate::dirty::Dirty;
use crate::plan::Plan;

const PASSWORD_FOLDER: &str = "/etc/nginx/htpasswd";

fn has_password_files(container: &ContainerSpec) -> bool {
    let mounts = container.mounts.iter().map(|mount| &mount.target);
    let shipped = container.shipped.iter().map(|files| &files.target);
    let secrets = container.secrets.iter().map(|used| &used.file.name);
    let configs = container.configs.iter().map(|used| &used.file.name);
    mounts.chain(shipped).chain(secrets).chain(configs).any(|path| is_within(path, PASSWORD_FOLDER))
        && OtherProxy::of(&container.image, []) == Some(OtherProxy::NginxProxy)
}

pub(crate) fn remember(plan: &mut Plan, dirty: &Dirty) {
    let view = plan.view().clone();
    let mut containers = view.services().map(|service| &service.spec.task.container);
    if !(dirty.everything || dirty.routes) || view.format() < Format::FIFTH || !containers.any(has_password_files) {
        return;
    }
    let ProxySettings(mut settings) = view.only();
    if !settings.contains_key(HTPASSWD) {
        settings.insert(HTPASSWD.to_owned(), true.to_string());
        plan.push(view.put(Resource::new(ONLY, ProxySettings(settings))));
    }
}

#[cfg(test)]
mod tests {
    use skep_model::services::service::{EndpointSpec, PortConfig};
    use skep_store::{Batch, Change};

    use super::*;
    use crate::routing::Routing;
    use crate::tests::automation::swarm;
    use crate::tests::away::bind;

    #[test]
    fn the_sites_of_an_nginx_proxy_with_passwords_wait_for_the_owner_after_its_removal() {
        for (target, is_served) in [("/etc/nginx/htpasswd", false), ("/etc/nginx/certs", true)] {
            let mut world = swarm(1);
            world.try_apply(Batch::new(world.now, vec![Change::Migrate]).needing(Format::FIFTH)).unwrap();
            let edge = world.create("edge", |spec| {
                spec.task.container.image = "nginxproxy/nginx-proxy".into();
                bind(spec, "/srv/edge");
                spec.task.container.mounts[0].target = target.into();
            });
            world.create("site", |spec| {
                spec.task.container.env = vec!["VIRTUAL_HOST=site.test".into()];
                let ports = vec![PortConfig { target_port: 80, ..PortConfig::default() }];
                spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
            });
            world.settle();
            world.apply(vec![Change::RemoveService { service_id: edge }]);
            world.settle();
            let config = Routing::of(world.view()).compile(world.view());
            assert_eq!(config.routers.iter().any(|router| router.owner == "site"), is_served, "{target}");
            assert_eq!(config.problems.iter().any(|problem| problem.text.contains(HTPASSWD)), !is_served, "{target}");
        }
    }
}
