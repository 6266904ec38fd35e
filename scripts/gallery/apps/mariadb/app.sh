# shellcheck shell=bash disable=SC2016,SC2034
TEMPLATE=mariadb MAIN=db PASSWORD=DB_PASSWORD DATABASE=db
IMAGES=(mariadb=mariadb:11.8)

sql() { inside db sh -c 'MYSQL_PWD=$(cat /run/secrets/db_password) mariadb -N -h db -u app app -e "$0"' "$1"; }
prepare() { sql 'CREATE TABLE notes (id serial)'; }
write() { sql 'INSERT INTO notes VALUES ()'; }
count() { sql 'SELECT count(*) FROM notes'; }
