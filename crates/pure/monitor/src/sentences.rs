//! Describes the swarm's events, such as those of `docker events`, and the entries of its audit log in English
//! sentences.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_model::Timestamp;
use skep_model::monitoring::overview::Tone;
use skep_model::text::plain;

use crate::health::stopped;

type Attributes = BTreeMap<String, String>;

/// Returns the sentence and the colour of one of Docker's events, or of an event of a stack or of automation.
pub fn event(kind: &str, action: &str, id: &str, attributes: &Attributes) -> (String, Tone) {
    let text = |key: &str| attributes.get(key).map_or("", String::as_str);
    let task = text("com.docker.swarm.task.name").rsplit_once('.').map(|(slot, _)| slot);
    let subject = match (task, text("name")) {
        (Some(task), _) => format!("The container of {task}"),
        (None, "") => format!("{} {}", capitalized(kind), short_id(id)),
        (None, name) => format!("{} {}", capitalized(kind), short_id(without_digest(name))),
    };
    // The rest of `exec_start: COMMAND` may have a password.
    let (verb, rest) = action.split_once(": ").unwrap_or((action, ""));
    let (predicate, tone) = match (kind, verb) {
        ("automation", _) => return (plain(&format!("Service {}: {}", text("name"), text("decision"))), Tone::Idle),
        ("stack", "create" | "update") => of_stack(text("state"), text("revision"), text("reason")),
        ("service" | "node", "update") => of_update(attributes),
        ("node", "create") => ("joined the swarm".to_owned(), Tone::Good),
        (_, "die") if text("exitCode") == "0" => ("ended".to_owned(), Tone::Idle),
        (_, "die") => (format!("ended with exit code {}", text("exitCode")), Tone::Warning),
        (_, "oom") => ("ran out of memory".to_owned(), Tone::Bad),
        (_, "kill") => (format!("got signal {}", text("signal")), Tone::Idle),
        (_, "health_status") => (format!("is {rest}"), if rest == "healthy" { Tone::Good } else { Tone::Bad }),
        (_, "connect") => (format!("got the container {:.12}", text("container")), Tone::Idle),
        (_, "disconnect") => (format!("lost the container {:.12}", text("container")), Tone::Idle),
        (_, "exec_create" | "exec_start") => ("runs a command".to_owned(), Tone::Idle),
        (_, "exec_die") => (format!("ran a command with exit code {}", text("exitCode")), Tone::Idle),
        (_, "prune") => return (format!("Unused {kind}s were removed."), Tone::Idle),
        _ => (past(verb).map_or_else(|| format!("had the event {verb}"), |done| format!("was {done}")), Tone::Idle),
    };
    (plain(&stopped(&format!("{subject} {predicate}"))), tone)
}

fn of_stack(state: &str, revision: &str, reason: &str) -> (String, Tone) {
    match state {
        "requested" => (format!("is deploying revision {revision}"), Tone::Busy),
        "deployed" => (format!("runs revision {revision}"), Tone::Good),
        "rolling_back" => (format!("is rolling revision {revision} back: {reason}"), Tone::Warning),
        "rolled_back" => (format!("has rolled revision {revision} back: {reason}"), Tone::Warning),
        "failed" => (format!("failed in revision {revision}, and is not as before: {reason}"), Tone::Bad),
        "superseded" => (format!("gave revision {revision} up for a newer one"), Tone::Idle),
        "interrupted" => (format!("gave revision {revision} up, because its services were changed"), Tone::Warning),
        "removing" => ("is being removed".to_owned(), Tone::Busy),
        "following" => ("follows its branch".to_owned(), Tone::Good),
        "behind" => (format!("is behind its branch. {reason}"), Tone::Warning),
        "waiting" => (format!("has a new commit. {reason}"), Tone::Busy),
        "unfollowed" => ("no longer follows a branch".to_owned(), Tone::Idle),
        _ => ("was updated".to_owned(), Tone::Idle),
    }
}

