#!/bin/bash
# Makes the admin's account at the first start, in a server that listens on loopback only.
set -eu
. /usr/local/bin/read-files.sh
[ "$1" = mongod ] || exec "$@"
read_files MONGO_INITDB_ROOT_{USERNAME,PASSWORD}
[ "$(id -u)" != 0 ] || { chown -R mongodb: /data/db /data/configdb; exec gosu mongodb "$0" "$@"; }
if [ ! -e /data/db/WiredTiger ]; then
    "$@" --bind_ip 127.0.0.1 --fork --logpath /tmp/first.log
    mongosh --quiet admin --eval "db.createUser({
        user: process.env.MONGO_INITDB_ROOT_USERNAME, pwd: process.env.MONGO_INITDB_ROOT_PASSWORD, roles: ['root']})"
    "$@" --shutdown
fi
exec "$@" --auth --bind_ip_all
