# shellcheck shell=sh disable=SC2154
# Helpers for the scripts of all database servers. Each of those runs in its server's container, with any POSIX shell.

# value NAME…: prints the first of these variables that is set. As in the official images, NAME_FILE may name a file.
value() {
    for name; do
        # Not every image has printenv.
        eval "text=\${$name:-} file=\${${name}_FILE:-}"
        [ -z "$text" ] || { printf '%s\n' "$text"; return; }
        [ -n "$file" ] && cat "$file" && return
    done
    return 0
}

# A new server is first set up behind a closed port, and then restarted.
await_server() {
    tries=0
    until is_ready; do
        tries=$((tries + 1))
        [ $tries -lt 3000 ] || return 1
        sleep 0.2
    done
}

# A server's script replaces these if it needs more. The last three run only on the copy in a test of a backup.
find_folder() { :; }
before_test() { :; }
await_opened() { await_server; }
# Prints why the running server cannot read its data. Fails if that cannot be found out.
print_damage() { :; }

# require_file NAME: fails unless the data has this file. Without it, the image would start a new, empty database.
require_file() {
    find_folder
    [ -e "$folder/$1" ] || { echo "the backup lacks $folder/$1" >&2 && return 1; }
}

# start_helper COMMAND…: starts a server that runs only before the real one. A stop of the container reaches it, too.
start_helper() {
    "$@" </dev/null &
    helper=$!
    trap 'kill "$helper"; wait "$helper"; exit' INT TERM
}

# A process that has ended stays a zombie until its parent looks, and would still accept signals.
helper_runs() { grep -q '^State:.[^Z]' "/proc/$helper/status" 2>/dev/null; }

# await_helper COMMAND…: waits until the command succeeds. Fails if the helper ends first.
await_helper() {
    until "$@"; do
        helper_runs || return 1
        sleep 0.1
    done
}

# is_due VARIABLE…: whether skep sets the password in one of these variables.
is_due() {
    for name; do
        case " ${due:-} " in *" $name "*) return 0 ;; esac
    done
    return 1
}

# The data has a record of the passwords that skep last set in it. So the record follows every copy and every restore,
# and a restart leaves a password alone that somebody has set by SQL. It is too short to tell a password.
RECORD=.skep-passwords

digest_of_passwords() { for variable in $due; do value "$variable"; done | sha256sum | cut -c 1-8; }

has_passwords() { [ -s "$folder/$RECORD" ] && [ "$(cat "$folder/$RECORD")" = "$(digest_of_passwords)" ]; }

# The server's own tools, such as pg_basebackup, must be able to read the record.
record_passwords() {
    (umask 077 && digest_of_passwords >"$folder/$RECORD" && chown "$(stat -c %u:%g "$folder/.")" "$folder/$RECORD") || true
} 2>/dev/null

# A failure does not stop the server, which could then not be rolled back either.
report_failure() { echo "skep: cannot set the password of $1 in this database; change it by hand" >&2; }