/// Describes the attributes `KEY.old` and `KEY.new` of a service or node.
fn of_update(attributes: &Attributes) -> (String, Tone) {
    let changes = attributes.iter().filter_map(|(key, new)| {
        let key = key.strip_suffix(".new")?;
        let old = attributes.get(&format!("{key}.old")).map_or("", String::as_str);
        let (text, tone) = match (key, new.as_str()) {
            ("replicas", _) if !old.is_empty() => return Some((format!("was scaled from {old} to {new}"), Tone::Idle)),
            ("image", _) if without_digest(old) == without_digest(new) => {
                ("got a new version of its image", Tone::Idle)
            }
            ("image", _) => return Some((format!("got the image {}", without_digest(new)), Tone::Idle)),
            ("updatestate", "updating") => ("began its update", Tone::Busy),
            ("updatestate", "completed") => ("completed its update", Tone::Good),
            ("updatestate", "paused") => ("paused its update", Tone::Bad),
            ("updatestate", "rollback_started") => ("began to roll back", Tone::Warning),
            ("updatestate", "rollback_completed") => ("was rolled back", Tone::Warning),
            ("updatestate", "rollback_paused") => ("paused its rollback", Tone::Bad),
            ("state", "down") => ("is down", Tone::Bad),
            ("state", "ready") => ("is ready", Tone::Good),
            ("state", "disconnected") => ("is disconnected", Tone::Warning),
            ("state", "unknown") => ("has not reached the new leader yet", Tone::Idle),
            ("availability", "active") => ("takes tasks", Tone::Idle),
            ("availability", "pause") => ("takes no new tasks", Tone::Idle),
            ("availability", "drain") => ("is drained", Tone::Idle),
            ("role", "manager") => ("became a manager", Tone::Idle),
            ("role", "worker") => ("became a worker", Tone::Idle),
            ("leader", "true") => ("became the leader", Tone::Idle),
            ("leader", "false") => ("is no longer the leader", Tone::Idle),
            ("reachability", "reachable") => ("is reachable", Tone::Good),
            ("reachability", "unreachable") => ("is unreachable", Tone::Bad),
            _ => return Some((format!("changed its {key} to {new}"), Tone::Idle)),
        };
        Some((text.to_owned(), tone))
    });
    let (texts, tones): (Vec<String>, Vec<Tone>) = changes.unzip();
    let text = if texts.is_empty() { "was updated".to_owned() } else { texts.join(" and ") };
    (text, tones.into_iter().max().unwrap_or_default())
}

