//! Finds the changes of a database's image that its makers rule out for existing files.

use super::commands::Database;
use super::images::{PACKAGE_VARIABLE, SOURCE_VARIABLE};
use super::value_in;

/// A series of releases, within which the files have one format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    major: u32,
    minor: u32,
}

const fn series(major: u32, minor: u32) -> Series {
    Series { major, minor }
}

impl Series {
    /// Takes `8.0.4`, or a package's version such as `1:11.8.2+maria`.
    pub(super) fn parse(version: &str) -> Option<Self> {
        let without_epoch = version.rsplit(':').next()?;
        let mut numbers = without_epoch.split(|letter: char| !letter.is_ascii_digit()).map(str::parse);
        Some(Self { major: numbers.next()?.ok()?, minor: numbers.next()?.ok()? })
    }
}

impl std::fmt::Display for Series {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}.{}", self.major, self.minor)
    }
}

/// One maker's server. Some share a row in the table of servers, because they have the same tools.
struct Product {
    name: &'static str,
    version_variable: &'static str,
    /// Returns the next series that an upgrade must not skip.
    next_required: fn(Series) -> Option<Series>,
    /// From this series on, the other product of its row cannot read its files.
    has_own_format_from: Series,
    /// What the owner must do while the required series runs, as the end of a sentence.
    duty: &'static str,
    /// True if a newer server may change its files long before they name it.
    files_may_lag: bool,
}

const ANY: Series = series(0, 0);

static PRODUCTS: [Product; 5] = [
    Product {
        name: "MariaDB",
        version_variable: "MARIADB_VERSION",
        next_required: |_| None,
        has_own_format_from: ANY,
        duty: "",
        files_may_lag: true,
    },
    Product {
        name: "MySQL",
        version_variable: "MYSQL_VERSION",
        // The series with long-term support.
        next_required: |from| first_after(from, &[series(5, 7), series(8, 0), series(8, 4), series(9, 7)]),
        has_own_format_from: series(8, 0),
        duty: "",
        files_may_lag: false,
    },
    Product {
        name: "MongoDB",
        version_variable: "MONGO_VERSION",
        next_required: |from| {
            let early = first_after(from, &[series(3, 6), series(4, 0), series(4, 2), series(4, 4)]);
            early.or(Some(series(from.major.saturating_add(1), 0)))
        },
        has_own_format_from: ANY,
        duty: ", and raise the files to that version there with the command setFeatureCompatibilityVersion",
        files_may_lag: false,
    },
    Product {
        name: "Redis",
        version_variable: "REDIS_VERSION",
        next_required: |_| None,
        has_own_format_from: series(7, 4),
        duty: "",
        files_may_lag: true,
    },
    Product {
        name: "Valkey",
        version_variable: "VALKEY_VERSION",
        next_required: |_| None,
        has_own_format_from: series(9, 0),
        duty: "",
        files_may_lag: true,
    },
];

fn first_after(from: Series, all: &[Series]) -> Option<Series> {
    all.iter().copied().find(|series| *series > from)
}

/// A change of image that the server's makers rule out for existing files.
#[derive(Debug, PartialEq, Eq)]
pub enum UnsupportedStep {
    Downgrade {
        from: Series,
        to: Series,
    },
    /// The series `next` must run first. `duty` continues the sentence that says so.
    Skip {
        from: Series,
        to: Series,
        next: Series,
        duty: &'static str,
    },
    /// A change to another maker's server, with the names and versions of both.
    OtherProduct {
        from: String,
        to: String,
    },
    /// A change of the C library, which sorts text in another order than the existing indexes have.
    OtherLibrary {
        from: &'static str,
        to: &'static str,
    },
}

/// Returns the C library of an official image of PostgreSQL.
fn c_library(image: &[String]) -> Option<&'static str> {
    let is_debian = value_in(image, PACKAGE_VARIABLE).is_some_and(|version| version.contains("pgdg"));
    if is_debian { Some("Debian's") } else { value_in(image, SOURCE_VARIABLE).map(|_| "Alpine's") }
}

