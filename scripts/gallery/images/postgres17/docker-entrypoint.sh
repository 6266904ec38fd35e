#!/bin/bash
# Makes a database at the first start, behind a closed port. The variables have no effect on a later start.
set -eu
. /usr/local/bin/read-files.sh
[ "$1" = postgres ] || exec "$@"
read_files POSTGRES_{USER,PASSWORD,DB}
if [ "$(id -u)" = 0 ]; then
    install -d -o postgres -g postgres -m 700 "$PGDATA"
    install -d -o postgres -g postgres /var/run/postgresql
    exec gosu postgres "$0" "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    if [ "$PGDATA" = "/var/lib/postgresql/$PG_MAJOR/docker" ] && { mountpoint -q /var/lib/postgresql/data ||
        find /var/lib/postgresql -maxdepth 3 -name PG_VERSION | grep -q .; }; then
        echo "this version keeps its data in $PGDATA, and there is other data or an unused mount" >&2
        exit 1
    fi
    if [ -z "${POSTGRES_PASSWORD:-}" ] && [ "${POSTGRES_HOST_AUTH_METHOD:-}" != trust ]; then
        echo "a new database needs POSTGRES_PASSWORD, or POSTGRES_HOST_AUTH_METHOD=trust" >&2
        exit 1
    fi
    export PGUSER=${POSTGRES_USER:-postgres}
    initdb --username "$PGUSER" --pwfile <(echo "${POSTGRES_PASSWORD:-}")
    echo "host all all all ${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}" >>"$PGDATA/pg_hba.conf"
    pg_ctl --wait -o "-c listen_addresses=" start
    [ "${POSTGRES_DB:-$PGUSER}" = postgres ] || createdb "${POSTGRES_DB:-$PGUSER}"
    run_sql() { psql -X -v ON_ERROR_STOP=1 -d "${POSTGRES_DB:-$PGUSER}"; }
    for script in /docker-entrypoint-initdb.d/*; do
        # shellcheck source=/dev/null
        case $script in
            *.sh) if [ -x "$script" ]; then "$script"; else . "$script"; fi ;;
            *.sql) run_sql <"$script" ;;
            *.sql.gz) gunzip -c "$script" | run_sql ;;
        esac
    done
    pg_ctl --wait --mode fast stop
fi
exec "$@"
