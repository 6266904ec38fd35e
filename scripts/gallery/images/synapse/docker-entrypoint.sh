#!/bin/sh
# `generate` writes the settings, without which the server does not start.
set -e
cd /data
server="gosu synapse python -m synapse.app.homeserver --config-path /data/homeserver.yaml"
[ "${1:-}" = generate ] || exec $server
chown synapse: /data
exec $server --generate-config --server-name "$SYNAPSE_SERVER_NAME" --report-stats "$SYNAPSE_REPORT_STATS" \
    --data-directory /data --open-private-ports
