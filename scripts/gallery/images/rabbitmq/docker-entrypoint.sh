#!/bin/sh
# RabbitMQ names its node and its folder after the host by itself.
set -e
[ "$(id -u)" != 0 ] || { chown -R rabbitmq: /var/lib/rabbitmq; exec gosu rabbitmq "$@"; }
exec "$@"
