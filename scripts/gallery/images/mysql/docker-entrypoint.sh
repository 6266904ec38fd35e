#!/bin/bash
# Makes a database at the first start, behind a closed port. The server upgrades older files by itself.
# shellcheck disable=SC2034 # family.sh uses the variables
set -eo pipefail
. /usr/local/bin/family.sh

prepare_folders() {
    local folders=("$DATADIR") name path
    for name in socket pid-file general-log-file slow-query-log-file; do
        path=$(setting $name)
        [[ $path != /* ]] || folders+=("${path%/*}")
    done
    path=$(setting secure-file-priv)
    [[ $path != /* ]] || folders+=("$path")
    mkdir -p "${folders[@]}"
    ! is_root || give_to mysql "${folders[@]}"
}

# As in the official image, the passwords are not escaped.
print_accounts() {
    echo "SET autocommit = 1, sql_log_bin = 0; ALTER USER root@localhost IDENTIFIED BY '$MYSQL_ROOT_PASSWORD';"
    if has_remote_root; then
        echo "CREATE USER root@'$MYSQL_ROOT_HOST' IDENTIFIED BY '$MYSQL_ROOT_PASSWORD';"
        echo "GRANT ALL ON *.* TO root@'$MYSQL_ROOT_HOST' WITH GRANT OPTION;"
    fi
    echo 'SET sql_log_bin = 1;'
    print_database % "${MYSQL_PASSWORD:+BY '$MYSQL_PASSWORD'}"
}

make_database() {
    [ -n "$MYSQL_ROOT_PASSWORD$MYSQL_ALLOW_EMPTY_PASSWORD$MYSQL_RANDOM_ROOT_PASSWORD" ] ||
        refuse "a new database needs MYSQL_ROOT_PASSWORD, MYSQL_ALLOW_EMPTY_PASSWORD or MYSQL_RANDOM_ROOT_PASSWORD"
    [ "$MYSQL_USER" != root ] || refuse "MYSQL_USER is for another user than root"
    check_first_scripts
    "${SERVER[@]}" --initialize-insecure --default-time-zone=SYSTEM
    start_temporary
    [ -n "$MYSQL_INITDB_SKIP_TZINFO" ] || mysql_tzinfo_to_sql /usr/share/zoneinfo | system_sql
    choose_root_password
    print_accounts | system_sql
    root_password=$MYSQL_ROOT_PASSWORD
    run_first_scripts sh sql sql.{bz2,gz,xz,zst}
    [ -z "$MYSQL_ONETIME_PASSWORD" ] || system_sql <<<"ALTER USER root@'%' PASSWORD EXPIRE"
    stop_temporary
}

[[ $1 != -* ]] || set -- mysqld "$@"
if [ "$1" != mysqld ] || wants_no_server "$@"; then exec "$@"; fi
SERVER=("$@") CLIENT=mysql
read_settings
read_files MYSQL_{ROOT_HOST,ROOT_PASSWORD,DATABASE,USER,PASSWORD}
: "${MYSQL_ROOT_HOST:=%}"
prepare_folders
! is_root || exec gosu mysql "$0" "$@"
[ -d "$DATADIR/mysql" ] || make_database
# The official build looks for its socket here, so the volume has a link that leads out of it.
[ "$SOCKET" = /var/lib/mysql/mysql.sock ] || ln -sfT "$SOCKET" /var/lib/mysql/mysql.sock || true
exec "$@"
