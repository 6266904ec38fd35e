# shellcheck shell=sh disable=SC2154
user=$(value MONGO_INITDB_ROOT_USERNAME)
# Bitnami's image has other variables.
[ -z "$(value MONGODB_ROOT_PASSWORD)" ] || [ -z "${BITNAMI_APP_NAME:-}" ] || { user=$(value MONGODB_ROOT_USER) && user=${user:-root}; }
client=$(command -v mongosh || command -v mongo || true)

# The server that the image sets up first listens only on loopback. 6989 is the port 27017.
is_ready() { grep -qE ': 0+:6989 0+:0+ 0A' /proc/net/tcp /proc/net/tcp6; }

admin_password() { if [ -n "${BITNAMI_APP_NAME:-}" ]; then value MONGODB_ROOT_PASSWORD; else value MONGO_INITDB_ROOT_PASSWORD; fi; }

# evaluate SCRIPT OPTION…: runs a script in the database admin. It has the admin's name and password as `login`.
evaluate() {
    script=$1 && shift
    ADMIN=$user PASSWORD=$(admin_password) HOME=/dev/shm "$client" --quiet "$@" admin --eval '
        const login = ["ADMIN", "PASSWORD"].map((name) => typeof process == "object" ? process.env[name] : _getEnv(name));
        '"$script" </dev/null >&2
}

# The tools read the password from their input, or from a file: arguments are visible to all.
as_admin() {
    [ -n "$user" ] || { "$@"; return; }
    login=$(mktemp /dev/shm/skep.XXXXXX)
    printf "password: '%s'\n" "$(admin_password | sed "s/'/''/g")" >"$login"
    "$@" --config "$login" --username "$user" --authenticationDatabase admin
    set -- $?
    rm "$login"
    return "$1"
}

dump() { as_admin mongodump --quiet --archive; }

# Removes the databases that the image's first start has made, so that the dump alone decides.
empty_server() {
    evaluate 'if (login[0]) db.auth(login[0], login[1]);
        for (const {name} of db.adminCommand({listDatabases: 1}).databases) {
            if (!["admin", "config", "local"].includes(name) && !db.getSiblingDB(name).dropDatabase().ok) quit(1);
        }'
}

load() { await_server && empty_server && as_admin mongorestore --quiet --archive --drop --stopOnError; }

after_load() { :; }

# A server without authentication, which only this container reaches, sets the password and ends.
before_start() {
    [ -e "$folder/WiredTiger" ] && ! has_passwords || return 0
    as_owner=
    [ "$(id -u)" != 0 ] || as_owner="chroot --userspec $(stat -c %u:%g "$folder/WiredTiger") /"
    # shellcheck disable=SC2086 # it has several words
    start_helper $as_owner mongod --dbpath "$folder" --bind_ip 127.0.0.1 --port 27099 --nounixsocket >/dev/null
    await_helper grep -q ':69DB 0*:0* 0A' /proc/net/tcp
    evaluate 'db.changeUserPassword(login[0], login[1])' --port 27099 && is_set=1 || { is_set= && report_failure "$user"; }
    kill "$helper"
    # The new password is on the disk only when the server has ended.
    wait "$helper" && [ -n "$is_set" ] && record_passwords
}
