# Sourced by ./demo, ./test, ./check and the scripts around them: messages, and the build folder.
# Needs no root, and installs nothing.

say() { printf '\033[1m==>\033[0m %s\n' "$*" >&2; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }
# stage NAME: begins a part of the work. .ci/run sets SKEP_STAGES, and prints at its end how long each part took.
stage() {
    say "$*"
    [ -z "${SKEP_STAGES:-}" ] || echo "$(date +%s) $*" >>"$SKEP_STAGES"
}

# The commits of the released programs, which the tests of upgrades run.
RELEASES=(a661f51 f09d92d 4dc5f3f 1392117 3e07f9f)

# Under sudo, the build belongs to the user whose clone this is: their Rust, their home, their files.
builder=
builder_home=$HOME
if [ "$(id -u)" = 0 ] && [ "${SUDO_USER:-root}" != root ] && [ "$(stat -c %U .)" = "$SUDO_USER" ]; then
    builder=$SUDO_USER
    builder_home=$(getent passwd "$builder" | cut -d: -f6)
fi
# as_builder COMMAND…: runs a command as that user, with the present variables.
as_builder() {
    if [ -n "$builder" ]; then
        setpriv --reuid "$builder" --regid "$(id -g "$builder")" --init-groups \
            env HOME="$builder_home" USER="$builder" LOGNAME="$builder" "$@"
    else
        "$@"
    fi
}

# Build output stays outside the clone, so that a second clone builds quickly and the tree stays clean.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$builder_home/.cache}/skep/target}
# Huge pages for rustc's allocator save a seventh of the compile time.
export MALLOC_CONF=${MALLOC_CONF:-thp:always,metadata_thp:always}
# sudo replaces the PATH, and a user's PATH lacks the programs of root.
PATH=${SKEP_USER_PATH:-$PATH}:${CARGO_HOME:-$builder_home/.cargo}/bin:$CARGO_TARGET_DIR/tools/bin
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin

command -v rustc >/dev/null || die "Rust is not installed for ${builder:-$(id -un)}: see https://rustup.rs"
rust=$(as_builder rustc -vV) || die "rustc does not run: choose a toolchain with \`rustup default stable\`"
SKEP_TARGET=$(sed -n 's/^host: //p' <<<"$rust")
rust_has=$(sed -n 's/^release: //p' <<<"$rust")
rust_needs=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
printf '%s\n' "$rust_needs" "$rust_has" | sort --check=quiet --version-sort ||
    die "skep needs Rust $rust_needs or newer, and this is $rust_has: run \`rustup update\`"

# Takes the build folder for this clone until the script ends. Several scripts of one clone can have it at once.
use_build_folder() {
    local last_clone=$CARGO_TARGET_DIR/last-clone lock
    as_builder mkdir -p "$CARGO_TARGET_DIR"
    exec {lock}<"$CARGO_TARGET_DIR"
    until flock --shared $lock && [ "$(cat "$last_clone" 2>/dev/null)" = "$(pwd -P)" ]; do
        if ! flock --nonblock $lock; then
            say "waiting for a script of $(cat "$last_clone"), which uses the same CARGO_TARGET_DIR"
            flock $lock
        fi
        # Cargo compares file times only, so it would take another clone's newer build for a build of this one.
        if [ -e "$last_clone" ]; then
            say "the last build was of $(cat "$last_clone"): skep's own crates will be compiled again"
            as_builder find crates xtask -name '*.rs' -exec touch {} +
        fi
        pwd -P | as_builder tee "$last_clone" >/dev/null
    done
    # Only this process holds the lock. The hosts of a lab that is kept would hold it for ever.
    (tail --pid=$$ --sleep-interval=0.2 --follow /dev/null </dev/null >/dev/null 2>&1 &)
    exec {lock}<&-
}
