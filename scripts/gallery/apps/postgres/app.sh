# shellcheck shell=bash disable=SC2016,SC2034
TEMPLATE=postgres MAIN=db PASSWORD=DB_PASSWORD DATABASE=db
IMAGES=(postgres17=postgres:17 postgres18=postgres:18)
FURTHER_STEPS=(major_version)

sql() { inside db sh -c 'PGPASSWORD=$(cat /run/secrets/db_password) psql -qAt -h db -U app -c "$0"' "$1"; }
prepare() { sql 'CREATE TABLE notes (id serial); CREATE TABLE orders (id int PRIMARY KEY)'; }
write() { sql 'INSERT INTO notes DEFAULT VALUES'; }
count() { sql 'SELECT count(*) FROM notes'; }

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
    [[ $(sql 'SHOW server_version') = 18* ]] || fail "the server is not version 18"
    has_all_data
    acknowledged=$(skep logs --no-log-prefix writer | sed -n 's/^has //p' | sort)
    [ -n "$acknowledged" ] || fail "the writer has written nothing"
    [ -z "$(comm -23 <(echo "$acknowledged") <(sql 'SELECT id FROM orders' | sort))" ] || fail "acknowledged rows are lost"
    write
    ! skep rollback "$STACK" "$before" || fail "version 17 was started on the files of 18"
    skep rollback "$STACK" "$before" --with-data --yes | tee rollback.log
    grep -q 'written since' rollback.log || fail "the rollback does not name the writes that it sets aside"
    [[ $(sql 'SHOW server_version') = 17* ]] || fail "the server is not version 17"

    # A deploy that fails after the move takes only the other services back.
    before=$(revision)
    sed -i 's/export PGPASSWORD/exit 1; &/' compose.override.yaml
    ! deploy --yes || fail "a writer that exits was deployed"
    [[ $(sql 'SHOW server_version') = 18* ]] || fail "the server has not kept version 18"
    inside writer true || fail "the old writer does not run"
    skep rollback "$STACK" "$before" --with-data --yes
}
