# shellcheck shell=bash disable=SC2034
. "$GALLERY/apps/postgres/common.sh"
IMAGES=(pgvector17+postgres17=pgvector/pgvector:pg17 pgvector18+postgres18=pgvector/pgvector:pg18)

prepare() {
    sql 'CREATE EXTENSION vector; CREATE TABLE notes (id serial, meaning vector(3));
        CREATE INDEX nearest ON notes USING hnsw (meaning vector_l2_ops)'
}
write() { sql 'INSERT INTO notes (meaning) VALUES (ARRAY[random(), random(), random()])'; }

# Counts the notes that the index finds.
count() {
    local search="SELECT count(*) FROM (SELECT FROM notes ORDER BY meaning <-> '[0,0,0]' LIMIT 40) AS found"
    [[ $(sql "SET enable_seqscan = off; EXPLAIN $search") = *'using nearest'* ]] && sql "SET enable_seqscan = off; $search"
}
