//! The value of `--chmod`: octal, or symbolic as in chmod(1).

/// Returns the new permission bits, or `None` if `change` is invalid.
pub fn apply(change: &str, mut mode: u32, is_directory: bool) -> Option<u32> {
    const OPERATORS: [char; 3] = ['+', '-', '='];
    if change.starts_with(|c: char| c.is_ascii_digit()) {
        return u32::from_str_radix(change, 8).ok().filter(|mode| *mode <= 0o7777);
    }
    let is_executable = is_directory || mode & 0o111 != 0;
    for clause in change.split(',') {
        let (users, actions) = clause.split_at(clause.find(OPERATORS)?);
        let mut mask = if users.is_empty() { 0o7777 } else { 0 };
        for user in users.chars() {
            mask |= [0o4700, 0o2070, 0o1007, 0o7777]["ugoa".find(user)?];
        }
        for (operator, permissions) in actions.matches(OPERATORS).zip(actions.split(OPERATORS).skip(1)) {
            let mut bits = 0;
            for permission in permissions.chars() {
                bits |= match permission {
                    'r' => 0o444,
                    'w' => 0o222,
                    'X' if !is_executable => 0,
                    'x' | 'X' => 0o111,
                    's' => 0o6000,
                    't' => 0o1000,
                    user => (mode >> (3 * "ogu".find(user)?) & 7) * 0o111,
                };
            }
            mode = match operator {
                "+" => mode | (bits & mask),
                "-" => mode & !(bits & mask),
                _ => (mode & !mask) | (bits & mask),
            };
        }
    }
    Some(mode)
}
