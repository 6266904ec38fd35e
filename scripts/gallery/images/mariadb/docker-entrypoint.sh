#!/bin/bash
# Makes a database at the first start, behind a closed port. The health check gets an account with a random password.
# Older files are upgraded only with MARIADB_AUTO_UPGRADE.
# shellcheck disable=SC2034 # family.sh uses the variables
set -eo pipefail
shopt -s nullglob
. /usr/local/bin/family.sh

# Most variables have a name with MYSQL_ too. The one with MARIADB_ wins, and both get the value.
read_variables() {
    local name ours theirs
    read_files {MYSQL,MARIADB}_{ROOT_HOST,ROOT_PASSWORD,DATABASE,USER,PASSWORD} \
        MARIADB_{{,ROOT_,REPLICATION_}PASSWORD_HASH,REPLICATION_{USER,PASSWORD},MASTER_{HOST,PORT},USER_HOST}
    : "${MYSQL_ROOT_HOST:=%}" "${MARIADB_ALLOW_EMPTY_ROOT_PASSWORD:=$MYSQL_ALLOW_EMPTY_PASSWORD}"
    for name in ROOT_HOST ROOT_PASSWORD DATABASE USER PASSWORD RANDOM_ROOT_PASSWORD INITDB_SKIP_TZINFO; do
        ours=MARIADB_$name theirs=MYSQL_$name
        export "$ours=${!ours:-${!theirs}}" "$theirs=${!ours:-${!theirs}}"
    done
}

check_variables() {
    local plain=$MARIADB_ROOT_PASSWORD$MARIADB_ALLOW_EMPTY_ROOT_PASSWORD$MARIADB_RANDOM_ROOT_PASSWORD
    [ -n "$plain$MARIADB_ROOT_PASSWORD_HASH" ] || refuse "a new database needs MARIADB_ROOT_PASSWORD or one of its kind"
    [ -z "$plain" ] || [ -z "$MARIADB_ROOT_PASSWORD_HASH" ] || refuse "root has both a password and a hash"
    [ -z "$MARIADB_PASSWORD" ] || [ -z "$MARIADB_PASSWORD_HASH" ] || refuse "the user has both a password and a hash"
    if [ -n "$MARIADB_MASTER_HOST" ]; then
        [[ -n $MARIADB_REPLICATION_USER && -n $MARIADB_REPLICATION_PASSWORD ]] || refuse "a replica needs a user and a password"
    elif [ -n "$MARIADB_REPLICATION_USER" ]; then
        [ -n "$MARIADB_REPLICATION_PASSWORD$MARIADB_REPLICATION_PASSWORD_HASH" ] || refuse "the replicas' user needs a password"
    fi
}

