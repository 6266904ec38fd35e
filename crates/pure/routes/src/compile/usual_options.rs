//! Tests that the route compiler handles commonly used Traefik options, such as TLS on port 443, `defaultRule` and
//! cipher suites.

use skep_model::routing::proxy::RoutedService;
use skep_model::services::service::ServiceSpec;
use skep_model::{Labels, NetworkId};

use crate::config::{Config, Traffic};
use crate::settings::Settings;
use crate::{Files, selection, unneeded};

fn labels(text: &str) -> Labels {
    let pairs = text.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn compile(settings: &str, routers: &str) -> Config {
    let own = format!("traefik.http.services.s.loadbalancer.server.port=80; {routers}")
        .replace("R.", "traefik.http.routers.");
    let spec = ServiceSpec { name: "shop_web".into(), labels: labels(&own), ..ServiceSpec::default() };
    let settings = labels(settings);
    let labels = selection::public_labels(&spec, &Settings::parse(&settings, &Files::new()));
    let service =
        RoutedService { name: spec.name, labels, network: Some(NetworkId::from_bits(1)), ..RoutedService::default() };
    crate::compile(&settings, [&service], &Files::new())
}

fn on_443(config: &Config) -> Vec<(&str, Traffic)> {
    let routers = config.routers.iter().filter(|router| router.entry_point == "websecure");
    routers.map(|router| (router.name.as_str(), router.traffic)).collect()
}

#[test]
fn port_443_serves_clear_text_only_on_request() {
    let named = "R.a.entrypoints=websecure";
    assert_eq!(on_443(&compile("", named)), [("a@swarm", Traffic::Https)]);
    assert_eq!(on_443(&compile("", "R.a.priority=1")), []);
    assert_eq!(on_443(&compile("", &format!("{named}; R.a.tls=false"))), [("a@swarm", Traffic::Http)]);
    assert_eq!(on_443(&compile("entrypoints.websecure.http.tls=false", named)), [("a@swarm", Traffic::Http)]);
}

#[test]
fn a_router_with_implied_tls_does_not_go_before_its_guarded_twin() {
    let config = compile("", "R.a.tls=true; R.z.entrypoints=web,websecure");
    assert_eq!(on_443(&config), [("a@swarm", Traffic::Https), ("z@swarm", Traffic::Https)]);
}

#[test]
fn the_default_rule_is_a_template() {
    let config =
        compile("providers.swarm.defaultRule=Host(`{{ normalize .Name | trimPrefix \"shop-\" }}.example.com`)", "");
    assert_eq!(config.routers[0].rule_text, "Host(`web.example.com`)");
}

#[test]
fn cipher_suites_that_the_proxy_lacks_are_not_offered_and_a_list_of_only_such_is_refused() {
    let old = "tls.options.default.cipherSuites=TLS_RSA_WITH_AES_128_CBC_SHA";
    assert_eq!(compile(old, "").problems.len(), 1);
    let config = compile(&format!("{old},TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"), "");
    assert_eq!(config.settings.tls_options["default"].cipher_suites, ["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"]);
}

#[test]
fn an_unneeded_option_is_known_by_whole_words() {
    assert!(unneeded::reason("entrypoints.web.http3.advertisedport").is_some());
    assert!(unneeded::reason("entrypoints.api.address").is_none() && unneeded::reason("logins").is_none());
}
