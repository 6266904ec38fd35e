//! Platforms, parsed and matched as containerd does.

use crate::types::Platform;
use crate::{ImageError, Result};

const SYSTEMS: [&str; 17] = [
    "aix",
    "android",
    "darwin",
    "dragonfly",
    "freebsd",
    "hurd",
    "illumos",
    "ios",
    "js",
    "linux",
    "nacl",
    "netbsd",
    "openbsd",
    "plan9",
    "solaris",
    "windows",
    "zos",
];
const ARCHITECTURES: [&str; 24] = [
    "386",
    "amd64",
    "amd64p32",
    "arm",
    "armbe",
    "arm64",
    "arm64be",
    "ppc64",
    "ppc64le",
    "loong64",
    "mips",
    "mipsle",
    "mips64",
    "mips64le",
    "mips64p32",
    "mips64p32le",
    "ppc",
    "riscv",
    "riscv64",
    "s390",
    "s390x",
    "sparc",
    "sparc64",
    "wasm",
];

/// Returns this host's platform, with Go's names.
pub(crate) fn host_platform() -> Platform {
    let (architecture, variant) = match skep_os::machine::architecture() {
        "x86_64" => ("amd64", ""),
        "aarch64" => ("arm64", "v8"),
        "arm" => ("arm", "v7"),
        "x86" => ("386", ""),
        "powerpc64" => ("ppc64le", ""),
        other => (other, ""),
    };
    Platform { architecture: architecture.into(), os: "linux".into(), variant: variant.into(), ..Platform::default() }
}

/// Returns this host's platform with the newest variant that its CPU runs.
pub(crate) fn newest_platform() -> Platform {
    let mut host = host_platform();
    if let Some(level) = amd64_level() {
        host.variant = format!("v{level}");
    }
    host
}

#[cfg(target_arch = "x86_64")]
fn amd64_level() -> Option<usize> {
    macro_rules! has {
        ($($feature:tt),*) => { $(std::arch::is_x86_feature_detected!($feature))&&* };
    }
    let levels = [
        has!("cmpxchg16b", "popcnt", "sse3", "sse4.1", "sse4.2", "ssse3"),
        has!("avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "lzcnt", "movbe", "xsave"),
        has!("avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"),
    ];
    levels.iter().take_while(|has_level| **has_level).count().checked_add(1)
}

#[cfg(not(target_arch = "x86_64"))]
fn amd64_level() -> Option<usize> {
    None
}

/// Returns the platform that a pull asks for. Without a request, that is the newest that runs here.
pub(crate) fn wanted_platform(text: Option<&str>) -> Result<Platform> {
    if text.is_none_or(str::is_empty) { Ok(newest_platform()) } else { parse_platform(text) }
}

/// Parses `os[/arch[/variant]]`, or only an architecture.
pub(crate) fn parse_platform(text: Option<&str>) -> Result<Platform> {
    let host = host_platform();
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(host) };
    let invalid = |why: &str| Err(ImageError::Invalid(format!("{text:?}: {why}: invalid argument")));
    let parts: Vec<&str> = text.split('/').collect();
    let is_word = |part: &&str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    if !parts.iter().all(is_word) {
        return invalid("platform specifier component must match \"^[A-Za-z0-9_.-]+$\"");
    }
    let named = |os: &str, architecture: &str, variant: &str| {
        normalized(&Platform {
            os: os.into(),
            architecture: architecture.into(),
            variant: variant.into(),
            ..Platform::default()
        })
    };
    match parts[..] {
        [word] => {
            let either = named(word, word, "");
            if SYSTEMS.contains(&either.os.as_str()) {
                Ok(Platform { os: either.os, ..host })
            } else if ARCHITECTURES.contains(&either.architecture.as_str()) {
                Ok(Platform { os: host.os, ..either })
            } else {
                invalid("unknown operating system or architecture")
            }
        }
        [os, architecture] => Ok(named(os, architecture, "")),
        [os, architecture, variant] => Ok(named(os, architecture, variant)),
        _ => invalid("cannot parse platform specifier"),
    }
}

