# Sourced by the applications that are a PostgreSQL in the service db.
# shellcheck shell=bash disable=SC2016,SC2034
MAIN=db PASSWORD=DB_PASSWORD DATABASE=db
FURTHER_STEPS=(major_version dump_of_new_version)

# Runs statements as the admin, over the network and so with the present password.
sql() {
    inside db sh -c 'PGPASSWORD=${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")} \
        psql -qAt -h db -U "${POSTGRES_USER:-postgres}" ${POSTGRES_DB:+-d "$POSTGRES_DB"} -c "$0"' "$1"
}

has_version() { [[ $(sql 'SHOW server_version') = "$1".* ]]; }

use_version_18() { use_image db "${IMAGES[1]#*=}"; }

major_version() {
    use_version_18
    deploy --yes
    has_version 18 || fail "the server is not version 18"
}
