# shellcheck shell=bash disable=SC2016,SC2034
MAIN=db PASSWORD=DB_PASSWORD DATABASE=db
IMAGES=(mysql=mysql:8.4 mysql9+mysql+mysql9=mysql:9.6)
FURTHER_STEPS=(major_version dump_of_new_version)

# sql STATEMENT [OPTION…]
sql() { inside db sh -c 'MYSQL_PWD=$MYSQL_PASSWORD mysql -N -h db -u shop -D my_shop "$@" -e "$0"' "$@"; }
write() { sql 'CALL place_order()'; }
# The account, its role, the view, the trigger and the time zones are all from the first start.
count() { sql 'SELECT count(placed) FROM logged' -u reports -pknown-to-reports; }

# MySQL converts its own files, and has no way back.
major_version() {
    use_image db mysql:9.6
    deploy
    use_version
    ! deploy || fail "version 8.4 was started on the files of 9.6"
    use_image db mysql:9.6
    [[ $(sql 'SELECT version()') = 9.6.* ]] || fail "the server is not version 9.6"
}
