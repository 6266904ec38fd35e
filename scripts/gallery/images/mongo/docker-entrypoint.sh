#!/bin/bash
# Makes the admin's account and runs the owner's scripts at the first start, in a server that listens on loopback only.
set -eo pipefail
shopt -s nullglob
. /usr/local/bin/start.sh

# setting NAME: prints a value of the command line or of the file that it names.
setting() { sed -n "s/^  $1: //p" <<<"$settings"; }

has_data() {
    local folder name
    folder=$(setting dbPath)
    [ "$(setting clusterRole)" != configsvr ] || : "${folder:=/data/configdb}"
    for name in WiredTiger journal local.0 storage.bson; do [ ! -e "${folder:-/data/db}/$name" ] || return 0; done
    return 1
}

# The temporary server has no logins. It has the replica set of the command only if there is no admin to make.
make_database() {
    local dropped='config|net|security|systemLog|processManagement' file script
    [ -z "$MONGO_INITDB_ROOT_USERNAME" ] && has_option --replSet "$@" || dropped+='|replication'
    file=$(mktemp)
    awk -v dropped="^($dropped):" '/^[^ ]/ { is_kept = $0 !~ dropped } is_kept; END { print "net: {bindIp: 127.0.0.1}" }' \
        <<<"$settings" >"$file"
    mongod --config "$file" --fork --logpath "$file.log" || { cat "$file.log"; exit 1; }
    # The owner's scripts use it, too.
    mongo=(mongosh --quiet --host 127.0.0.1 --port 27017)
    [ -z "$MONGO_INITDB_ROOT_USERNAME" ] || "${mongo[@]}" admin --eval "db.createUser({
        user: process.env.MONGO_INITDB_ROOT_USERNAME, pwd: process.env.MONGO_INITDB_ROOT_PASSWORD, roles: ['root']})"
    export MONGO_INITDB_DATABASE=${MONGO_INITDB_DATABASE:-test}
    for script in /docker-entrypoint-initdb.d/*; do
        # shellcheck source=/dev/null
        case $script in
            *.sh) . "$script" ;;
            *.js) "${mongo[@]}" "$MONGO_INITDB_DATABASE" "$script" ;;
        esac
    done
    mongod --config "$file" --shutdown
    cat "$file.log"
    rm "$file" "$file.log"
}

[[ $1 != -* ]] || set -- mongod "$@"
[[ $1 = mongo* ]] || exec "$@"
if is_root; then
    [ "$1" != mongod ] || give_to mongodb /data/db/ /data/configdb/
    chown mongodb /proc/$$/fd/{1,2} || true
    exec gosu mongodb "$0" "$@"
fi
if [ "$1" = mongod ] && ! has_option '-h|--help|--version' "$@"; then
    read_files MONGO_INITDB_ROOT_{USERNAME,PASSWORD}
    [ "${MONGO_INITDB_ROOT_USERNAME:+set}" = "${MONGO_INITDB_ROOT_PASSWORD:+set}" ] ||
        refuse "set both MONGO_INITDB_ROOT_USERNAME and MONGO_INITDB_ROOT_PASSWORD, or none"
    settings=$("$@" --outputConfig | grep -v '^outputConfig:' || true)
    scripts=(/docker-entrypoint-initdb.d/*.{sh,js})
    [ -z "$MONGO_INITDB_ROOT_USERNAME${scripts[*]}" ] || has_data || make_database "$@"
    [ -z "$MONGO_INITDB_ROOT_USERNAME" ] || has_option --auth "$@" || set -- "$@" --auth
    [ -n "$(setting bindIp)$(setting bindIpAll)" ] || set -- "$@" --bind_ip_all
    unset "${!MONGO_INITDB_@}"
fi
! numactl --interleave=all true 2>/dev/null || set -- numactl --interleave=all "$@"
exec "$@"
