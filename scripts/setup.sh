# Sourced by ./demo, ./test and .ci/run: finds what they need and installs what is missing, saying so first.
# Works on Debian and Ubuntu with Rust installed; anything else is asked to bring the programs itself.

say() { printf '\033[1m==>\033[0m %s\n' "$*" >&2; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }
# stage NAME: begins a part of the work. .ci/run sets SKEP_STAGES, and prints at its end how long each part took.
stage() {
    say "$*"
    [ -z "${SKEP_STAGES:-}" ] || echo "$(date +%s) $*" >>"$SKEP_STAGES"
}

# Build output stays outside the clone, so that a second clone builds quickly and the tree stays clean.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/skep/target}
SKEP_TARGET=$(rustc -vV 2>/dev/null | sed -n 's/^host: //p')
[ -n "$SKEP_TARGET" ] || die "Rust is not installed: see https://rustup.rs"
# SKEP_PROFILE=release runs the demo or the tests with the fully optimised program, which takes much longer to build.
case ${SKEP_PROFILE:-} in '' | quick | release) ;; *) die "SKEP_PROFILE is $SKEP_PROFILE: use quick or release" ;; esac

[ "$(id -u)" = 0 ] || die "run this as root: it makes network namespaces, mounts and cgroups"

# Cargo compares file times only, so it would take another clone's newer build for a build of this one.
last_clone=$CARGO_TARGET_DIR/last-clone
if [ -e "$last_clone" ] && [ "$(cat "$last_clone")" != "$(pwd -P)" ]; then
    say "the last build was of $(cat "$last_clone"): skep's own crates will be compiled again"
    find crates xtask -name '*.rs' -exec touch {} +
fi
mkdir -p "$CARGO_TARGET_DIR"
pwd -P >"$last_clone"

# setup [extra packages]: installs the Debian packages behind the commands that are missing.
setup() {
    local missing=() package
    command -v cc >/dev/null || missing+=(build-essential)
    [ -e /usr/include/seccomp.h ] || missing+=(libseccomp-dev)
    command -v curl >/dev/null || missing+=(curl)
    if ! command -v docker >/dev/null; then
        # Only the client is used. Debian 13 and Ubuntu have it apart from the daemon.
        if apt-cache show docker-cli >/dev/null 2>&1; then missing+=(docker-cli); else missing+=(docker.io); fi
    fi
    for package in "$@"; do dpkg -s "$package" >/dev/null 2>&1 || missing+=("$package"); done
    [ ${#missing[@]} = 0 ] && return 0
    command -v apt-get >/dev/null || die "please install: ${missing[*]}"
    say "installing ${missing[*]} (apt-get)"
    apt-get update -q >/dev/null
    # policy-rc.d: a package that brings a service must not start it here.
    local policy=/usr/sbin/policy-rc.d made=
    if [ ! -e $policy ]; then printf '#!/bin/sh\nexit 101\n' >$policy; chmod +x $policy; made=1; fi
    DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}" >/dev/null
    [ -z "$made" ] || rm -f $policy
}

# The dashboard's checks and browser tests need Node.js 20 and npm packages; building skep does not. Without such a
# Node.js, SKEP_WEB stays empty.
setup_web() {
    SKEP_WEB=
    command -v npm >/dev/null || setup nodejs npm
    node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)' || return 0
    SKEP_WEB=crates/faces/dashboard
    [ $SKEP_WEB/node_modules/.package-lock.json -nt $SKEP_WEB/package-lock.json ] && return 0
    say "installing the dashboard's test tools (npm ci)"
    npm ci --prefix $SKEP_WEB --ignore-scripts --no-audit --no-fund
}

# The tests of upgrades run the released programs, which are looked for in SKEP_RELEASED_DIR. Missing ones are unpacked
# from ../shared/released. SKEP_RELEASED_MISSING names those that are in neither place; in CI that is an error.
setup_released() {
    export SKEP_RELEASED_DIR=${SKEP_RELEASED_DIR:-$HOME/.cache/skep/released}
    SKEP_RELEASED_MISSING=
    local name program archive
    for name in skep-a661f51 skep-f09d92d skep-4dc5f3f; do
        program=$SKEP_RELEASED_DIR/$name archive=../shared/released/$name.xz
        if [ ! -x "$program" ] && [ -e "$archive" ]; then
            command -v xz >/dev/null || setup xz-utils
            say "unpacking $name into $SKEP_RELEASED_DIR"
            mkdir -p "$SKEP_RELEASED_DIR"
            xz --decompress --stdout "$archive" >"$program.$$" || { rm "$program.$$"; die "cannot unpack $archive"; }
            chmod +x "$program.$$"
            mv "$program.$$" "$program"
        fi
        [ -x "$program" ] || SKEP_RELEASED_MISSING+=" $name"
    done
    if [ -n "$SKEP_RELEASED_MISSING" ] && [ "${CI:-}" = true ]; then
        die "CI tests upgrades from the released programs, but lacks$SKEP_RELEASED_MISSING: put each into" \
            "$SKEP_RELEASED_DIR, or as NAME.xz into ../shared/released"
    fi
}

# Builds the optimised program, and names it in SKEP_BIN.
build() {
    SKEP_PROFILE=${SKEP_PROFILE:-quick}
    export SKEP_BIN=$CARGO_TARGET_DIR/$SKEP_TARGET/$SKEP_PROFILE/skep
    stage "building skep (profile $SKEP_PROFILE)"
    if [ ! -x "$SKEP_BIN" ] && [ "$SKEP_PROFILE" = quick ]; then
        say "the first build compiles every dependency: up to 10 minutes on two cores, less on more"
    fi
    cargo build --profile "$SKEP_PROFILE" --locked --package skep
    say "the program is $SKEP_BIN"
}

# In one command: built apart, the programs would have other variants of their dependencies than the tests.
build_tests() { cargo build --workspace --locked --tests --bins; }
