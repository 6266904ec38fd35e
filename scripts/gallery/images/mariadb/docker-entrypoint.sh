#!/bin/bash
# Makes a database at the first start, behind a closed port. The health check gets an account with a random password.
set -eu
. /usr/local/bin/read-files.sh
[ "$1" = mariadbd ] || exec "$@"
read_files MARIADB_{ROOT_PASSWORD,PASSWORD}
if [ "$(id -u)" = 0 ]; then
    install -d -o mysql -g mysql /run/mysqld /var/lib/mysql
    exec gosu mysql "$0" "$@"
fi
if [ ! -d /var/lib/mysql/mysql ]; then
    mariadb-install-db --auth-root-authentication-method=normal --skip-test-db --skip-name-resolve >/dev/null
    "$@" --skip-networking &
    until mariadb-admin -u root ping >/dev/null 2>&1; do sleep 0.2; done
    of_check=$(od -An -N16 -tx1 /dev/urandom | tr -d ' ')
    (umask 077; printf '[mariadb-client]\nuser=healthcheck\npassword=%s\n' "$of_check" >/var/lib/mysql/.my-healthcheck.cnf)
    mariadb -u root <<END
DROP USER IF EXISTS root@'127.0.0.1', root@'::1';
${MARIADB_DATABASE:+CREATE DATABASE \`$MARIADB_DATABASE\`;}
GRANT USAGE ON *.* TO healthcheck@localhost IDENTIFIED BY '$of_check', healthcheck@'127.0.0.1' IDENTIFIED BY '$of_check';
GRANT ALL ON *.* TO root@'%' IDENTIFIED BY '$MARIADB_ROOT_PASSWORD' WITH GRANT OPTION;
END
    if [ -n "${MARIADB_USER:-}" ]; then
        mariadb -u root -e "GRANT ALL ON \`$MARIADB_DATABASE\`.* TO '$MARIADB_USER'@'%' IDENTIFIED BY '$MARIADB_PASSWORD'"
    fi
    for script in /docker-entrypoint-initdb.d/*; do
        case $script in
            *.sh) bash -e "$script" ;;
            *.sql) mariadb -u root ${MARIADB_DATABASE:+"$MARIADB_DATABASE"} <"$script" ;;
        esac
    done
    mariadb -u root -e "ALTER USER root@localhost IDENTIFIED BY '$MARIADB_ROOT_PASSWORD'; SHUTDOWN"
    wait
fi
exec "$@"
