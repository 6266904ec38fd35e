# shellcheck shell=sh disable=SC2154
user=$(value POSTGRES_USER)
user=${user:-postgres}
# Debian's packages keep most programs outside the path.
for programs in /usr/lib/postgresql/*/bin; do PATH=$PATH:$programs; done

is_ready() { pg_isready -q -h 127.0.0.1 -U "$user" -d postgres; }

as_admin() { PGPASSWORD=$(value POSTGRES_PASSWORD) PGUSER=$user "$@"; }

sql() { as_admin psql -qwX -v ON_ERROR_STOP=1 -d postgres "$@"; }

dump() { as_admin pg_dumpall -w --clean --if-exists; }

# The new server has made the user already, who cannot drop itself.
load() {
    await_server &&
        sed -E "1,/^.connect/{/^(DROP ROLE IF EXISTS|CREATE ROLE) .?$user.?;/d;}" | sql -o /dev/null &&
        as_admin vacuumdb -qw --all --analyze-only
}

# An old dump may have the password as an MD5 hash, which a newer server's rules do not accept.
after_load() { set_password; }

set_password() {
    NEW_PASSWORD=$(value POSTGRES_PASSWORD) && export NEW_PASSWORD
    [ -n "$NEW_PASSWORD" ] || return 0
    sql <<'END'
\set new `printf %s "$NEW_PASSWORD"`
SET log_statement = none;
SET log_min_error_statement = panic;
SELECT NOT pg_is_in_recovery() AS is_primary \gset
\if :is_primary
ALTER ROLE CURRENT_USER PASSWORD :'new';
\endif
END
}

# takes_options COMMAND…: whether further arguments go to the server. A script of the user's would ignore them.
takes_options() {
    [ "${1##*/}" != docker-entrypoint.sh ] || shift
    case ${1##*/} in
        -*) return 0 ;;
        postgres) [ "$(head -c 2 "$(command -v "$1")")" != '#!' ] ;;
        *) return 1 ;;
    esac
}

has_primary_data() {
    [ -e "$folder/PG_VERSION" ] || folder=${PGDATA:-$folder}
    [ -e "$folder/PG_VERSION" ] && [ ! -e "$folder/standby.signal" ] && [ ! -e "$folder/recovery.signal" ]
}

# A first server, which no client finds, sets the password and ends. It has the service's own settings, such as those
# that archive the log.
before_start() {
    has_primary_data && has_passwords && return 0
    if takes_options "$@" && has_primary_data; then
        start_helper "$@" -c listen_addresses= -c unix_socket_directories=/dev/shm -p 5432
        (export PGHOST=/dev/shm PGPORT=5432 && await_helper pg_isready -q -U "$user" -d postgres && set_password) &&
            record_passwords || report_failure "$user"
        kill -INT "$helper"
        wait "$helper"
    else
        # The server adopts this process, and takes any other exit code than 0 for a crash of its own.
        ({ await_server && set_password && record_passwords; } || report_failure "$user") </dev/null &
    fi
}
