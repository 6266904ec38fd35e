# shellcheck shell=sh disable=SC2154
client=$(command -v mariadb || command -v mysql || true)

as_admin() { MYSQL_PWD=$(value MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD) "$@"; }

# This succeeds also if the server refuses the login.
is_ready() { "${client}$([ "${client##*/}" = mysql ] || echo -)admin" ping --protocol tcp -h 127.0.0.1 >/dev/null 2>&1; }

SYSTEM_SCHEMAS="('mysql', 'information_schema', 'performance_schema', 'sys')"

# A dump replaces tables and accounts, so it begins with statements that fail on a server in use. MySQL can raise an
# error only in a stored program, so the message is the name of a column that does not exist. A client that goes on
# after errors, as `source` does, finds its session read-only.
print_guard() {
    cat <<END
SET @is_in_use = EXISTS (SELECT 1 FROM information_schema.tables WHERE table_schema NOT IN $SYSTEM_SCHEMAS);
SET @guard = IF(@is_in_use, 'SET SESSION TRANSACTION READ ONLY', 'DO 0');
PREPARE guard FROM @guard;
EXECUTE guard;
SET @guard = IF(@is_in_use, 'SELECT \`this server has tables: load the dump into an empty server\`', 'DO 0');
PREPARE guard FROM @guard;
END
}

# MariaDB starts without the files of a table. Asked for the rows, it opens the table, and then lists it without an
# engine. Root's password may be unknown.
print_damage() {
    as_admin "$client" -u root -NB -e "SELECT table_schema, table_name, table_comment FROM information_schema.tables
        WHERE table_type = 'BASE TABLE' AND engine IS NULL AND table_rows IS NULL LIMIT 3" 2>/dev/null || true
}

# MariaDB 10.11 and later can dump the old rows of system-versioned tables. The other servers skip a `--loose` option.
dump() {
    print_guard && as_admin "$(command -v mariadb-dump || command -v mysqldump)" -u root \
        --all-databases --single-transaction --routines --events --hex-blob --loose-dump-history
}

# Removes the databases that the image's first start has made, so that the dump alone decides.
empty_server() {
    drops=$(as_admin "$client" -u root -NBr -e "SELECT CONCAT('DROP DATABASE \`', REPLACE(schema_name, '\`', '\`\`'), '\`;')
        FROM information_schema.schemata WHERE schema_name NOT IN $SYSTEM_SCHEMAS") &&
        printf 'SET foreign_key_checks = 0;\n%s\n' "$drops" | as_admin "$client" -u root
}

load() { await_server && empty_server </dev/null && as_admin "$client" -u root; }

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
