# shellcheck shell=bash
# Sourced by the start scripts of the databases.

refuse() { echo "${0##*/}: $*" >&2; exit 1; }
is_root() { [ "$(id -u)" = 0 ]; }

# read_files NAME…: exports each variable, also an empty one. NAME_FILE may name a file with its value.
read_files() {
    local name file value
    for name in "$@"; do
        file=${name}_FILE value=${!name:-}
        [ -z "$value" ] || [ -z "${!file:-}" ] || refuse "set only one of $name and $file"
        [ -z "${!file:-}" ] || value=$(<"${!file}")
        export "$name=$value"
        unset "$file"
    done
}

# has_option PATTERN ARGUMENT…: whether an argument is one of these options, with or without `=VALUE`.
has_option() {
    local argument
    for argument in "${@:2}"; do [[ ! $argument =~ ^($1)(=|$) ]] || return 0; done
    return 1
}

# give_to OWNER FOLDER…: changes only the files of other owners.
give_to() { find "${@:2}" ! -user "${1%:}" -exec chown --no-dereference "$1" {} +; }

# A folder that cannot be read must stop the start before there is a database.
check_first_scripts() { ls /docker-entrypoint-initdb.d/ >/dev/null; }

# run_first_scripts ENDING…: runs the files with these endings. The owner's scripts may call docker_process_sql, too.
run_first_scripts() {
    local script ending
    for script in /docker-entrypoint-initdb.d/*; do
        for ending in "$@" ''; do [[ $script != *."$ending" ]] || break; done
        [ -z "$ending" ] || echo "running $script"
        # shellcheck source=/dev/null
        case $ending in
            sh) if [ -x "$script" ]; then "$script"; else . "$script"; fi ;;
            sql) docker_process_sql <"$script" ;;
            sql.gz) gzip -dc "$script" | docker_process_sql ;;
            sql.bz2) bzip2 -dc "$script" | docker_process_sql ;;
            sql.xz) xz -dc "$script" | docker_process_sql ;;
            sql.zst) zstd -dc "$script" | docker_process_sql ;;
        esac
    done
}
