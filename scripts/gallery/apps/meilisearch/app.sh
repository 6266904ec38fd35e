# shellcheck shell=bash disable=SC2016,SC2034
MAIN=search PASSWORD=MASTER_KEY
IMAGES=(meilisearch=getmeili/meilisearch:v1.5)

api() { inside search sh -c 'curl -fsS -H "Authorization: Bearer $MEILI_MASTER_KEY" "http://search:7700$0" "$@"' "$@"; }
# A document counts once the index finds it.
count() { api '/indexes/notes/search?q=honey&limit=100' | grep -o '"text"' | wc -l; }
has_more_than() { [ "$(count)" -gt "$1" ]; }
write() {
    local before
    before=$(count || true)
    api /indexes/notes/documents -H 'Content-Type: application/json' -d "[{\"id\": $RANDOM$RANDOM, \"text\": \"honey\"}]" &&
        soon has_more_than "$before"
}
