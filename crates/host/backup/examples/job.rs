//! Runs one backup job from the standard input, as the daemon's child process does. It serves for measuring.

fn main() -> std::process::ExitCode {
    skep_backup::run(std::io::stdin(), std::io::stdout())
}
