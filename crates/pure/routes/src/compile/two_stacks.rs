//! Tests that the names of middlewares end at their stack.

use proptest::prelude::*;
use skep_model::Labels;
use skep_model::routing::proxy::RoutedService;

use super::tests::{follow, labels};
use crate::Files;

/// The options of the middlewares that generated stacks define. Each gives a visitor another answer.
const MIDDLEWARES: [&str; 6] = [
    "basicauth.users=ada:{SHA}x",
    "ipallowlist.sourcerange=10.0.0.0/8",
    "addprefix.prefix=/one",
    "addprefix.prefix=/two",
    "chain.middlewares=b",
    "misspelt=true",
];

fn site(stack: &str, more: &str) -> RoutedService {
    RoutedService {
        name: format!("{stack}_web"),
        stack: stack.to_owned(),
        labels: labels(&format!("skep.http=http://{stack} {more}")),
        network: "net".parse().ok(),
        ..RoutedService::default()
    }
}

fn visit(stack: &str, sites: &[&RoutedService]) -> String {
    follow(&super::compile(&Labels::new(), sites.iter().copied(), &Files::new()), &format!("http://{stack}/"))
}

/// The labels of a stack that defines the middlewares `a` and `b`, and uses some of them.
fn own_middlewares() -> impl Strategy<Value = String> {
    let kind = || prop::sample::select(&MIDDLEWARES[..]);
    let used = prop::sample::select(&["a", "b", "a,b", "b@swarm", "a@docker,b"][..]);
    (kind(), kind(), used).prop_map(|(a, b, used)| format!("M.a.{a} M.b.{b} skep.http.middlewares={used}"))
}

proptest! {
    #[test]
    fn no_stack_changes_the_answers_of_one_that_borrows_nothing(own in own_middlewares(), foreign in own_middlewares()) {
        let shop = site("shop", &own);
        let alone = visit("shop", &[&shop]);
        for name in ["blog", "staging"] {
            let other = site(name, &foreign);
            prop_assert_eq!(&visit("shop", &[&other, &shop]), &alone);
            prop_assert_eq!(&visit("shop", &[&shop, &other]), &alone);
        }
    }
}

#[test]
fn a_stack_borrows_a_middleware_on_which_all_others_agree() {
    let shop = site("shop", "skep.http.middlewares=m");
    let [one, same, other] = [("one", "/x"), ("same", "/x"), ("other", "/y")]
        .map(|(stack, prefix)| site(stack, &format!("M.m.addprefix.prefix={prefix}")));
    assert_eq!(visit("shop", &[&shop, &one]), "shop_web:80/x/");
    assert_eq!(visit("shop", &[&shop, &one, &same]), "shop_web:80/x/");
    assert_eq!(visit("shop", &[&shop, &one, &other]), "404");
}
