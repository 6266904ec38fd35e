//! Tests of whose logs a role may search.

use skep_model::monitoring::timeline::LogSearch;

use super::*;

#[test]
fn an_operator_searches_only_the_logs_of_the_roles_stacks() {
    let mut swarm = Swarm::new();
    for stack in ["blog", "blog_shop"] {
        swarm.deploy(ADMIN, web(stack, |_| {})).unwrap();
    }
    let searched = |role: &str, stack: &str, service: &str| {
        let services = Vec::from_iter(service.split_whitespace().map(str::to_owned));
        let wanted = LogSearch { stack: stack.to_owned(), services, ..LogSearch::default() };
        let searches = crate::logs::searches_of(swarm.view(), &role.parse().unwrap(), &wanted)?;
        Some(Vec::from_iter(searches.iter().map(|it| format!("{}/{}", it.stack, it.services.join(",")))).join(" "))
    };
    for (stack, service, expected) in [
        ("", "", Some("blog/blog_web")),
        ("blog", "blog_web", Some("blog/blog_web")),
        ("", "blog_removed", Some("/blog_removed")),
        ("", "blog_shop_web", None),
        ("", "blog_shop_removed", None),
        ("blog_shop", "blog_shop_web", None),
        ("removed", "removed", None),
    ] {
        assert_eq!(searched("operator:blog", stack, service).as_deref(), expected, "{stack} {service}");
    }
    assert_eq!(searched("read-only", "", "").as_deref(), Some("/"));
}
