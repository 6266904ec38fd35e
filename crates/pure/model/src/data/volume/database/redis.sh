# shellcheck shell=sh disable=SC2154
# Redis has its password on its command line, which it overwrites. So the usual places are tried.
find_password() {
    redis-cli ping 2>&1 | grep NOAUTH >/dev/null || return 0
    for place in "" /run/secrets/*; do
        if [ -f "$place" ]; then
            REDISCLI_AUTH=$(cat "$place")
        else
            REDISCLI_AUTH=${given_password:-$(value REDIS_PASSWORD VALKEY_PASSWORD)}
        fi
        export REDISCLI_AUTH
        redis-cli ping 2>&1 | grep -E 'NOAUTH|WRONGPASS' >/dev/null || return 0
    done
    echo "no secret and no variable REDIS_PASSWORD has the server's password" >&2
    return 1
}

is_ready() { redis-cli ping 2>&1 | grep -E 'PONG|NOAUTH' >/dev/null; }

# A server that is still loading asks for the password, too.
await_opened() { await_server && find_password && await_server; }

dump() {
    find_password && file=$(mktemp) && redis-cli --rdb "$file" >&2 && cat "$file" && rm "$file"
}

await_state() { until redis-cli info "$1" | grep "^$2" >/dev/null; do kill -0 "$source" && sleep 0.2 || return 1; done; }

# A running server reads no file. So a second one serves the dump, and the first copies it as a replica.
load() {
    await_server && find_password && copy=$(mktemp -d) && cat >"$copy/dump.rdb" || return 1
    # The image's start script loads these modules, without which their keys cannot be read.
    set --
    for module in /usr/local/lib/redis/modules/*.so; do [ ! -f "$module" ] || set -- "$@" --loadmodule "$module"; done
    redis-server --port 6399 --bind 127.0.0.1 --dir "$copy" --save '' --repl-diskless-sync-delay 0 "$@" >/dev/null &
    source=$!
    redis-cli replicaof 127.0.0.1 6399 | grep OK >/dev/null &&
        await_state replication master_link_status:up &&
        redis-cli replicaof no one | grep OK >/dev/null &&
        await_state persistence aof_rewrite_scheduled:0 &&
        await_state persistence aof_rewrite_in_progress:0 &&
        redis-cli save | grep OK >/dev/null
}

after_load() { :; }
