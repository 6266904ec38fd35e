# shellcheck shell=bash disable=SC2034,SC2154
. "$GALLERY/apps/postgres/common.sh"
IMAGES=(postgres17=postgres:17 postgres18=postgres:18)

write() { sql "INSERT INTO orders (product) VALUES ('HONEY')"; }
count() { sql 'SET ROLE reports; SELECT count(*) FROM orders JOIN products ON name = product'; }

# The owner edits the Dockerfile, and the deploy builds it.
before_deploy() {
    echo 'services: {}' >compose.override.yaml
    cp db/Dockerfile "$work/Dockerfile"
}
use_version() { cp "$work/Dockerfile${1:+-$1}" db/Dockerfile; }
derive() {
    { cat "$work/Dockerfile"; echo "$2"; } >"$work/Dockerfile-$1"
    use_version "$1"
}
use_version_18() { sed -i 's/postgres:17/postgres:18/' db/Dockerfile; }