literal() { local text=${1//\\/\\\\}; echo "'${text//\'/\'\'}'"; }
# login PASSWORD [HASH]: prints what follows IDENTIFIED.
login() { if [ -n "$2" ]; then echo "BY PASSWORD '$2'"; else echo "BY $(literal "$1")"; fi; }
# Replicas make their own system accounts.
print_preamble() { echo "SET sql_log_bin = 0, sql_mode = REPLACE(@@sql_mode, 'NO_BACKSLASH_ESCAPES', '');"; }

add_health_check() {
    local password host
    password=$(pwgen -1cny --remove-chars="#='\\" 32)
    for host in localhost 127.0.0.1 ::1; do
        echo "GRANT ${MARIADB_HEALTHCHECK_GRANTS:-USAGE} ON *.* TO healthcheck@'$host' IDENTIFIED $(login "$password");"
    done
    (umask 077; printf '%s\n' '[mariadb-client]' "port=$(setting port)" "socket=$SOCKET" user=healthcheck \
        "password=$password" '' >"$DATADIR/.my-healthcheck.cnf")
}

print_accounts() {
    local root=root@\'$MARIADB_ROOT_HOST\' user=$MARIADB_PASSWORD$MARIADB_PASSWORD_HASH
    print_preamble
    echo "DROP USER IF EXISTS root@'127.0.0.1', root@'::1', root@'$HOSTNAME';"
    echo "SET PASSWORD FOR root@localhost = PASSWORD($(literal "$MYSQL_ROOT_PASSWORD"));"
    if has_remote_root; then
        echo "GRANT ALL ON *.* TO $root IDENTIFIED $(login "$MYSQL_ROOT_PASSWORD" "$MARIADB_ROOT_PASSWORD_HASH") WITH GRANT OPTION;"
        echo "GRANT PROXY ON ''@'%' TO $root WITH GRANT OPTION;"
    fi
    [ -z "$MARIADB_MYSQL_LOCALHOST_USER" ] ||
        echo "GRANT ${MARIADB_MYSQL_LOCALHOST_GRANTS:-USAGE} ON *.* TO mysql@localhost IDENTIFIED VIA unix_socket;"
    add_health_check
    echo 'SET sql_log_bin = 1;'
    print_database "${MARIADB_USER_HOST:-%}" "${user:+$(login "$MARIADB_PASSWORD" "$MARIADB_PASSWORD_HASH")}"
    if [ -n "$MARIADB_MASTER_HOST" ]; then
        echo "CHANGE MASTER TO MASTER_HOST = '$MARIADB_MASTER_HOST', MASTER_PORT = ${MARIADB_MASTER_PORT:-3306},
            MASTER_USER = '$MARIADB_REPLICATION_USER', MASTER_PASSWORD = $(literal "$MARIADB_REPLICATION_PASSWORD"),
            MASTER_CONNECT_RETRY = 10;"
    elif [ -n "$MARIADB_REPLICATION_USER" ]; then
        echo "GRANT REPLICATION REPLICA ON *.* TO '$MARIADB_REPLICATION_USER'@'%'
            IDENTIFIED $(login "$MARIADB_REPLICATION_PASSWORD" "$MARIADB_REPLICATION_PASSWORD_HASH");"
    fi
}

ALONE=(--wsrep-on=OFF --skip-slave-start --expire-logs-days=0 --loose-innodb-buffer-pool-load-at-startup=0)

make_database() {
    local option options=()
    check_variables
    # The installer splits its arguments.
    for option in "${SERVER[@]:1}"; do [[ $option = *[[:space:]]* ]] || options+=("$option"); done
    mariadb-install-db --datadir="$DATADIR" --rpm --auth-root-authentication-method=normal "${options[@]}" \
        --cross-bootstrap --skip-test-db --skip-log-bin --default-time-zone=SYSTEM --enforce-storage-engine=
    start_temporary "${ALONE[@]}"
    [ -n "$MARIADB_INITDB_SKIP_TZINFO" ] || mariadb-tzinfo-to-sql --skip-write-binlog /usr/share/zoneinfo | system_sql
    choose_root_password
    MARIADB_ROOT_PASSWORD=$MYSQL_ROOT_PASSWORD
    print_accounts | system_sql
    root_password=$MARIADB_ROOT_PASSWORD
    run_first_scripts sh sql sql.{gz,xz,zst}
    # The scripts could not have logged in with a hash.
    [ -z "$MARIADB_ROOT_PASSWORD_HASH" ] ||
        system_sql <<<"$(print_preamble) SET PASSWORD FOR root@localhost = '$MARIADB_ROOT_PASSWORD_HASH'"
    stop_temporary
}

# unpack ARCHIVE: takes the files from an archive of mariadb-backup.
unpack() {
    mkdir "$DATADIR/.init"
    tar -xf "$1" -C "$DATADIR/.init"
    mariadb-backup --move-back --target-dir="$DATADIR/.init" --datadir="$DATADIR/.restore"
    find "$DATADIR/.restore" -mindepth 1 -maxdepth 1 -exec mv -t "$DATADIR" {} +
    [ ! -e "$DATADIR/.init/backup-my.cnf" ] || mv "$DATADIR/.init/backup-my.cnf" "$DATADIR/.my.cnf"
    rm -r "$DATADIR"/.{init,restore}
}

upgrade_if_wanted() {
    local of_files=unknown_version of_server=${MARIADB_VERSION#*:} is_old=yes
    [ "${MARIADB_AUTO_UPGRADE:-0}" != 0 ] || return 0
    if [ -e "$DATADIR/mariadb_upgrade_info" ]; then
        of_files=$(tr -d '\0' <"$DATADIR/mariadb_upgrade_info")
        ! printf '%s\n' "$of_server" "$of_files" | cut -d. -f1,2 | sort -CV || is_old=
    fi
    [ -n "$is_old" ] || [ ! -e "$DATADIR/.my-healthcheck.cnf" ] || return 0
    start_temporary "${ALONE[@]}" --skip-grant-tables
    [ "$MARIADB_DISABLE_UPGRADE_BACKUP" = 1 ] ||
        mariadb-dump --socket="$SOCKET" --skip-lock-tables --replace --databases mysql |
        zstd >"$DATADIR/system_mysql_backup_$of_files.sql.zst"
    [ -z "$is_old" ] || mariadb-upgrade --socket="$SOCKET" --upgrade-system-tables
    # The upgrade has turned the logins on again.
    if [ ! -e "$DATADIR/.my-healthcheck.cnf" ]; then
        [ -z "$is_old" ] || { stop_temporary; start_temporary "${ALONE[@]}" --skip-grant-tables; }
        { print_preamble; echo 'FLUSH PRIVILEGES;'; add_health_check; } | system_sql
    fi
    stop_temporary
}

[[ $1 != -* ]] || set -- mariadbd "$@"
if [[ $1 != mariadbd && $1 != mysqld ]] || wants_no_server "$@"; then exec "$@"; fi
SERVER=("$@") CLIENT=mariadb
read_settings
read_variables
mkdir -p "$DATADIR"
if is_root; then
    give_to mysql: "$DATADIR" || true
    [[ $SOCKET != /* ]] || chown mysql: "${SOCKET%/*}" || true
    exec gosu mysql "$0" "$@"
fi
archives=(/docker-entrypoint-initdb.d/*.tar.{gz,xz,zst})
if [ -d "$DATADIR/mysql" ]; then
    upgrade_if_wanted
elif [ ${#archives[@]} != 0 ]; then
    for archive in "${archives[@]}"; do unpack "$archive"; done
    upgrade_if_wanted
else
    check_first_scripts
    make_database
fi
unset {MARIADB,MYSQL}_{{,ROOT_,REPLICATION_}PASSWORD{,_HASH},ROOT_HOST}
exec "$@"
