# shellcheck shell=bash
# Sourced by the checks that take DIR RELEASE: a laptop beside the hosts (see `vm`), with the client of that release.
set -euo pipefail
scripts=$(cd "$(dirname "$0")" && pwd) dir=$(cd "$1" && pwd) release=$(cd "$2" && pwd) work=$(mktemp -d)
hosts=()
vm() { "$scripts/vm" "$dir" "$@"; }
clean_up() {
    [ -z "${KEEP:-}" ] || return 0
    for host in "${hosts[@]}"; do vm cut "$host" && vm rm "$host"; done
    rm -rf "$work"
}
trap clean_up EXIT

# boot SUITE…: starts the empty hosts h1, h2 and so on, at 10.77.0.1 and up.
boot() {
    for suite; do
        hosts+=("h$((${#hosts[@]} + 1))")
        vm up "${hosts[-1]}" ${#hosts[@]} "$suite" &
    done
    wait
}
skep() { vm out "$work/bin/skep" "$@"; }
get() { vm out curl -fsS --noproxy '*' -m 20 --retry 60 --retry-delay 2 --retry-all-errors "$@"; }
ok() { echo "ok    $*"; }

mkdir -p "$dir/share" "$work/bin" "$work/shop"
options="-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=ERROR -o KexAlgorithms=curve25519-sha256"
# An emulated host can be silent for long.
printf '#!/bin/sh\nexec /usr/bin/ssh -i "%s" %s -o ServerAliveInterval=60 "$@"\n' "$dir/key" "$options" >"$work/bin/ssh"
chmod +x "$work/bin/ssh"
export PATH=$work/bin:$PATH DOCKER_CONFIG=$work/docker
unset DOCKER_HOST DOCKER_CONTEXT SKEP_URL
SKEP_DOWNLOADS=$release SKEP_INSTALL_DIR=$work/bin sh "$release/install.sh"
cd "$work/shop"
