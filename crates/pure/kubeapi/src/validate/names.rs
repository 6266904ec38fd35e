//! Validates the syntax of names, such as DNS labels, label keys and the keys of a `ConfigMap`.

use std::net::IpAddr;

/// The error says what the text must be.
pub(super) type Rule = fn(&str) -> Result<(), String>;

fn check(text: &str, longest: usize, fits: bool, form: &str) -> Result<(), String> {
    if text.len() > longest {
        return Err(format!("must be no more than {longest} characters"));
    }
    if fits { Ok(()) } else { Err(form.to_owned()) }
}

/// Whether it begins and ends with a letter or digit, and has only those and `inner` between.
fn is_word(text: &str, inner: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric();
    text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|letter| is_plain(letter) || inner.contains(letter))
}

fn is_dns_word(text: &str) -> bool {
    is_word(text, "-") && !text.contains(char::is_uppercase)
}

pub(super) fn dns_label(text: &str) -> Result<(), String> {
    let form = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and \
                end with an alphanumeric character";
    check(text, 63, is_dns_word(text), form)
}

pub(super) fn service_name(text: &str) -> Result<(), String> {
    let form = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
                character, and end with an alphanumeric character";
    check(text, 63, is_dns_word(text) && text.starts_with(char::is_alphabetic), form)
}

pub(super) fn subdomain(text: &str) -> Result<(), String> {
    let form = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must \
                start and end with an alphanumeric character";
    check(text, 253, text.split('.').all(is_dns_word), form)
}

pub(super) fn host_pattern(text: &str) -> Result<(), String> {
    subdomain(text.strip_prefix("*.").unwrap_or(text))
}

pub(super) fn path_segment(text: &str) -> Result<(), String> {
    let fits = !matches!(text, "." | "..") && !text.contains(['/', '%']) && !text.contains(char::is_control);
    check(text, 253, fits, "may not be '.' or '..', or contain '/' or '%'")
}

/// The key of a label, such as `app.kubernetes.io/name`.
pub(super) fn qualified(text: &str) -> Result<(), String> {
    let name = match text.split_once('/') {
        Some((prefix, name)) => subdomain(prefix).map(|()| name).map_err(|why| format!("prefix part {why}"))?,
        None => text,
    };
    let form = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
    check(name, 63, is_word(name, "-_."), form).map_err(|why| format!("name part {why}"))
}

pub(super) fn label_value(text: &str) -> Result<(), String> {
    let form = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must \
                start and end with an alphanumeric character";
    check(text, 63, text.is_empty() || is_word(text, "-_."), form)
}

pub(super) fn port_name(text: &str) -> Result<(), String> {
    let fits = is_dns_word(text) && text.contains(char::is_alphabetic) && !text.contains("--");
    check(text, 15, fits, "must contain at least one letter (a-z), and only those, digits and single hyphens")
}

/// A key of a ConfigMap or Secret, which becomes the name of a file.
pub(super) fn data_key(text: &str) -> Result<(), String> {
    let fits = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter));
    check(
        text,
        253,
        fits && !text.is_empty(),
        "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
    )?;
    check(text, 253, text != "." && !text.starts_with(".."), "must not be '.' or start with '..'")
}

pub(super) fn variable(text: &str) -> Result<(), String> {
    let fits = text.chars().all(|letter| (' '..='~').contains(&letter) && letter != '=');
    check(
        text,
        usize::MAX,
        fits,
        "a valid environment variable name must consist only of printable ASCII characters other than '='",
    )
}

pub(super) fn descending_path(text: &str) -> Result<(), String> {
    check(text, 4096, !text.starts_with('/'), "must be a relative path")?;
    without_steps_up(text)
}

pub(super) fn without_steps_up(text: &str) -> Result<(), String> {
    check(text, 4096, text.split('/').all(|part| part != ".."), "must not contain '..'")
}

/// The path of a projected file. Names that begin with `..` are the volume's own.
pub(super) fn file_path(text: &str) -> Result<(), String> {
    descending_path(text)?;
    check(text, 4096, !text.starts_with(".."), "must not start with '..'")
}

pub(super) fn address(text: &str) -> Result<(), String> {
    text.parse::<IpAddr>().map(drop).map_err(|_| "must be a valid IP address".to_owned())
}

/// An address behind a Service. It must not lead to what only a host itself should reach.
pub(super) fn endpoint(text: &str) -> Result<(), String> {
    let is_special = match text.parse::<IpAddr>().map(|parsed| parsed.to_canonical()) {
        Ok(any) if any.is_unspecified() || any.is_loopback() || any.is_multicast() => true,
        Ok(IpAddr::V4(v4)) => v4.is_link_local(),
        Ok(IpAddr::V6(v6)) => v6.is_unicast_link_local(),
        Err(_) => return address(text),
    };
    check(text, usize::MAX, !is_special, "may not be an unspecified, loopback, link-local or multicast address")
}

pub(super) fn subnet(text: &str) -> Result<(), String> {
    let (first, bits) = text.split_once('/').unwrap_or((text, ""));
    let most_bits = if first.contains(':') { 128 } else { 32 };
    let fits =
        address(first).is_ok() && bits.parse::<u8>().is_ok_and(|count| count <= most_bits && count.to_string() == bits);
    check(text, usize::MAX, fits, "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)")
}

pub(super) fn search_domain(text: &str) -> Result<(), String> {
    if text == "." { Ok(()) } else { subdomain(&text.strip_suffix('.').unwrap_or(text).replace('_', "x")) }
}

pub(super) fn sysctl(text: &str) -> Result<(), String> {
    check(
        text,
        253,
        text.split(['.', '/']).all(|part| is_word(part, "-_")),
        "must be a name such as net.core.somaxconn",
    )
}

pub(super) fn header(text: &str) -> Result<(), String> {
    let fits = !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    check(text, usize::MAX, fits, "a valid HTTP header must consist of alphanumeric characters or '-'")
}

pub(super) fn controller(text: &str) -> Result<(), String> {
    let fits = text.split_once('/').is_some_and(|(domain, path)| subdomain(domain).is_ok() && !path.is_empty());
    check(text, 250, fits, "must be a domain-prefixed path, such as example.com/proxy")
}
