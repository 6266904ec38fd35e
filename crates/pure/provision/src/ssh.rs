//! Reads what `ssh` prints: its settings for a host, and the reason for a failure.

/// The exit code of ssh's own errors.
const SSH_FAILED: i32 = 255;
/// Most lines of one stream in an error. The last ones have the reason.
const MAX_LINES: usize = 20;

/// How ssh reaches a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Way {
    pub hostname: String,
    /// False with a jump host or a proxy command.
    pub is_direct: bool,
}

impl Way {
    /// Reads the output of `ssh -G`.
    pub fn parse(settings: &str) -> Self {
        let value = |key: &str| settings.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(' '));
        Self {
            hostname: value("hostname").unwrap_or_default().to_owned(),
            is_direct: ["proxyjump", "proxycommand"].iter().all(|key| value(key).is_none_or(|way| way == "none")),
        }
    }
}

/// A run of ssh that has not done its work.
pub struct Failure<'a> {
    /// `[USER@]HOST[:PORT]`
    pub destination: &'a str,
    /// The command with which the user signs in by hand.
    pub sign_in: &'a str,
    /// `None` after a signal.
    pub code: Option<i32>,
    pub stdout: &'a str,
    pub stderr: &'a str,
}

impl Failure<'_> {
    /// Returns what happened and what to do, and below that what ssh has printed.
    pub fn describe(&self) -> String {
        let sign_in = self.sign_in;
        let status = self.code.map_or("a signal".to_owned(), |code| format!("status {code}"));
        let mut text = match (self.code, self.wanted_user()) {
            (_, Some(user)) => {
                let host = self.destination.rsplit('@').next().unwrap_or_default();
                format!("it wants another user: name {user}@{host} instead. ssh ended with {status}")
            }
            (Some(SSH_FAILED), _) if self.stderr.contains("Permission denied") => format!(
                "it does not accept your SSH key for this user. Name the right one with -i, add yours with \
                 ssh-copy-id, or name your provider's user, such as ubuntu, debian or admin. ssh ended with {status}"
            ),
            (Some(SSH_FAILED), _) => format!("`{sign_in}` must work, and ended with {status}"),
            (Some(0), _) => format!("`{sign_in}` must give a shell, but ran another command"),
            _ => format!("the command over `{sign_in}` ended with {status}"),
        };
        let said = Vec::from_iter([self.stdout, self.stderr].into_iter().flat_map(last_lines));
        text += if said.is_empty() { ", without a message" } else { ":" };
        said.iter().fold(text, |text, line| format!("{text}\n    {line}"))
    }

    /// Cloud images give root's key a command that prints `Please login as the user "ubuntu" rather than …`.
    fn wanted_user(&self) -> Option<&str> {
        let rest = self.stdout.split_once("login as the user \"")?.1;
        let is_name = |user: &&str| user.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
        Some(rest.split_once('"')?.0).filter(is_name).filter(|user| *user != "NONE")
    }
}

fn last_lines(stream: &str) -> Vec<&str> {
    let lines = stream.lines().map(str::trim_end).filter(|line| !line.is_empty() && !line.starts_with("skep-fact "));
    let mut lines = Vec::from_iter(lines);
    lines.split_off(lines.len().saturating_sub(MAX_LINES))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(code: i32, stdout: &str, stderr: &str) -> String {
        Failure { destination: "root@a:2222", sign_in: "ssh a", code: Some(code), stdout, stderr }.describe()
    }

    #[test]
    fn a_cloud_image_that_refuses_root_names_the_user_to_type() {
        let said = "Please login as the user \"ubuntu\" rather than the user \"root\".";
        assert_eq!(
            described(142, &format!("{said}\n\n"), ""),
            format!("it wants another user: name ubuntu@a:2222 instead. ssh ended with status 142:\n    {said}")
        );
    }

    #[test]
    fn both_streams_and_the_status_are_shown() {
        assert_eq!(
            described(1, "skep-fact user root\nout\n", "first\r\nlast\n"),
            "the command over `ssh a` ended with status 1:\n    out\n    first\n    last"
        );
        assert_eq!(described(255, "", ""), "`ssh a` must work, and ended with status 255, without a message");
        assert_eq!(described(0, "Bye", ""), "`ssh a` must give a shell, but ran another command:\n    Bye");
        assert_eq!(described(1, "", &"line\n".repeat(1000)).lines().count(), 1 + MAX_LINES);
    }

    #[test]
    fn a_jump_host_or_a_proxy_command_makes_the_way_indirect() {
        let way = |more: &str| Way::parse(&format!("host a\nhostname 10.0.0.1\nport 22\n{more}"));
        assert_eq!(way("proxyusefdpass no"), Way { hostname: "10.0.0.1".to_owned(), is_direct: true });
        assert!(!way("proxyjump gate").is_direct && !way("proxycommand nc %h %p").is_direct);
    }
}
