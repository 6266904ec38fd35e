//! Tests of refusing a service whose reverse proxy labels define a password or an allow-list but let requests bypass
//! it. The crate `skep_routes` tests how such a gap is found.

use skep_model::services::service::{EndpointSpec, Mode, PortConfig};

use super::automation::label;
use super::stacks::{deploying, refusal, shop, spec_in};
use super::*;

const MISSED: [(&str, &str); 3] = [
    ("skep.http", "tool.test"),
    ("traefik.http.middlewares.login.basicauth.users", "staff:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="),
    ("traefik.http.routers.tool.middlewares", "login"),
];

#[test]
fn a_missed_guard_is_refused_in_a_service_and_in_a_stack_with_the_line_to_write() {
    let mut swarm = Swarm::new();
    let requested = shop(|requested| label(spec_in(requested, "shop_web"), &MISSED));
    for result in
        [swarm.deploy(ADMIN, web("bank", |spec| label(spec, &MISSED))), swarm.ask(ADMIN, &deploying(requested))]
    {
        let text = refusal(result);
        assert!(text.contains("`skep.http.middlewares: login`"), "{text}");
    }
    let mended = [&MISSED[..], &[("skep.http.middlewares", "login")]].concat();
    swarm.deploy(ADMIN, web("bank", |spec| label(spec, &mended))).unwrap();
}

#[test]
fn a_service_that_runs_with_a_missed_guard_can_still_be_scaled() {
    let mut swarm = Swarm::new();
    let spec = web("bank", |spec| label(spec, &MISSED));
    swarm.change(Change::CreateService(Box::new(Service::new(skep_model::ServiceId::from_bits(7), spec))));
    let scaled = swarm.update(ADMIN, "bank_web", |spec| spec.mode = Mode::Replicated { replicas: 3 }).unwrap();
    assert!(
        scaled.reply.warnings.iter().any(|text| text.contains("skep.http.middlewares")),
        "{:?}",
        scaled.reply.warnings
    );
}

/// A site of the stack, with a definition of the middleware `login` for this user, or without one.
fn guarded_site(stack: &str, user: Option<&str>) -> ServiceSpec {
    web(stack, |spec| {
        label(spec, &[("skep.http", &format!("{stack}.test")), ("skep.http.middlewares", "login")]);
        if let Some(user) = user {
            label(spec, &[(MISSED[1].0, &MISSED[1].1.replace("staff", user))]);
        }
    })
}

#[test]
fn a_stack_may_define_any_middleware_but_one_that_a_third_borrows() {
    let mut swarm = Swarm::new();
    swarm.deploy(ADMIN, guarded_site("one", Some("ada"))).unwrap();
    swarm.deploy(ADMIN, guarded_site("borrower", None)).unwrap();
    let text = refusal(swarm.deploy(ADMIN, guarded_site("two", Some("bob"))));
    assert!(text.contains("the stack borrower uses that of the stack one"), "{text}");
    swarm.update(ADMIN, "one_web", |spec| spec.labels = guarded_site("one", Some("eve")).labels).unwrap();
    swarm.deploy(ADMIN, guarded_site("same", Some("eve"))).unwrap();

    swarm.update(ADMIN, "borrower_web", |spec| spec.labels = guarded_site("borrower", Some("joe")).labels).unwrap();
    swarm.deploy(ADMIN, guarded_site("two", Some("bob"))).unwrap();
}

#[test]
fn a_password_is_not_in_use_because_its_namesake_in_another_stack_is() {
    let mut swarm = Swarm::new();
    swarm.deploy(ADMIN, guarded_site("one", Some("ada"))).unwrap();
    let text = refusal(swarm.deploy(ADMIN, web("two", |spec| label(spec, &MISSED[..2]))));
    assert!(text.contains("no route uses the middleware login"), "{text}");
}

#[test]
fn a_domain_is_taken_over_only_with_a_protection() {
    let mut swarm = Swarm::new();
    swarm.deploy(ADMIN, guarded_site("one", Some("ada"))).unwrap();
    let taking = [("skep.http", "one.test"), ("skep.domains.take-from", "one")];
    let text = refusal(swarm.deploy(ADMIN, web("two", |spec| label(spec, &taking))));
    assert!(text.contains("would take the domains of one_web without their password"), "{text}");
    let mut guarded = guarded_site("two", Some("bob"));
    label(&mut guarded, &taking);
    swarm.deploy(ADMIN, guarded).unwrap();
}