impl Database<'_> {
    /// Returns the facts that count for data with these [files](super::files). `has_run` is true if the server of the
    /// last image has started on them.
    pub fn facts_of_data<'a>(self, files: &'a [String], last_image: &'a [String], has_run: bool) -> &'a [String] {
        let image_counts = if self.is_bound_to_major() {
            // Only the image tells the C library.
            self.major_in(files) == self.major_in(last_image)
        } else {
            self.product(files).zip(self.product(last_image)).is_some_and(|((writer, written), (server, version))| {
                has_run && server.files_may_lag && (writer.name != server.name || written < version)
            })
        };
        if image_counts { last_image } else { files }
    }

    /// Compares the result of [`Self::facts_of_data`] with that of [`super::facts_of_image`].
    pub fn unsupported_step(self, data: &[String], image: &[String]) -> Option<UnsupportedStep> {
        if self.is_bound_to_major() {
            // A new major version gets its data by a dump, which builds all indexes again.
            let keeps_files = self.major_in(data) == self.major_in(image);
            let (from, to) = c_library(data).zip(c_library(image))?;
            return (keeps_files && from != to).then_some(UnsupportedStep::OtherLibrary { from, to });
        }
        let ((old, from), (new, to)) = self.product(data).zip(self.product(image))?;
        if old.name != new.name {
            let (of_files, of_image) = (format!("{} {from}", old.name), format!("{} {to}", new.name));
            let step = UnsupportedStep::OtherProduct { from: of_files, to: of_image };
            return (from >= old.has_own_format_from).then_some(step);
        }
        if to < from {
            return Some(UnsupportedStep::Downgrade { from, to });
        }
        let next = (old.next_required)(from).filter(|next| to > *next)?;
        Some(UnsupportedStep::Skip { from, to, next, duty: old.duty })
    }

    fn product(self, image: &[String]) -> Option<(&'static Product, Series)> {
        let mut own = PRODUCTS.iter().filter(|it| self.server.version_variables.contains(&it.version_variable));
        own.find_map(|product| Some((product, Series::parse(value_in(image, product.version_variable)?)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::task::ContainerSpec;

    fn verdict(image: &str, old: &str, new: &str) -> String {
        let lines = |text: &str| Vec::from_iter(text.split(' ').map(str::to_owned));
        let container = ContainerSpec { image: image.into(), ..ContainerSpec::default() };
        match Database::of(&container).unwrap().unsupported_step(&lines(old), &lines(new)) {
            None => "fine".to_owned(),
            Some(UnsupportedStep::Downgrade { .. }) => "downgrade".to_owned(),
            Some(UnsupportedStep::Skip { next, .. }) => format!("{next} first"),
            Some(UnsupportedStep::OtherProduct { .. }) => "other product".to_owned(),
            Some(UnsupportedStep::OtherLibrary { .. }) => "other library".to_owned(),
        }
    }

    #[test]
    fn a_step_is_unsupported_where_its_maker_says_so() {
        const DEBIAN_16: &str = "PG_MAJOR=16 PG_VERSION=16.4-1.pgdg120+2";
        for (image, old, new, expected) in [
            ("mariadb", "MARIADB_VERSION=1:11.8.2+maria", "MARIADB_VERSION=1:11.4.9+maria", "downgrade"),
            ("mariadb", "MARIADB_VERSION=1:10.6.2+maria", "MARIADB_VERSION=1:10.11.9+maria", "fine"),
            ("mariadb", "MARIADB_VERSION=1:10.6.2+maria", "MARIADB_VERSION=1:12.0.1+maria", "fine"),
            ("mariadb", "MYSQL_VERSION=5.7.44-1.el7", "MARIADB_VERSION=1:10.11.9+maria", "fine"),
            ("mariadb", "MYSQL_VERSION=8.0.40-1.el9", "MARIADB_VERSION=1:11.8.2+maria", "other product"),
            ("mysql", "MARIADB_VERSION=1:10.6.2+maria", "MYSQL_VERSION=8.4.3-1.el9", "other product"),
            ("mysql", "MYSQL_VERSION=8.4.3-1.el9", "MYSQL_VERSION=8.0.40-1.el9", "downgrade"),
            ("mysql", "MYSQL_VERSION=8.0.46-1.el9", "MYSQL_VERSION=9.7.4.1-1.el9", "8.4 first"),
            ("mysql", "MYSQL_VERSION=8.0.46-1.el9", "MYSQL_VERSION=8.4.3-1.el9", "fine"),
            ("mysql", "MYSQL_VERSION=8.4.3-1.el9", "MYSQL_VERSION=9.1.0-1.el9", "fine"),
            ("mongo", "MONGO_VERSION=4.2.1", "MONGO_VERSION=5.0.4", "4.4 first"),
            ("mongo", "MONGO_VERSION=6.0.20", "MONGO_VERSION=8.0.4", "7.0 first"),
            ("mongo", "MONGO_VERSION=7.0.20", "MONGO_VERSION=8.0.4", "fine"),
            ("mongo", "MONGO_VERSION=7.0.20", "MONGO_VERSION=8.3.1", "8.0 first"),
            ("mongo", "MONGO_VERSION=8.0.4", "MONGO_VERSION=8.3.1", "fine"),
            ("redis", "REDIS_VERSION=7.4.2", "REDIS_VERSION=7.4.1", "fine"),
            ("redis", "REDIS_VERSION=7.4.2", "REDIS_VERSION=unstable", "fine"),
            ("valkey", "REDIS_VERSION=7.2.5", "VALKEY_VERSION=9.0.0", "fine"),
            ("valkey", "REDIS_VERSION=8.2.9", "VALKEY_VERSION=9.0.0", "other product"),
            ("postgres", DEBIAN_16, "PG_MAJOR=16 PG_VERSION=16.4 PG_SHA256=ab", "other library"),
            ("postgres", DEBIAN_16, "PG_MAJOR=17 PG_VERSION=17.2 PG_SHA256=ab", "fine"),
            ("postgres", DEBIAN_16, "PG_MAJOR=16 PG_VERSION=16.9-1.pgdg13+1", "fine"),
            ("postgres", DEBIAN_16, "PG_MAJOR=16", "fine"),
        ] {
            assert_eq!(verdict(image, old, new), expected, "{old} to {new}");
        }
    }
}
