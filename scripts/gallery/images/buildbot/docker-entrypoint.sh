#!/bin/sh
# Runs a worker if the variables name its master. A master first migrates its database.
set -e
if [ -n "${BUILDMASTER:-}" ]; then
    buildbot-worker create-worker --force . "$BUILDMASTER:$BUILDMASTER_PORT" "$WORKERNAME" "$WORKERPASS"
    exec buildbot-worker start --nodaemon .
fi
rm -f twistd.pid
[ -e buildbot.tac ] || buildbot create-master .
buildbot upgrade-master .
exec buildbot start --nodaemon .
