//! The starter projects that `skep new` and the dashboard offer, such as `postgres`. Each is an ordinary Compose file
//! with a description in its first line.

use std::collections::BTreeMap;

pub struct Starter {
    pub name: &'static str,
    compose: &'static str,
    /// The variables that get generated values.
    passwords: &'static [&'static str],
    other_files: &'static [(&'static str, &'static str)],
}

pub const ALL: [Starter; 6] = [
    Starter {
        name: "postgres",
        compose: include_str!("starters/postgres.yaml"),
        passwords: &["DB_PASSWORD"],
        other_files: &[],
    },
    Starter {
        name: "mariadb",
        compose: include_str!("starters/mariadb.yaml"),
        passwords: &["DB_PASSWORD", "DB_ROOT_PASSWORD"],
        other_files: &[],
    },
    Starter {
        name: "redis",
        compose: include_str!("starters/redis.yaml"),
        passwords: &["REDIS_PASSWORD"],
        other_files: &[],
    },
    Starter {
        name: "wordpress",
        compose: include_str!("starters/wordpress.yaml"),
        passwords: &["DB_PASSWORD", "DB_ROOT_PASSWORD"],
        other_files: &[],
    },
    Starter {
        name: "gitea",
        compose: include_str!("starters/gitea.yaml"),
        passwords: &["DB_PASSWORD", "SECRET_KEY"],
        other_files: &[],
    },
    Starter {
        name: "site",
        compose: include_str!("starters/site.yaml"),
        passwords: &[],
        other_files: &[("public/index.html", "<!doctype html>\n<title>Hello</title>\n<h1>It works.</h1>\n")],
    },
];

impl Starter {
    pub fn description(&self) -> &'static str {
        self.compose.lines().next().unwrap_or_default().trim_start_matches("# ")
    }

    pub fn needs_domain(&self) -> bool {
        self.compose.contains("${DOMAIN")
    }

    /// Returns the project's texts by path. Without a domain, a site's deploy asks for one.
    pub fn files(&self, domain: &str, random: impl Fn() -> u128) -> BTreeMap<String, String> {
        let mut variables = String::from_iter(self.needs_domain().then(|| format!("DOMAIN={domain}\n")));
        if !self.passwords.is_empty() {
            variables += "# Keep a copy of these. The data needs them, also after a restore.\n";
        }
        variables.extend(self.passwords.iter().map(|name| format!("{name}={:032x}\n", random())));
        let own = [("compose.yaml", self.compose), (".env", &variables)];
        own.iter().chain(self.other_files).map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect()
    }
}
