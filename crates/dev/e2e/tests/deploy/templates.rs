//! Tests of the project templates of `skep new`. busybox stands in for the templates' images, so each deploy is only a
//! dry run and starts no containers.

use super::project::{Project, has, swarm};

#[test]
fn every_template_has_a_plan_new_passwords_and_overwrites_nothing() {
    let Some(shell) = swarm(1, 0) else { return };
    let names = shell.sh("skep new | cut -d' ' -f3").ok();
    assert_eq!(names.lines().count(), 6);
    for name in names.lines() {
        shell.sh(&format!("skep new {name} --domain {name}.test || skep new {name}")).ok();
        let project = Project { shell: &shell, name };
        let plan = project.exits(2, "sed -i 's/image: .*/image: busybox/' compose.yaml; skep stack plan");
        assert!(plan.contains("+ create") && !plan.contains("problem") && !plan.contains("compose.yaml:"), "{plan}");
        has(&project.exits(1, &format!("skep new {name} .")), &["nothing was written"]);
    }
    assert_eq!(shell.sh("grep -h DB_PASSWORD= */.env | sort -u | wc -l").ok(), "4");
    assert_eq!(shell.sh("stat -c %a redis/.env").ok(), "600");
}
