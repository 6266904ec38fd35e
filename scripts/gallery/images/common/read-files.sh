# shellcheck shell=bash
# Sourced by the start scripts. read_files NAME…: NAME_FILE names a file with the value of NAME.
read_files() {
    local name file
    for name in "$@"; do
        file=${name}_FILE
        [ -z "${!file:-}" ] || export "$name=$(<"${!file}")"
        unset "$file"
    done
}