#[test]
fn a_route_takes_no_page_of_another_stack_by_the_length_of_its_rule() {
    const RULE: &str = "traefik.http.routers.all.rule";
    const ANY_HOST: &str = "HostRegexp(`{host:.+}`)";
    let deploy = |labels: &[(&str, &str)]| {
        let mut swarm = Swarm::new();
        swarm.deploy(ADMIN, web("one", |spec| label(spec, &[("skep.http", "one.test")]))).unwrap();
        swarm.deploy(ADMIN, web("two", |spec| label(spec, &[&[("traefik.enable", "true")], labels].concat())))
    };
    for (rule, page) in [(ANY_HOST, "one.test"), ("PathPrefix(`/grafana`)", "one.test/grafana")] {
        let text = refusal(deploy(&[(RULE, rule)]));
        assert!(text.contains(&format!("{page} belongs to the service one_web")), "{text}");
    }
    let path = ("skep.http", "one.test/api");
    assert!(refusal(deploy(&[path])).contains("one.test/api belongs to the service one_web"));
    deploy(&[path, ("skep.domains.share-with", "one")]).unwrap();
    deploy(&[(RULE, "PathPrefix(`/`)")]).unwrap();
    deploy(&[(RULE, "HostRegexp(`{name:.+}.two.test`)")]).unwrap();
    deploy(&[(RULE, ANY_HOST), ("traefik.http.routers.all.priority", "1")]).unwrap();
    let redirect = ("traefik.http.middlewares.tls.redirectscheme.scheme", "https");
    deploy(&[(RULE, ANY_HOST), ("traefik.http.routers.all.middlewares", "tls@docker"), redirect]).unwrap();
}

#[test]
fn a_resolver_without_settings_means_the_default_only_while_there_is_one_authority() {
    let site = |stack: &str, resolver: &str| {
        let (rule, router) = (format!("Host(`{stack}.example.com`)"), format!("traefik.http.routers.{stack}"));
        let (rule_key, resolver_key) = (format!("{router}.rule"), format!("{router}.tls.certresolver"));
        web(stack, |spec| label(spec, &[("traefik.enable", "true"), (&rule_key, &rule), (&resolver_key, resolver)]))
    };
    let mut swarm = Swarm::new();
    swarm.deploy(ADMIN, site("blog", "letsencrypt")).unwrap();
    let authority =
        ("certificatesresolvers.internal.acme.caserver".to_owned(), Some("https://ca.test/acme".to_owned()));
    swarm.ask(ADMIN, &Intent::UpdateProxySettings([authority].into())).unwrap();
    let text = refusal(swarm.deploy(ADMIN, site("wiki", "intrnal")));
    assert!(text.contains("no certificate resolver intrnal") && text.contains("Name internal"), "{text}");
    swarm.deploy(ADMIN, site("wiki", "internal")).unwrap();
    swarm.deploy(ADMIN, site("shop", "default")).unwrap();
    swarm.update(ADMIN, "blog_web", |spec| spec.task.force_update += 1).unwrap();
}

#[test]
fn a_new_borrower_hears_whose_middleware_it_uses() {
    let mut swarm = Swarm::new();
    swarm.deploy(ADMIN, guarded_site("one", Some("ada"))).unwrap();
    let warnings = swarm.deploy(ADMIN, guarded_site("borrower", None)).unwrap().reply.warnings.concat();
    assert!(warnings.contains("uses the middleware login of the stack one"), "{warnings}");
    let again = swarm.update(ADMIN, "borrower_web", |spec| spec.task.force_update += 1).unwrap();
    assert!(!again.reply.warnings.concat().contains("middleware"));

    let mut swarm = Swarm::new();
    swarm.deploy(ADMIN, guarded_site("one", Some("ada"))).unwrap();
    swarm.deploy(ADMIN, guarded_site("two", Some("bob"))).unwrap();
    let warnings = swarm.deploy(ADMIN, guarded_site("borrower", None)).unwrap().reply.warnings.concat();
    assert!(warnings.contains("the stack one and the stack two define differently"), "{warnings}");
    swarm.update(ADMIN, "two_web", |spec| spec.labels = guarded_site("two", Some("eve")).labels).unwrap();
    let labels = [("skep.http", "shop.test"), ("skep.http.middlewares", "login")];
    let requested = shop(|requested| label(spec_in(requested, "shop_web"), &labels));
    assert!(refusal(swarm.ask(ADMIN, &deploying(requested))).contains("define differently"));
}

#[test]
fn another_proxy_does_not_switch_off_sites_that_it_cannot_serve() {
    let traefik = |port: u16| {
        web("edge", |spec| {
            spec.task.container.image = "traefik:3".into();
            let ports = vec![PortConfig { target_port: 80, published_port: port, ..PortConfig::default() }];
            spec.endpoint = Some(EndpointSpec { ports, ..EndpointSpec::default() });
        })
    };
    let of_traefik = [("traefik.enable", "true"), ("traefik.http.routers.blog.rule", "Host(`blog.test`)")];
    for (labels, port, is_refused) in
        [(&of_traefik[..], 80, false), (&of_traefik[..], 8000, true), (&[("skep.http", "blog.test")], 80, true)]
    {
        let mut swarm = Swarm::new();
        swarm.deploy(ADMIN, web("blog", |spec| label(spec, labels))).unwrap();
        let result = swarm.deploy(ADMIN, traefik(port));
        assert_eq!(result.is_err(), is_refused, "{labels:?} {port}");
        if is_refused {
            assert!(refusal(result).contains("blog_web would lose its domains"));
            let choice = ("enabled".to_owned(), Some("false".to_owned()));
            swarm.ask(ADMIN, &Intent::UpdateProxySettings([choice].into())).unwrap();
            swarm.deploy(ADMIN, traefik(port)).unwrap();
        }
    }
}
