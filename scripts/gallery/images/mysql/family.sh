# shellcheck shell=bash disable=SC2034
# Sourced by the start scripts of MySQL and MariaDB. SERVER is the service's command, and CLIENT the client's name.
. /usr/local/bin/start.sh

wants_no_server() { has_option '-\?|--help|--print-defaults|-V|--version' "$@"; }

# Asks the server for its settings, so a wrong option stops the start here.
read_settings() {
    settings=$("${SERVER[@]}" --verbose --help --log-bin-index="$(mktemp -u)") || refuse "the server refuses its settings"
    DATADIR=$(setting datadir) SOCKET=$(setting socket)
}
setting() { sed -n "s/^$1  *//p" <<<"$settings" | tail -n 1; }

# The temporary server has only its socket. root_password is empty until the server has one.
root_password=
docker_process_sql() {
    MYSQL_PWD=$root_password "$CLIENT" --protocol socket --socket "$SOCKET" -u root --comments \
        ${MYSQL_DATABASE:+--database "$MYSQL_DATABASE"} "$@"
}
# The owner's scripts use it.
mysql=(docker_process_sql)
system_sql() { docker_process_sql --database mysql --binary-mode; }

# start_temporary OPTION…
start_temporary() {
    "${SERVER[@]}" --skip-networking --default-time-zone=SYSTEM --socket="$SOCKET" "$@" &
    temporary=$!
    until system_sql <<<'DO 0' 2>/dev/null; do
        kill -0 $temporary || refuse "the temporary server has ended"
        sleep 0.5
    done
}
stop_temporary() { kill $temporary; wait $temporary; }

choose_root_password() {
    [ -n "$MYSQL_RANDOM_ROOT_PASSWORD" ] || return 0
    MYSQL_ROOT_PASSWORD=$(head -c 24 /dev/urandom | base64)
    echo "GENERATED ROOT PASSWORD: $MYSQL_ROOT_PASSWORD"
}

has_remote_root() { [ "$MYSQL_ROOT_HOST" != localhost ]; }

# print_database HOST LOGIN: prints the statements for the service's database and user. LOGIN follows IDENTIFIED.
print_database() {
    [ -z "$MYSQL_DATABASE" ] || echo "CREATE DATABASE IF NOT EXISTS \`$MYSQL_DATABASE\`;"
    [ -n "$MYSQL_USER" ] && [ -n "$2" ] || return 0
    echo "CREATE USER '$MYSQL_USER'@'$1' IDENTIFIED $2;"
    # In a grant, `_` stands for any letter.
    [ -z "$MYSQL_DATABASE" ] || echo "GRANT ALL ON \`${MYSQL_DATABASE//_/\\_}\`.* TO '$MYSQL_USER'@'$1';"
}
