//! Tests of the admission of writes to secrets and configs.

use super::*;

const KINDS: [(BlobKind, &str); 2] = [(BlobKind::Secret, "secret"), (BlobKind::Config, "config")];

fn relabel(swarm: &Swarm, kind: BlobKind, labels: Labels, data: &[u8]) -> Intent {
    let (version, data) = (swarm.view().index(), SecretBytes(data.to_vec()));
    Intent::UpdateBlob { kind, reference: "shop_a".into(), version, name: String::new(), labels, data }
}

#[test]
fn an_operator_handles_the_secrets_and_configs_of_the_own_stack_alone() {
    for (kind, noun) in KINDS {
        let mut swarm = Swarm::new();
        let mut for_proxy = of_stack("shop");
        for_proxy.insert("skep.proxy".into(), "file".into());
        forbidden(swarm.ask(SHOP, &new_blob(kind, "shop_a", for_proxy.clone())));
        forbidden(swarm.ask(SHOP, &new_blob(kind, "shop_a", of_stack("bank"))));
        forbidden(swarm.ask(SHOP, &new_blob(kind, "bank_a", of_stack("shop"))));
        let created = swarm.ask(SHOP, &new_blob(kind, "shop_a", of_stack("shop"))).unwrap();
        assert_eq!(created.audit[0].action.as_str(), format!("{noun}.create"));
        forbidden(swarm.ask(SHOP, &relabel(&swarm, kind, for_proxy, b"")));
        forbidden(swarm.ask("operator:bank", &relabel(&swarm, kind, of_stack("bank"), b"")));
        let removal = Intent::RemoveBlob { kind, reference: "shop_a".into() };
        forbidden(swarm.ask("operator:bank", &removal));
        let removed = swarm.ask(SHOP, &removal).unwrap();
        assert_eq!((removed.audit[0].action.as_str(), &*removed.audit[0].name), (&*format!("{noun}.remove"), "shop_a"));
    }
}

#[test]
fn only_the_labels_of_a_secret_or_config_change() {
    for (kind, _) in KINDS {
        let mut swarm = Swarm::new();
        swarm.ask(ADMIN, &new_blob(kind, "shop_a", Labels::new())).unwrap();
        let refused = swarm.ask(ADMIN, &relabel(&swarm, kind, Labels::new(), b"other"));
        assert!(matches!(refused, Err(Denied::Invalid(text)) if text == "only updates to Labels are allowed"));
        swarm.ask(ADMIN, &relabel(&swarm, kind, of_stack("shop"), b"text")).unwrap();
    }
}

#[test]
fn a_certificate_that_the_proxy_cannot_use_is_refused() {
    let labels = Labels::from([("skep.proxy".to_owned(), "certificate".to_owned())]);
    let refused = Swarm::new().ask(ADMIN, &new_blob(BlobKind::Secret, "site", labels));
    assert!(matches!(refused, Err(Denied::Invalid(text)) if text == "label skep.proxy=certificate: there is no key"));
}
