# shellcheck shell=sh disable=SC2154
user=$(value MONGO_INITDB_ROOT_USERNAME)
client=$(command -v mongosh || command -v mongo || true)

# The server that the image sets up first listens only on loopback. 6989 is the port 27017.
is_ready() { grep -qE ': 0+:6989 0+:0+ 0A' /proc/net/tcp /proc/net/tcp6; }

# The tools read the password from their input, or from a file: arguments are visible to all.
as_admin() {
    [ -n "$user" ] || { "$@"; return; }
    login=$(mktemp /dev/shm/skep.XXXXXX)
    printf "password: '%s'\n" "$(value MONGO_INITDB_ROOT_PASSWORD | sed "s/'/''/g")" >"$login"
    "$@" --config "$login" --username "$user" --authenticationDatabase admin
    set -- $?
    rm "$login"
    return "$1"
}

dump() { as_admin mongodump --quiet --archive; }

load() { await_server && as_admin mongorestore --quiet --archive --drop --stopOnError; }

after_load() { :; }

# A server without authentication, which only this container reaches, sets the password and ends.
before_start() {
    [ -e "$folder/WiredTiger" ] && ! has_passwords || return 0
    as_owner=
    [ "$(id -u)" != 0 ] || as_owner="chroot --userspec $(stat -c %u:%g "$folder/WiredTiger") /"
    # shellcheck disable=SC2086 # it has several words
    start_helper $as_owner mongod --dbpath "$folder" --bind_ip 127.0.0.1 --port 27099 --nounixsocket >/dev/null
    NEW_PASSWORD=$(value MONGO_INITDB_ROOT_PASSWORD) ADMIN=$user && export NEW_PASSWORD ADMIN
    await_helper grep -q ':69DB 0*:0* 0A' /proc/net/tcp
    HOME=/dev/shm "$client" --quiet --port 27099 admin --eval '
        const variable = (name) => typeof process == "object" ? process.env[name] : _getEnv(name);
        db.changeUserPassword(variable("ADMIN"), variable("NEW_PASSWORD"))' >/dev/null &&
        is_set=1 || { is_set= && report_failure "$user"; }
    unset NEW_PASSWORD ADMIN
    kill "$helper"
    # The new password is on the disk only when the server has ended.
    wait "$helper" && [ -n "$is_set" ] && record_passwords
}