/// Returns the sentence of a line of the audit log. The arguments are the line's members.
pub fn audit(who: &str, what: &str, id: &str, name: &str) -> String {
    let name = if name.is_empty() { short_id(id) } else { name };
    let (noun, verb) = what.rsplit_once('.').unwrap_or(("", what));
    let predicate = match what {
        "request" => of_request(name).unwrap_or_else(|| format!("requested {name}")),
        "session.begin" => "signed in".to_owned(),
        "session.end" => "signed out".to_owned(),
        "session.revoke" => format!("signed {name} out"),
        "account.second-factor" => format!("set up a second factor for {name}"),
        "account.reset-second-factor" => format!("removed the second factor of {name}"),
        "account.recovery-code" => format!("used a recovery code of {name}"),
        "account.password" => format!("changed the password of {name}"),
        "settings.update" => format!("changed the settings {name}"),
        "swarm.init" => "created the swarm".to_owned(),
        "swarm.update" => format!("changed the swarm's {}", if name.is_empty() { "settings" } else { name }),
        "swarm.join-token.rotate" => "replaced the join tokens".to_owned(),
        "swarm.ca.rotate" | "swarm.ca.set" => "changed the swarm's root certificate".to_owned(),
        "swarm.upgrade" => format!("began to upgrade the swarm with the file {name}"),
        "swarm.check-upgrade" => format!("had the hosts check the file {name} for an upgrade"),
        "program.check" => format!("had this host check the file {name}"),
        "program.install" => format!("had this host install the program {name}"),
        "node.join" => format!("added the node {name} to the swarm"),
        "node.leave" => "left the swarm".to_owned(),
        "node.role" => format!("changed the role of the node {name}"),
        "node.manages" => format!("made the node {name} a manager"),
        "node.manages-no-more" => format!("made the node {name} a worker"),
        "service.run" => format!("requested a run of the service {name}"),
        "service.promote" => format!("promoted the canary of the service {name}"),
        "volume.cancel" => format!("cancelled the work on the volume {name}"),
        "volume.discard" => format!("discarded copies of the volume {name}"),
        "volume.keep-copy" => format!("kept a copy of the volume {name}"),
        "volume.policy" => format!("changed the backup schedule or the standby of the volume {name}"),
        "volume.purge" => format!("deleted the set-aside copies of the volume {name}"),
        "volume.undo" => format!("took the volume {name} back to an earlier state"),
        "backup-target.change-key" => "changed the recovery key".to_owned(),
        "recovery.end-rehearsal" => "made this swarm production".to_owned(),
        "recovery.resume" => "resumed the recovery of the swarm".to_owned(),
        "registry.login" => format!("stored a login for the registry {name}"),
        "registry.logout" => format!("removed the login for the registry {name}"),
        "node.label" => format!("changed the labels of the node {name}"),
        "stack.variables" => format!("changed the variables of the stack {name}"),
        "stack.pull" => format!("looked for newer images of the stack {}", name.split(' ').next().unwrap_or(name)),
        "stack.restart" | "stack.stop" | "stack.start" if name.contains(' ') => {
            let (stack, services) = name.split_once(' ').unwrap_or_default();
            format!("{} {} of the stack {stack}", past(verb).unwrap_or(verb), services.replace(' ', ", "))
        }
        "other" => "made a change that has no name of its own".to_owned(),
        "previews.enable" => format!("set up the previews of {name}"),
        "previews.disable" => format!("switched the previews of {name} off"),
        "stack.check" => format!("started a check of the backup of the stack {name}"),
        "stack.check-schedule" => format!("changed the schedule of the backup checks of the stack {name}"),
        "stack.follow" => format!("made the stack {name} follow a branch"),
        "stack.unfollow" => format!("made the stack {name} stop following its branch"),
        _ => match past(verb) {
            Some(done) => format!("{done} the {} {name}", noun.trim_start_matches("swarm.").replace('-', " ")),
            None => format!("did {what} {name}"),
        },
    };
    plain(&stopped(&format!("{} {predicate}", actor(who))))
}

