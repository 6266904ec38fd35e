#!/bin/bash
# Starts the server as the user redis, unless a shell starts it. Only folders without foreign files change their owner.
set -eo pipefail
shopt -s nullglob
. /usr/local/bin/start.sh

as_redis=(setpriv --reuid redis --regid redis --clear-groups)
has_capability() { setpriv --dump | grep "^Capability bounding set:.*\b$1\b" >/dev/null; }

# open_folder FOLDER r|rw TEST…: lets redis use the folder, if all its entries pass these tests of find.
open_folder() {
    local path
    [ -z "$(find "$1" -mindepth 1 -maxdepth 1 ! \( "${@:3}" \))" ] || { echo "$1 has other files, and keeps its owner"; return; }
    find "$1" -print0 | while IFS= read -rd '' path; do
        "${as_redis[@]}" test -r "$path" -a "-${2: -1}" "$path" || { chown redis "$path" && chmod "u+$2X" "$path"; } || true
    done
}

[[ $1 != -* && $1 != *.conf ]] || set -- redis-server "$@"
is_server=
[ "$(command -v "$1")" != /usr/local/bin/redis-server ] || is_server=yes
if [[ -n $is_server && -z $SKIP_DROP_PRIVS ]] && is_root && has_capability setuid && has_capability setgid; then
    if [ -z "$SKIP_FIX_PERMS" ]; then
        # A sentinel writes into its settings, and has no data.
        if has_option --sentinel "$@"; then access=rw; else access=r; open_folder . rw -name '*.rdb' -o -name appendonlydir; fi
        [ ! -f "$2" ] || open_folder "$(dirname "$2")" $access -samefile "$2"
    fi
    kept=-all
    ! has_capability sys_resource || kept+=,+sys_resource
    exec "${as_redis[@]}" --nnp --{inh-caps,ambient-caps,bounding-set}=$kept "$0" "$@"
fi
[ "$(umask)" != 0022 ] || umask 0077
if [ -n "$is_server" ] && ! has_option --sentinel "$@"; then
    for module in /usr/local/lib/redis/modules/*.so; do set -- "$@" --loadmodule "$module"; done
fi
exec "$@"
