# shellcheck shell=bash disable=SC2016,SC2034,SC2154
. "$GALLERY/apps/postgres/common.sh"
TEMPLATE=postgres
IMAGES=(postgres17=postgres:17 postgres18=postgres:18)
FURTHER_STEPS=(bad_releases major_version)

# Like PostGIS, the images make a template at their first start, and like Supabase a role with a schema.
before_deploy() {
    local image first='CREATE DATABASE template_maps IS_TEMPLATE true; CREATE ROLE apps; CREATE SCHEMA AUTHORIZATION apps;'
    for image in postgres:17 postgres:18; do
        printf "FROM %s\nRUN echo '%s' >/docker-entrypoint-initdb.d/first.sql\n" $image "$first" |
            docker build --quiet --tag $image -
    done
}
prepare() {
    sql "ALTER SYSTEM SET work_mem = '9MB'"
    sql 'CREATE TABLE notes (id serial); CREATE TABLE orders (id int PRIMARY KEY)'
}
write() { sql 'INSERT INTO notes DEFAULT VALUES'; }
count() { sql 'SELECT count(*) FROM notes'; }

# `--try` stops two releases that fail only on production's data, while a client writes.
bad_releases() {
    local writer status rows
    sql "CREATE TABLE users (mail text); INSERT INTO users VALUES ('a@app.test'), ('a@app.test'); CREATE TABLE visits ()"
    while [ ! -e "$work/stop" ]; do sql 'INSERT INTO visits DEFAULT VALUES' && echo stored || echo FAILED; done \
        </dev/null >"$work/visits" &
    writer=$!
    cat >migration.yaml <<'END'
services:
  migrate:
    image: postgres:17
    pull_policy: never
    secrets: [db_password]
    entrypoint: [bash, -c]
    command:
      - PGPASSWORD=$$(</run/secrets/db_password) psql -h db -U app -c 'DELETE FROM notes' -c 'CREATE UNIQUE INDEX ON users (mail)'
  app:
    image: postgres:17
    pull_policy: never
    init: true
    entrypoint: [sleep, 1d]
    depends_on: {migrate: {condition: service_completed_successfully}}
END
    status=0
    deploy --try -f compose.yaml -f compose.override.yaml -f migration.yaml &>"$work/try" || status=$?
    { [ $status = 3 ] && grep -q 'is duplicated' "$work/try"; } || fail "the migration was not stopped: $(<"$work/try")"

    # This image does not say that it has another major version, so only a start on the files shows it.
    cp compose.override.yaml "$work/override"
    printf 'FROM postgres:18\nENV PG_MAJOR=17 PGDATA=/var/lib/postgresql/data\n' | docker build --quiet --tag postgres:other -
    use_image db postgres:other
    status=0
    deploy --try &>"$work/try" || status=$?
    { [ $status = 3 ] && grep -q 'incompatible' "$work/try"; } || fail "the image was not stopped: $(<"$work/try")"
    cp "$work/override" compose.override.yaml
    deploy

    touch "$work/stop"
    wait "$writer"
    rows=$(grep -c stored "$work/visits")
    ! grep -q FAILED "$work/visits" || fail "a write has failed"
    [ "$(sql 'SELECT count(*) FROM visits')" = "$rows" ] || fail "production has not exactly the $rows stored rows"
}

# PostgreSQL 17 to 18 and back, while a client prints each row that the server has acknowledged.
major_version() {
    cat >>compose.override.yaml <<'END'
  writer:
    image: postgres:17
    pull_policy: never
    init: true
    secrets: [db_password]
    entrypoint: [bash, -c]
    command:
      - |
        export PGPASSWORD=$$(</run/secrets/db_password) PGCONNECT_TIMEOUT=2 PGTCP_USER_TIMEOUT=2000
        for ((row = 1; ; row++)); do psql -q -h db -U app -c "INSERT INTO orders VALUES ($$row)" && echo "has $$row"; sleep 0.1; done
END
    deploy
    local before acknowledged
    before=$(revision)
    use_image db postgres:18
    ! skep deploy </dev/null || fail "the upgrade has needed no consent"
    has_all_data
    deploy --yes
    has_version 18 || fail "the server is not version 18"
    [ "$(sql 'SHOW work_mem')" = 9MB ] || fail "the setting of ALTER SYSTEM is lost"
    has_all_data
    acknowledged=$(skep logs --no-log-prefix writer | sed -n 's/^has //p' | sort)
    [ -n "$acknowledged" ] || fail "the writer has written nothing"
    [ -z "$(comm -23 <(echo "$acknowledged") <(sql 'SELECT id FROM orders' | sort))" ] || fail "acknowledged rows are lost"
    write
    ! skep rollback "$STACK" "$before" || fail "version 17 was started on the files of 18"
    skep rollback "$STACK" "$before" --with-data --yes | tee rollback.log
    grep -q 'written since' rollback.log || fail "the rollback does not name the writes that it sets aside"
    has_version 17 || fail "the server is not version 17"

    # A deploy that fails after the move takes only the other services back.
    before=$(revision)
    sed -i 's/export PGPASSWORD/exit 1; &/' compose.override.yaml
    ! deploy --yes || fail "a writer that exits was deployed"
    has_version 18 || fail "the server has not kept version 18"
    inside writer true || fail "the old writer does not run"
    skep rollback "$STACK" "$before" --with-data --yes
}