/// Describes a request such as `GET /skep/volumes/data/file node=node2 path=/a`. It was allowed, but may have failed or
/// been a dry run, so the words are those of an attempt.
fn of_request(request: &str) -> Option<String> {
    let (method, rest) = request.split_once(' ')?;
    let (path, details) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
    // The path of a file comes after the names, and may have spaces.
    let (details, file) = details.split_once(" path=").unwrap_or((details, "/"));
    let detail = |key: &str| details.split(' ').find_map(|pair| pair.strip_prefix(key)?.strip_prefix('='));
    let segments = Vec::from_iter(path.trim_start_matches("/skep/").trim_start_matches('/').split('/'));
    let container = |id| detail("task").map_or_else(|| format!("the container {}", short_id(id)), str::to_owned);
    let requested = match (method, &segments[..]) {
        ("POST", ["build", "prune"]) => "remove the unused build cache".to_owned(),
        ("POST", [kind, "prune"]) => format!("remove unused {kind}"),
        ("POST", ["build" | "grpc" | "session"]) => "build an image".to_owned(),
        ("POST", ["containers", id, "exec"]) => format!("run a command in {}", container(id)),
        (_, ["exec", _, "start" | "terminal"]) => "attach to a command".to_owned(),
        (_, ["containers", id, "forward"]) => format!("forward port {} of {}", detail("port")?, container(id)),
        ("POST", ["containers", id, verb @ ("start" | "stop" | "restart" | "kill")]) => {
            format!("{verb} {}", container(id))
        }
        ("GET", ["volumes", name, "files"]) => format!("list {file} in the volume {name}"),
        ("GET", ["volumes", name, "file"]) => format!("read {file} in the volume {name}"),
        ("PUT", ["volumes", name, "file"]) => format!("write {file} in the volume {name}"),
        ("POST", ["volumes", name, verb @ ("move" | "promote" | "forget")]) => format!("{verb} the volume {name}"),
        ("GET", ["stacks", name, "files"]) => format!("read the files of the stack {name}"),
        ("POST", ["stacks", name, "deploy"]) => format!("deploy the stack {name}"),
        ("POST", ["stacks", name, "rollback"]) => format!("roll the stack {name} back"),
        ("POST", ["stacks", name, "git"]) => format!("deploy the stack {name} from git"),
        ("POST", ["stacks", name, "git", "plan"]) => format!("plan the stack {name} from git"),
        ("POST", ["stacks", name, "git", "check"]) => format!("look at the branch of the stack {name}"),
        ("DELETE", [kind, name]) => format!("remove the {} {}", kind.trim_end_matches('s'), short_id(name)),
        _ => return None,
    };
    Some(format!("asked to {requested}{}", detail("node").map(|node| format!(" on {node}")).unwrap_or_default()))
}

/// The members of a line of the audit log that relate it to others.
pub struct Line<'a> {
    /// RFC 3339.
    pub at: &'a str,
    pub who: &'a str,
    pub what: &'a str,
    pub name: &'a str,
}

/// Returns for each line whether it is that of a request whose change has a line of its own, next to it. Requests that
/// change no state of the swarm, such as an exec, always count.
pub fn repeats(lines: &[Line<'_>]) -> Vec<bool> {
    const SAME_REQUEST: Duration = Duration::from_secs(10);
    let is_change_of = |request: &Line<'_>, other: &Line<'_>| {
        let noun = other.what.split('.').next().unwrap_or_default();
        let path = request.name.split_once(" /").filter(|(method, _)| *method != "GET").map_or("", |(_, path)| path);
        let times = Timestamp::parse_rfc3339(request.at).zip(Timestamp::parse_rfc3339(other.at));
        let is_near = times.is_some_and(|(one, other)| one.since(other).max(other.since(one)) < SAME_REQUEST);
        let is_about_it = path.trim_start_matches("skep/").starts_with(noun) && !path.ends_with("/plan");
        other.who == request.who && other.what != "request" && is_near && is_about_it
    };
    let has_change = |place: usize| {
        let mut neighbours = [place.checked_sub(1), Some(place + 1)].into_iter().filter_map(|place| lines.get(place?));
        lines[place].what == "request" && neighbours.any(|other| is_change_of(&lines[place], other))
    };
    (0..lines.len()).map(has_change).collect()
}

/// Describes the caller in a line of the audit log.
fn actor(who: &str) -> String {
    let mut words = who.split(' ');
    match (words.next().unwrap_or_default(), words.next().unwrap_or_default()) {
        ("unix", "uid=0") => "root".to_owned(),
        ("unix", user) => format!("The local user {}", user.trim_start_matches("uid=")),
        ("account" | "oidc", name) => name.to_owned(),
        ("token", name) => format!("The token {name}"),
        ("tls", name) if name.starts_with("CN=") => format!("The certificate {}", name.trim_start_matches("CN=")),
        ("tcp" | "tls", address) => format!("A client at {address}"),
        ("git", name) => format!("A commit, in the role of {name},"),
        ("node", id) => format!("Node {id:.12}"),
        ("join", "token") => format!("A {who}"),
        _ => capitalized(who),
    }
}

fn past(verb: &str) -> Option<&'static str> {
    const FORMS: [(&str, &str); 31] = [
        ("backup", "backed up"),
        ("commit", "committed"),
        ("copy", "copied"),
        ("create", "created"),
        ("delete", "deleted"),
        ("deploy", "deployed"),
        ("destroy", "removed"),
        ("export", "exported"),
        ("forget", "gave up"),
        ("import", "imported"),
        ("load", "loaded"),
        ("mount", "mounted"),
        ("move", "moved"),
        ("pause", "paused"),
        ("promote", "promoted"),
        ("pull", "pulled"),
        ("push", "pushed"),
        ("reload", "reloaded"),
        ("remove", "removed"),
        ("rename", "renamed"),
        ("restart", "restarted"),
        ("restore", "restored"),
        ("rollback", "rolled back"),
        ("set", "set"),
        ("start", "started"),
        ("stop", "stopped"),
        ("tag", "tagged"),
        ("unmount", "unmounted"),
        ("unpause", "resumed"),
        ("update", "updated"),
        ("use", "used"),
    ];
    FORMS.iter().find(|(present, _)| *present == verb).map(|(_, done)| *done)
}

fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}

fn without_digest(image: &str) -> &str {
    image.split('@').next().unwrap_or(image)
}

/// Shortens a SHA-256 as Docker does, and leaves a name as it is.
fn short_id(id: &str) -> &str {
    let digits = id.trim_start_matches("sha256:");
    let is_hash = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    digits.get(..12).filter(|_| is_hash).unwrap_or(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_a_sentence_without_digests_or_commands() {
        let say = |kind, action, attributes: &str| {
            let pairs = attributes.split(' ').filter_map(|pair| pair.split_once('='));
            event(kind, action, "id", &pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
        };
        assert_eq!(
            say("service", "update", "name=web image.old=a:1@sha256:1 image.new=a:2@sha256:2 updatestate.new=paused"),
            ("Service web got the image a:2 and paused its update.".to_owned(), Tone::Bad)
        );
        assert_eq!(
            say("stack", "update", "name=shop state=rolled_back revision=3 reason=shop_web…").0,
            "Stack shop has rolled revision 3 back: shop_web…."
        );
        let task = "name=web.1.x com.docker.swarm.task.name=web.1.x";
        assert_eq!(say("container", "exec_start: login hunter2", task).0, "The container of web.1 runs a command.");
        assert_eq!(say("secret", "remove", "name=key").0, "Secret key was removed.");
    }

    #[test]
    fn a_request_is_not_listed_beside_its_own_change() {
        let line = |who, what, name| Line { at: "2026-01-01T00:00:00Z", who, what, name };
        let lines = [
            line("ada", "request", "POST /containers/1/exec"),
            line("ada", "service.update", "web"),
            line("ada", "request", "POST /services/1/update"),
            line("ada", "request", "POST /secrets/create"),
            line("ci", "secret.create", "key"),
        ];
        assert_eq!(repeats(&lines), [false, false, true, false, false]);
    }

    #[test]
    fn a_line_of_the_audit_log_begins_with_its_caller() {
        assert_eq!(audit("unix uid=0 pid=7", "service.create", "x", "web"), "root created the service web.");
        assert_eq!(
            audit("token ci (10.0.0.1)", "stack.rollback", "", "shop"),
            "The token ci rolled back the stack shop."
        );
        assert_eq!(
            audit("account ada (10.0.0.1)", "swarm.join-token.remove", "k1", ""),
            "ada removed the join token k1."
        );
        assert_eq!(
            audit("oidc ada (::1)", "request", "", "PUT /skep/volumes/data/file node=n2 path=/a node=b"),
            "ada asked to write /a node=b in the volume data on n2."
        );
        assert_eq!(audit("this node", "later.unknown", "", "x"), "This node did later.unknown x.");
    }
}
