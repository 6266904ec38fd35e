#!/bin/sh
echo "the shop's database starts"
exec docker-entrypoint.sh "$@"