/// Replaces aliases by Go's names.
pub(crate) fn normalized(platform: &Platform) -> Platform {
    let os = match platform.os.to_ascii_lowercase().as_str() {
        "" => "linux".to_owned(),
        "macos" => "darwin".to_owned(),
        os => os.to_owned(),
    };
    let architecture = platform.architecture.to_ascii_lowercase();
    let mut variant = platform.variant.to_ascii_lowercase();
    if variant.starts_with(|first: char| first.is_ascii_digit()) {
        variant.insert(0, 'v');
    }
    let (architecture, variant) = match architecture.as_str() {
        "x86_64" | "x86-64" => ("amd64", variant.as_str()),
        "aarch64" => ("arm64", variant.as_str()),
        "i386" => ("386", ""),
        "armhf" => ("arm", "v7"),
        "armel" => ("arm", "v6"),
        other => (other, variant.as_str()),
    };
    Platform { os, architecture: architecture.to_owned(), variant: variant.to_owned(), ..Platform::default() }
}

/// Returns ten times the number of a variant, or `None` if the variants of this architecture have no order.
fn level(platform: &Platform) -> Option<u32> {
    let usual = match platform.architecture.as_str() {
        "amd64" => "1",
        "arm" => "7",
        "arm64" => "8",
        _ => return None,
    };
    let number = if platform.variant.is_empty() { usual } else { platform.variant.strip_prefix('v')? };
    let (major, minor) = number.split_once('.').unwrap_or((number, "0"));
    Some(u32::from(major.parse::<u8>().ok()?) * 10 + u32::from(minor.parse::<u8>().ok()?.min(9)))
}

/// Rates how well an image for `actual` runs on `wanted`; 0 is not at all. The newest variant that runs is best, then
/// an image that names no variant, then one for the 32-bit predecessor.
pub(crate) fn fit(wanted: &Platform, actual: &Platform) -> u32 {
    const SAME_ARCHITECTURE: u32 = 1000;
    let (wanted, actual) = (normalized(wanted), normalized(actual));
    if wanted.os != actual.os {
        return 0;
    }
    match (wanted.architecture.as_str(), actual.architecture.as_str(), level(&wanted), level(&actual)) {
        ("amd64", "386", ..) => 1,
        ("arm64", "arm", _, Some(level @ 50..=80)) => level,
        (one, other, ..) if one != other => 0,
        (.., Some(newest), Some(level)) if level <= newest => SAME_ARCHITECTURE + 1 + level,
        _ if actual.variant == wanted.variant => SAME_ARCHITECTURE + 1,
        _ if actual.variant.is_empty() => SAME_ARCHITECTURE,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn platform(text: &str) -> Platform {
        parse_platform(Some(text)).unwrap()
    }

    #[test]
    fn platforms_rank_as_in_containerd() {
        for (wanted, best_first, refused) in [
            ("linux/amd64/v3", "amd64/v3 amd64/v2 x86_64 386", "amd64/v4 arm64"),
            ("linux/amd64", "amd64/v1 i386", "amd64/v2"),
            ("linux/arm64", "aarch64/8 arm/v8 armhf armel arm/5", "arm64/v9 amd64"),
            ("linux/arm/v6", "arm/v6 arm/v5 arm", "arm/v7 arm64"),
            ("linux/386", "386", "amd64"),
        ] {
            let rate = |actual: &str| fit(&platform(wanted), &platform(&format!("linux/{actual}")));
            let rates = Vec::from_iter(best_first.split(' ').map(rate).chain([0]));
            assert!(rates.is_sorted_by(|better, worse| better > worse), "{wanted}: {rates:?}");
            assert!(refused.split(' ').all(|actual| rate(actual) == 0), "{wanted}");
        }
        let alias = Platform { os: "Linux".into(), architecture: "x86_64".into(), ..Platform::default() };
        assert!(fit(&platform("linux/amd64"), &alias) > 0);
    }

    #[test]
    fn a_single_word_must_be_a_known_system_or_architecture() {
        assert_eq!(platform("macos").os, "darwin");
        let refusal = |text| parse_platform(Some(text)).unwrap_err().to_string();
        assert_eq!(refusal("foobar"), "\"foobar\": unknown operating system or architecture: invalid argument");
        assert_eq!(refusal("a/b/c/d"), "\"a/b/c/d\": cannot parse platform specifier: invalid argument");
    }
}
