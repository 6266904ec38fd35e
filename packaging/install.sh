#!/bin/sh
# Installs skep's client on macOS or Linux:  curl -fsSL "$SKEP_DOWNLOADS/install.sh" | sh
#   SKEP_DOWNLOADS    the URL or the folder of a release
#   SKEP_INSTALL_DIR  where the program goes; /usr/local/bin by default
set -eu

die() { echo "skep was not installed: $*" >&2; exit 1; }

fetch() {
    case $downloads in
        *://*) curl -fsSL --retry 3 -o "$work/$1" "$downloads/$1" ;;
        *) cp "$downloads/$1" "$work/$1" ;;
    esac || die "cannot get $downloads/$1"
}

sha256() { if command -v sha256sum >/dev/null; then sha256sum; else shasum -a 256; fi | cut -d' ' -f1; }

# Nothing runs before the last line has arrived.
main() {
    downloads=${SKEP_DOWNLOADS:-@DOWNLOADS@}
    case $downloads in
        '' | @*) die "export SKEP_DOWNLOADS with the URL or the folder of a release" ;;
        *://* | /*) downloads=${downloads%/} ;;
        *) downloads=$PWD/$downloads ;;
    esac
    case $(uname -s) in Darwin) system=macos ;; Linux) system=linux ;; *) die "on Windows, use install.ps1" ;; esac
    machine=$(uname -m | sed s/arm64/aarch64/)
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT

    fetch SHA256SUMS
    line=$(grep -m 1 "  skep-client-[^/]*-$machine-$system.tar.gz$" "$work/SHA256SUMS") ||
        die "$downloads has no client for $system on $machine"
    name=${line#*  }
    fetch "$name"
    [ "$(sha256 <"$work/$name")" = "${line%% *}" ] || die "$name is damaged: it does not match SHA256SUMS"
    tar -C "$work" -xzf "$work/$name"

    folder=${SKEP_INSTALL_DIR:-/usr/local/bin}
    if "$folder/skep" daemon --help >/dev/null 2>&1 || { [ -z "${SKEP_INSTALL_DIR:-}" ] && [ -x /usr/bin/skep ]; }; then
        die "this machine has the whole skep, which includes the client"
    fi
    sudo=
    { mkdir -p "$folder" 2>/dev/null && [ -w "$folder" ]; } || sudo=sudo
    # `skep setup` gets the hosts' packages from the same place.
    echo "$downloads" >"$work/skep.downloads"
    $sudo mkdir -p "$folder"
    $sudo install -m 644 "$work/skep.downloads" "$folder"
    $sudo install "$work/skep" "$folder"
    echo "Installed $("$folder/skep" --version) in $folder. Next: skep setup USER@HOST..."
    case :$PATH: in *:"$folder":*) ;; *) echo "Add $folder to your PATH." ;; esac
}

main
