# shellcheck shell=bash disable=SC2016,SC2034
TEMPLATE=redis MAIN=redis PASSWORD=REDIS_PASSWORD DATABASE=redis
IMAGES=(redis=redis:8)
FURTHER_STEPS=(preview_from_dump)

redis() { inside redis sh -c 'REDISCLI_AUTH=$(cat /run/secrets/redis_password) redis-cli -e -h redis "$@"' - "$@"; }
# Redis writes its log within a second, and WAITAOF waits for that.
write() { printf 'RPUSH notes note\nWAITAOF 1 0 0\n' | redis; }
count() { redis LLEN notes; }

# Most files have the password on the command line, and a preview has another one than its dump.
preview_from_dump() {
    cat >plain.yaml <<'END'
services:
  redis:
    command: [redis-server, --appendonly, "yes", --requirepass, "${REDIS_PASSWORD}"]
    deploy: {labels: {skep.backup.consistency: dump}}
END
    export COMPOSE_FILE=compose.yaml:compose.override.yaml:plain.yaml
    deploy
    preview
}
