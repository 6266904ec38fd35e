#!/bin/bash
# Makes a database at the first start, behind a closed port. The variables have no effect on a later start.
# Under the names docker-ensure-initdb.sh and docker-enforce-initdb.sh it only makes the database.
set -eo pipefail
. /usr/local/bin/start.sh

docker_process_sql() {
    PGHOST='' PGHOSTADDR='' command psql -Xw -v ON_ERROR_STOP=1 -U "$POSTGRES_USER" ${POSTGRES_DB:+-d "$POSTGRES_DB"} "$@"
}
# shellcheck disable=SC2034 # the owner's scripts use it
psql=(docker_process_sql)

prepare_folders() {
    local folders=("$PGDATA" ${POSTGRES_INITDB_WALDIR:+"$POSTGRES_INITDB_WALDIR"})
    mkdir -p "${folders[@]}"
    chmod 00700 "${folders[@]}" || true
    { mkdir -p /run/postgresql && chmod 03775 /run/postgresql; } || true
    ! is_root || give_to postgres "${folders[@]}" /run/postgresql
}

# From version 18 on, each version has its own folder. A new database must not hide the data of an earlier one.
refuse_other_data() {
    local folder
    [ "$PGDATA" = "/var/lib/postgresql/$PG_MAJOR/docker" ] || return 0
    for folder in /var/lib/postgresql{,/data,/*/docker}; do
        [ ! -s "$folder/PG_VERSION" ] || refuse "this version keeps its data in $PGDATA, and $folder has other data"
    done
    ! grep -q ' /var/lib/postgresql/data ' /proc/self/mountinfo ||
        refuse "this version keeps its data in $PGDATA, so the mount at /var/lib/postgresql/data would be unused"
}

# initdb needs a name for its user, and the service may have any user id.
make_files() (
    if ! getent passwd "$(id -u)" >/dev/null; then
        NSS_WRAPPER_PASSWD=$(mktemp) NSS_WRAPPER_GROUP=$(mktemp)
        echo "postgres:x:$(id -u):$(id -g)::$PGDATA:/bin/false" >"$NSS_WRAPPER_PASSWD"
        echo "postgres:x:$(id -g):" >"$NSS_WRAPPER_GROUP"
        export NSS_WRAPPER_PASSWD NSS_WRAPPER_GROUP LD_PRELOAD=libnss_wrapper.so
    fi
    # The variable has words with a shell's quotes.
    options=(); eval "options=($POSTGRES_INITDB_ARGS)"
    initdb -U "$POSTGRES_USER" --pwfile <(printf '%s\n' "$POSTGRES_PASSWORD") "${options[@]}" \
        ${POSTGRES_INITDB_WALDIR:+--waldir "$POSTGRES_INITDB_WALDIR"}
)

# make_database OPTION…
make_database() {
    [ -n "$POSTGRES_PASSWORD" ] || [ "$POSTGRES_HOST_AUTH_METHOD" = trust ] ||
        refuse "a new database needs POSTGRES_PASSWORD, or POSTGRES_HOST_AUTH_METHOD=trust"
    refuse_other_data
    check_first_scripts
    make_files
    local method=${POSTGRES_HOST_AUTH_METHOD:-$(postgres -C password_encryption "$@")}
    printf '\nhost all all all %s\n' "$method" >>"$PGDATA/pg_hba.conf"
    export PGPASSWORD=${PGPASSWORD:-$POSTGRES_PASSWORD}
    NOTIFY_SOCKET='' pg_ctl --wait start \
        -o "$(printf '%q ' "$@" -c listen_addresses= -c archive_mode=off -p "${PGPORT:-5432}")"
    docker_process_sql -d postgres -v name="$POSTGRES_DB" <<'END'
SELECT format('CREATE DATABASE %I', :'name') WHERE :'name' NOT IN (SELECT datname FROM pg_database) \gexec
END
    run_first_scripts sh sql sql.{gz,xz,zst}
    pg_ctl --wait --mode fast stop
    unset PGPASSWORD
}

[[ $1 != -* && $0 != *-initdb.sh ]] || [ "$1" = postgres ] || set -- postgres "$@"
if [ "$1" != postgres ] || has_option '-\?|--help|--describe-config|-V|--version' "$@"; then exec "$@"; fi
read_files POSTGRES_{USER,PASSWORD,DB,INITDB_ARGS}
: "${POSTGRES_USER:=postgres}" "${POSTGRES_DB:=$POSTGRES_USER}"
prepare_folders
! is_root || exec gosu postgres "$0" "$@"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    make_database "${@:2}"
elif [[ $0 = *-enforce-initdb.sh ]]; then
    refuse "$PGDATA has a database already"
fi
[[ $0 != *-initdb.sh ]] || exit 0
unset "${!POSTGRES_@}"
exec "$@"
