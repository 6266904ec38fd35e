# shellcheck shell=sh disable=SC2154
client=$(command -v mariadb || command -v mysql || true)

as_admin() { MYSQL_PWD=$(value MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD) "$@"; }

# This succeeds also if the server refuses the login.
is_ready() { "${client}$([ "${client##*/}" = mysql ] || echo -)admin" ping --protocol tcp -h 127.0.0.1 >/dev/null 2>&1; }

dump() {
    as_admin "$(command -v mariadb-dump || command -v mysqldump)" -u root \
        --all-databases --single-transaction --routines --events --hex-blob
}

load() { await_server && as_admin "$client" -u root; }

# alter_user USER HOST PASSWORD: prints the statement.
alter_user() {
    [ -z "$3" ] ||
        printf "ALTER USER IF EXISTS '%s'@'%s' IDENTIFIED BY '%s';\n" "$1" "$2" "$(printf %s "$3" | sed "s/'/''/g")"
}

begin_statements() { printf "SET sql_log_bin = 0;\nSET sql_mode = 'NO_BACKSLASH_ESCAPES';\n"; }

# MariaDB's image keeps a random password for its health check in a file. The dump has brought another one.
after_load() {
    login=$folder/.my-healthcheck.cnf
    [ -r "$login" ] || return 0
    {
        begin_statements
        echo "FLUSH PRIVILEGES;"
        for host in 127.0.0.1 ::1 localhost; do
            alter_user healthcheck $host "$(sed -n 's/^password=//p' "$login")"
        done
    } | as_admin "$client" -u root
}

# The server runs these statements before it accepts a client, so they need no old password.
before_start() {
    [ -d "$folder/mysql" ] && ! has_passwords || return 0
    MYSQL_HOME=$(mktemp -d /dev/shm/skep.XXXXXX) || return 0
    export MYSQL_HOME MARIADB_HOME="$MYSQL_HOME"
    {
        begin_statements
        if is_due MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD; then
            for host in localhost 127.0.0.1 ::1 % $(value MARIADB_ROOT_HOST MYSQL_ROOT_HOST); do
                alter_user root "$host" "$(value MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD)"
            done
        fi
        if is_due MARIADB_PASSWORD MYSQL_PASSWORD; then
            alter_user "$(value MARIADB_USER MYSQL_USER)" % "$(value MARIADB_PASSWORD MYSQL_PASSWORD)"
        fi
    } >"$MYSQL_HOME/passwords.sql"
    printf '[mysqld]\ninit-file=%s\n' "$MYSQL_HOME/passwords.sql" >"$MYSQL_HOME/my.cnf"
    chown -R "$(stat -c %u "$folder/mysql")" "$MYSQL_HOME"
    # The server accepts clients only after these statements.
    (await_server && record_passwords) </dev/null >/dev/null 2>&1 &
}
