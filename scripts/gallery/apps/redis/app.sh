# shellcheck shell=bash disable=SC2016,SC2034
TEMPLATE=redis MAIN=redis PASSWORD=REDIS_PASSWORD DATABASE=redis
IMAGES=(redis=redis:8)

redis() { inside redis sh -c 'REDISCLI_AUTH=$(cat /run/secrets/redis_password) redis-cli -e -h redis "$@"' - "$@"; }
# Redis writes its log within a second, and WAITAOF waits for that.
write() { printf 'RPUSH notes note\nWAITAOF 1 0 0\n' | redis; }
count() { redis LLEN notes; }
