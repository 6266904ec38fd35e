//! The limits on a Compose project, such as file size and nesting. They bound the loader's time, memory and stack for
//! any input.

/// Size of one Compose file or env file.
pub const FILE_BYTES: u64 = 4 << 20;

/// Number of times that a load reads a file.
pub const FILES: usize = 1_000;

/// Depth of lists and mappings in a file, and of `${…}` inside `${…}`.
pub const NESTING: usize = 64;

/// Number of values in a project, with every copy that an alias, `extends`, `env_file` or a range of ports makes.
pub const VALUES: usize = 500_000;

/// Number of values that a mapping counts as, since even the smallest takes that much memory.
pub const VALUES_PER_MAPPING: usize = 10;

/// Size of all text in a project: the files, every copy of a value, and the values of variables.
pub const TEXT_BYTES: usize = 64 << 20;

/// Number of values that merges check. Each document checks the whole project so far.
pub const MERGED_VALUES: usize = 5_000_000;

/// Length of a chain of `include`, and of a chain of `extends`.
pub const CHAIN: usize = 32;

/// Number of symbolic links on the way to one file.
pub const LINKS: usize = 40;

/// Number of warnings that a load returns.
pub const WARNINGS: usize = 100;
