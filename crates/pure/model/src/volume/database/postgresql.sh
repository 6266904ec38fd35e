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

# The server adopts this process, and takes any other exit code than 0 for a crash of its own.
before_start() {
    ({ await_server && set_password; } || report_failure "$user") </dev/null &
}
